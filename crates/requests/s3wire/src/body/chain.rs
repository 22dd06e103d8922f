//! The chain of signatures of an `aws-chunked` body.
//!
//! The key that verifies them also signs any other request of the client, so it stays at the member. A gateway that decodes
//! a body only reports what the body claims.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;
use minicbor::{Decode, Encode};

use super::BodyFault;
use crate::signature::{ChunkScope, Chunking, signing_key_bytes};

/// SHA-256 of nothing.
const EMPTY_SHA256: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

/// The signature that a client has sent with a chunk, or with the trailers.
#[derive(Encode, Decode)]
pub struct ClaimedSignature {
    /// SHA-256 of the chunk, or of the canonical trailers.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub(super) hash: Vec<u8>,
    #[n(1)]
    pub(super) signature: String,
}

/// Verifies the signatures of one body, in order.
pub struct SignatureChain {
    key: hmac::Key,
    scope: ChunkScope,
    previous: String,
    has_last_chunk: bool,
    awaits_trailers: bool,
}

impl SignatureChain {
    /// `secret` is that of the access key that signed the head. Returns `None` if the chunks are not signed.
    pub fn new(chunking: &Chunking, secret: &str) -> Option<Self> {
        Self::with_signing_key(chunking, &signing_key_bytes(secret, &chunking.signed.as_ref()?.scope))
    }

    pub(super) fn with_signing_key(chunking: &Chunking, key: &[u8; 32]) -> Option<Self> {
        let (scope, key) = (chunking.signed.clone()?, hmac::Key::new(hmac::HMAC_SHA256, key));
        Some(Self {
            key,
            previous: scope.seed.clone(),
            scope,
            has_last_chunk: false,
            awaits_trailers: chunking.trailer,
        })
    }

    /// Verifies the next signature.
    pub fn verify(&mut self, claimed: &ClaimedSignature) -> Result<(), BodyFault> {
        let (date, scope, previous) = (&self.scope.date, &self.scope.scope, &self.previous);
        let hash = hex::encode(&claimed.hash);
        let text = if self.has_last_chunk {
            format!("AWS4-HMAC-SHA256-TRAILER\n{date}\n{scope}\n{previous}\n{hash}")
        } else {
            format!("AWS4-HMAC-SHA256-PAYLOAD\n{date}\n{scope}\n{previous}\n{EMPTY_SHA256}\n{hash}")
        };
        let computed = hex::encode(hmac::sign(&self.key, text.as_bytes()).as_ref());
        verify_slices_are_equal(computed.as_bytes(), claimed.signature.as_bytes())
            .map_err(|_| BodyFault::ChunkSignature)?;
        self.previous = computed;
        self.awaits_trailers &= !self.has_last_chunk;
        self.has_last_chunk |= hash == EMPTY_SHA256;
        Ok(())
    }

    /// Whether the signatures of the whole body were verified.
    pub fn is_complete(&self) -> bool {
        self.has_last_chunk && !self.awaits_trailers
    }
}
