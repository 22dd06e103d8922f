//! A verified request signature, and the inputs for verifying the chunk signatures that follow it.

use aws_lc_rs::hmac;
use minicbor::{Decode, Encode};
use s3s::auth::Credentials;

/// The access key that signed a request, and how.
#[derive(Clone, Debug)]
pub struct Signer {
    /// The access key ID and its secret.
    pub credentials: Credentials,
    /// The signature algorithm.
    pub version: Version,
    /// Where the request carried the signature.
    pub location: Location,
    /// The region and the seed for chunk signatures. Only SigV4 heads have them.
    pub scope: Option<ChunkScope>,
    /// The signature covers the path with each `+` read as a space.
    pub plus_is_space: bool,
}

/// The signature algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// Covers neither the body nor `x-entangle-*` headers.
    V2,
    /// `AWS4-HMAC-SHA256`.
    V4,
}

/// Where the signature is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Location {
    /// In `Authorization`: the sender has the secret key.
    Header,
    /// In a presigned URL.
    Query,
    /// In the fields of a form upload.
    Form,
}

impl Signer {
    /// The region in the credential scope, if the signature has one.
    pub fn region(&self) -> Option<&str> {
        self.scope.as_ref()?.scope.split('/').nth(1)
    }
}

/// The inputs of chunk signatures, besides the chunks themselves.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ChunkScope {
    /// `x-amz-date`.
    #[n(0)]
    pub date: String,
    /// `date/region/service/aws4_request`.
    #[n(1)]
    pub scope: String,
    /// The signature of the head.
    #[n(2)]
    pub seed: String,
}

/// How a body is chunked.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Chunking {
    /// Chunks are signed.
    #[n(0)]
    pub signed: Option<ChunkScope>,
    /// Trailers follow the last chunk.
    #[n(1)]
    pub(crate) trailer: bool,
}

/// The key that signs within a credential scope.
pub fn signing_key_bytes(secret: &str, scope: &str) -> [u8; 32] {
    let derive = |key: &[u8], part: &str| {
        let mut derived = [0; 32];
        derived.copy_from_slice(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), part.as_bytes()).as_ref());
        derived
    };
    let mut parts = scope.split('/');
    let first = derive(&[b"AWS4", secret.as_bytes()].concat(), parts.next().unwrap_or_default());
    parts.fold(first, |key, part| derive(&key, part))
}
