//! A keyed tag on the file of a chunk or a data shard, which is more than twice as fast to check as the chunk's digest.
//!
//! A node tags bytes only after it has computed or verified their digest. The tag is a MAC of the digest and the bytes, so it
//! exposes forgery as well as damage. It is an extended attribute, and optional: without a valid one the digest decides.

use std::fs::File;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use rustix::fs::{XattrFlags, fgetxattr, fsetxattr};
use rustix::io::Errno;
use types::object::Chunk;

use crate::external::Shape;
use crate::external::code::shard_len;

const ATTRIBUTE: &str = "user.entangle.tag1";

pub(super) struct TagKey {
    inner: LessSafeKey,
    outer: [u8; 32],
}

/// What the tag of a data shard covers: the whole file, its name, and the chunk that it was cut from.
pub(super) struct TaggedShard<'a> {
    pub(super) chunk_digest: [u8; 32],
    pub(super) path: &'a str,
    /// The shard's part of the chunk.
    pub(super) part: &'a [u8],
    /// The rest of the file.
    pub(super) tail: &'a [u8],
}

impl<'a> TaggedShard<'a> {
    /// `None` if the file is too short for a shard of this chunk.
    pub(super) fn of(chunk: Chunk, shape: Shape, path: &'a str, file: &'a [u8]) -> Option<Self> {
        let (part, tail) = file.split_at_checked(shard_len(chunk.len as usize, shape.data))?;
        Some(Self { chunk_digest: chunk.digest, path, part, tail })
    }
}

/// What a read found out about the tag of a data shard.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TagState {
    Valid,
    /// The file has no tag, or a wrong one.
    Missing,
    /// The reader did not look, or the file system has no extended attributes.
    Unavailable,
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

    /// Tags the file of a data shard that is known to belong to its chunk. A failure only makes later reads slower.
    pub(super) fn attach_to_shard(&self, file: &File, shard: &TaggedShard<'_>) {
        if let Some(tag) = self.shard_tag(shard) {
            let _ = fsetxattr(file, ATTRIBUTE, tag.as_bytes(), XattrFlags::empty());
        }
    }

    /// Compares a data shard that was read from a file with the tag of that file.
    pub(super) fn check_shard(&self, file: &File, shard: &TaggedShard<'_>) -> TagState {
        let mut stored = [0_u8; 32];
        let found = fgetxattr(file, ATTRIBUTE, &mut stored);
        if found == Ok(stored.len()) && self.shard_tag(shard).is_some_and(|tag| tag == stored) {
            TagState::Valid
        } else if found == Err(Errno::NOTSUP) {
            TagState::Unavailable
        } else {
            TagState::Missing
        }
    }

    fn tag(&self, digest: &[u8; 32], bytes: &[u8]) -> Option<blake3::Hash> {
        Some(self.outer_hasher(digest, bytes)?.finalize())
    }

    /// The input is longer than that of a chunk's tag, and no path is a prefix of another, so no two files share an input.
    fn shard_tag(&self, shard: &TaggedShard<'_>) -> Option<blake3::Hash> {
        let mut hasher = self.outer_hasher(&shard.chunk_digest, shard.part)?;
        Some(hasher.update(shard.path.as_bytes()).update(shard.tail).finalize())
    }

    /// GMAC serves as a universal hash. Its result goes into a keyed hash and is never revealed, so one nonce is safe.
    fn outer_hasher(&self, digest: &[u8; 32], bytes: &[u8]) -> Option<blake3::Hasher> {
        let nonce = Nonce::assume_unique_for_key([0; 12]);
        let hash = self.inner.seal_in_place_separate_tag(nonce, Aad::from(bytes), &mut []).ok()?;
        let mut hasher = blake3::Hasher::new_keyed(&self.outer);
        hasher.update(digest).update(hash.as_ref());
        Some(hasher)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_is_as_documented() {
        let tag = TagKey::new(&[7; 32]).tag(blake3::hash(b"entangle").as_bytes(), b"entangle").unwrap();
        assert!(
            include_str!("../../../../../docs/internals/formats/vault.md").contains(tag.to_hex().as_str()),
            "{tag}"
        );
    }

    #[test]
    fn the_tag_of_a_shard_is_as_documented() {
        let path = "00/0000000000000001-000102030405060708090a0b0c0d0e0f-00000000-3-1-2.v1";
        let checksum = blake3::Hasher::new().update(b"entangle").update(path.as_bytes()).finalize();
        let chunk_digest = *blake3::hash(b"entangle").as_bytes();
        let shard = TaggedShard { chunk_digest, path, part: b"entangle", tail: checksum.as_bytes() };
        let tag = TagKey::new(&[7; 32]).shard_tag(&shard).unwrap();
        assert!(
            include_str!("../../../../../docs/internals/formats/vault.md").contains(tag.to_hex().as_str()),
            "{tag}"
        );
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
