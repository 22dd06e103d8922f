//! A verified request signature, and the inputs for verifying the chunk signatures that follow it.

use std::sync::Arc;

use aws_lc_rs::hmac;
use minicbor::{Decode, Encode};
use s3s::auth::Credentials;
use smallvec::SmallVec;

/// The access key that signed a request, and how.
#[derive(Clone, Debug)]
pub struct Signer {
    /// The access key ID and its secret.
    pub credentials: Arc<Credentials>,
    /// The signature algorithm.
    pub version: Version,
    /// Where the request carried the signature.
    pub location: Location,
    /// The region and the seed for chunk signatures. Only SigV4 heads have them.
    pub scope: Option<HeadScope>,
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
        let [_, scope, _] = self.scope.as_ref()?.parts();
        scope.split('/').nth(1)
    }
}

/// The date, the credential scope and the signature of a SigV4 head. Few requests need them, so the usual ones are kept without an
/// allocation.
#[derive(Clone, Debug)]
pub struct HeadScope {
    /// The three texts, one after the other.
    text: SmallVec<u8, 128>,
    scope_start: usize,
    seed_start: usize,
}

impl HeadScope {
    /// The arguments are the fields of [`ChunkScope`].
    pub fn new(date: &str, scope: &str, seed: &str) -> Self {
        let mut text = SmallVec::<u8, 128>::new();
        for part in [date, scope, seed] {
            text.extend(part.as_bytes());
        }
        Self { text, scope_start: date.len(), seed_start: date.len() + scope.len() }
    }

    pub(crate) fn to_chunk_scope(&self) -> ChunkScope {
        let [date, scope, seed] = self.parts().map(str::to_owned);
        ChunkScope { date, scope, seed }
    }

    fn parts(&self) -> [&str; 3] {
        let text = core::str::from_utf8(&self.text).expect("the parts were strings");
        [&text[..self.scope_start], &text[self.scope_start..self.seed_start], &text[self.seed_start..]]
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_scope_keeps_texts_of_any_length() {
        for region in ["us-east-1".to_owned(), "ü".repeat(200)] {
            let (date, seed) = ("20260101T000000Z".to_owned(), "f".repeat(64));
            let scope = format!("20260101/{region}/s3/aws4_request");
            let kept = HeadScope::new(&date, &scope, &seed);
            assert_eq!(kept.to_chunk_scope(), ChunkScope { date, scope, seed });
        }
    }
}
