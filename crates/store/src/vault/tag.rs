//! A keyed tag on each chunk file, which is more than twice as fast to check as the chunk's digest.
//!
//! A node tags bytes only after it has computed or verified their digest. The tag is a MAC of the digest and the bytes, so it
//! exposes forgery as well as damage. It is an extended attribute, and optional: without a valid one the digest decides.

use std::fs::File;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use rustix::fs::{XattrFlags, fgetxattr, fsetxattr};
use rustix::io::Errno;

const ATTRIBUTE: &str = "user.entangle.tag1";

pub(super) struct TagKey {
    inner: LessSafeKey,
    outer: [u8; 32],
}

impl TagKey {
    #[allow(clippy::expect_used)]
    pub(super) fn new(secret: &[u8; 32]) -> Self {
        let inner = UnboundKey::new(&AES_256_GCM, &blake3::derive_key("entangle/chunk-tag/v1 inner", secret));
        let outer = blake3::derive_key("entangle/chunk-tag/v1 outer", secret);
        Self { inner: LessSafeKey::new(inner.expect("an AES-256 key has 32 bytes")), outer }
    }

    /// Tags a file whose bytes have this digest. A failure only makes later reads slower.
    pub(super) fn attach(&self, file: &File, digest: &[u8; 32], bytes: &[u8]) {
        if let Some(tag) = self.tag(digest, bytes) {
            let _ = fsetxattr(file, ATTRIBUTE, tag.as_bytes(), XattrFlags::empty());
        }
    }

    /// Whether the bytes that were read from a file have this digest. Tags a good file that has no valid tag.
    pub(super) fn verify(&self, file: &File, digest: &[u8; 32], bytes: &[u8]) -> bool {
        let mut stored = [0; 32];
        let found = fgetxattr(file, ATTRIBUTE, &mut stored);
        if found == Ok(stored.len()) && self.tag(digest, bytes).is_some_and(|tag| tag == stored) {
            return true;
        }
        let is_intact = blake3::hash(bytes) == *digest;
        if is_intact && found != Err(Errno::NOTSUP) {
            self.attach(file, digest, bytes);
        }
        is_intact
    }

    /// GMAC serves as a universal hash. Its result goes into a keyed hash and is never revealed, so one nonce is safe.
    fn tag(&self, digest: &[u8; 32], bytes: &[u8]) -> Option<blake3::Hash> {
        let nonce = Nonce::assume_unique_for_key([0; 12]);
        let hash = self.inner.seal_in_place_separate_tag(nonce, Aad::from(bytes), &mut []).ok()?;
        Some(blake3::Hasher::new_keyed(&self.outer).update(digest).update(hash.as_ref()).finalize())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_is_as_documented() {
        let tag = TagKey::new(&[7; 32]).tag(blake3::hash(b"entangle").as_bytes(), b"entangle").unwrap();
        assert!(include_str!("../../../../docs/formats/vault.md").contains(tag.to_hex().as_str()), "{tag}");
    }

    #[test]
    fn only_the_owner_of_the_key_can_make_bytes_pass_for_a_digest() {
        let (file, key, other) = (tempfile::tempfile().unwrap(), TagKey::new(&[1; 32]), TagKey::new(&[2; 32]));
        let (good, evil) = (*blake3::hash(b"good").as_bytes(), *blake3::hash(b"evil").as_bytes());
        assert!(key.verify(&file, &good, b"good") && !key.verify(&file, &good, b"evil"));
        // The valid tag of another chunk, and a tag under another key.
        for (key_used, digest) in [(&key, &evil), (&other, &good)] {
            key_used.attach(&file, digest, b"evil");
            assert!(!key.verify(&file, &good, b"evil") && key.verify(&file, &good, b"good"));
        }
        key.attach(&file, &good, b"evil");
        let has_attributes = fgetxattr(&file, ATTRIBUTE, &mut [0; 32]).is_ok();
        assert_eq!(key.verify(&file, &good, b"evil"), has_attributes, "a valid tag stands in for the digest");
    }
}
