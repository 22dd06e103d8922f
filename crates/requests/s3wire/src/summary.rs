//! What the normalized head of a request says about its payload, and about retries.

use http::HeaderMap;
use s3s::{S3Result, s3_error};

use crate::request::find;
use crate::signature::{Chunking, HeadScope, Location, Signer};

/// What `x-amz-content-sha256` says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum PayloadHash {
    /// The signature does not cover the payload.
    #[default]
    Unsigned,
    /// The SHA-256 of the payload.
    Sha256([u8; 32]),
    /// The payload is aws-chunked.
    Chunked(Chunking),
}

/// An ID by which a retry is recognized.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Invocation {
    /// `x-entangle-request-id`, which identifies exactly one request.
    Request(String),
    /// `amz-sdk-invocation-id`: one call of an SDK, which may be several requests. The AWS Common Runtime gives one id to all parts of
    /// an upload.
    Call(String),
}

/// The values from a request head that are needed outside s3s.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeadSummary {
    /// How the payload is signed or encoded.
    pub payload: PayloadHash,
    /// `x-amz-decoded-content-length`.
    pub(crate) decoded_len: Option<u64>,
    /// The ID for recognizing retries, if the client sent a usable one.
    pub invocation: Option<Invocation>,
    /// The signature is in the `Authorization` header, so the sender has the secret key and not just a presigned URL.
    pub is_signed_by_key: bool,
}

impl HeadSummary {
    /// Reads the normalized headers. Fails if `x-amz-content-sha256` is invalid.
    pub fn of(headers: &HeaderMap, signer: Option<&Signer>) -> S3Result<Self> {
        let is_signed_by_key = signer.is_some_and(|signer| signer.location == Location::Header);
        let decoded_len =
            find(headers, "x-amz-decoded-content-length").and_then(|value| value.to_str().ok()?.parse().ok());
        Ok(Self {
            payload: payload_hash(headers, signer)?,
            decoded_len,
            invocation: invocation(headers, is_signed_by_key),
            is_signed_by_key,
        })
    }
}

fn payload_hash(headers: &HeaderMap, signer: Option<&Signer>) -> S3Result<PayloadHash> {
    let Some(value) = find(headers, "x-amz-content-sha256") else { return Ok(PayloadHash::Unsigned) };
    let wrong = || {
        s3_error!(
            InvalidArgument,
            "x-amz-content-sha256 must be UNSIGNED-PAYLOAD, STREAMING-UNSIGNED-PAYLOAD-TRAILER, STREAMING-AWS4-HMAC-SHA256-PAYLOAD, STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER or a valid sha256 value."
        )
    };
    let value = value.to_str().map_err(|_| wrong())?;
    let signed_chunks = || signer.and_then(|signer| signer.scope.as_ref()).map(HeadScope::to_chunk_scope);
    match value {
        "UNSIGNED-PAYLOAD" => Ok(PayloadHash::Unsigned),
        "STREAMING-UNSIGNED-PAYLOAD-TRAILER" => Ok(PayloadHash::Chunked(Chunking { signed: None, trailer: true })),
        "STREAMING-AWS4-HMAC-SHA256-PAYLOAD" => {
            Ok(PayloadHash::Chunked(Chunking { signed: signed_chunks(), trailer: false }))
        }
        "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER" => {
            Ok(PayloadHash::Chunked(Chunking { signed: signed_chunks(), trailer: true }))
        }
        _ if value.starts_with("STREAMING-AWS4-ECDSA") => Err(s3_error!(
            NotImplemented,
            "AWS4-ECDSA-P256-SHA256 signatures are not implemented; sign with AWS4-HMAC-SHA256."
        )),
        _ => sha256_of(value).map(PayloadHash::Sha256).ok_or_else(wrong),
    }
}

fn sha256_of(text: &str) -> Option<[u8; 32]> {
    let mut hash = [0; 32];
    hex::decode_to_slice(text, &mut hash).ok().map(|()| hash)
}

/// `x-entangle-request-id` always counts. `amz-sdk-invocation-id` counts only with a signature in the `Authorization` header, as SDKs
/// send it. The signature need not cover it: botocore adds it after signing (`DESIGN.md` explains why that is safe).
fn invocation(headers: &HeaderMap, is_sdk_call: bool) -> Option<Invocation> {
    let id =
        |name| find(headers, name).and_then(|value| value.to_str().ok()).filter(|id| !id.is_empty()).map(str::to_owned);
    let call = || id("amz-sdk-invocation-id").filter(|_| is_sdk_call).map(Invocation::Call);
    id("x-entangle-request-id").map(Invocation::Request).or_else(call)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (http::HeaderName::from_static(name), value.parse().unwrap())).collect()
    }

    #[test]
    fn payload_hashes() {
        let hash = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        let payload = |value: &str| payload_hash(&headers(&[("x-amz-content-sha256", value)]), None).ok();
        assert!(matches!(payload(hash), Some(PayloadHash::Sha256([0xe3, 0xb0, ..]))));
        assert_eq!(payload(&hash.to_uppercase()), payload(hash));
        assert_eq!(payload("UNSIGNED-PAYLOAD"), Some(PayloadHash::Unsigned));
        assert_eq!(payload(&hash[1..]), None);
    }

    #[test]
    fn invocation_ids_of_sdks_count_where_the_head_is_signed() {
        let (sdk, own) = (("amz-sdk-invocation-id", "7f"), ("x-entangle-request-id", "mine"));
        assert_eq!(invocation(&headers(&[sdk]), true), Some(Invocation::Call("7f".to_owned())));
        assert_eq!(invocation(&headers(&[sdk]), false), None, "the holder of a URL is no SDK");
        for is_signed in [true, false] {
            assert_eq!(invocation(&headers(&[own, sdk]), is_signed), Some(Invocation::Request("mine".to_owned())));
        }
    }
}
