//! The contents of a file that is about to be written, and the checksum that ends the file of a shard.

use blake3::hazmat::{HasherExt as _, Mode, merge_subtrees_root};
use bytes::Bytes;

use super::blocks::BlockHashes;

pub(super) const CHECKSUM_LEN: usize = 32;

/// The contents of a file. A shard comes in two parts, so that a data shard is written straight from the buffer of its chunk.
#[derive(Clone, Debug)]
pub struct Contents {
    /// The large part.
    pub bytes: Bytes,
    /// A short part that follows `bytes` in a shard.
    pub trailer: Bytes,
    /// The BLAKE3 chaining value of `bytes` at offset 0, if the writer has it. The checksum of a shard then need not hash
    /// `bytes` again.
    pub subtree_hash: Option<[u8; 32]>,
    /// Set to tag a data shard. The writer must have cut `bytes` from a chunk for which it computed or verified this digest.
    pub chunk_digest: Option<[u8; 32]>,
    /// Set to store a full copy with the hashes of its blocks.
    pub block_hashes: Option<BlockHashes>,
}

impl From<Bytes> for Contents {
    fn from(bytes: Bytes) -> Self {
        Self { bytes, trailer: Bytes::new(), subtree_hash: None, chunk_digest: None, block_hashes: None }
    }
}

impl Contents {
    /// Bytes of both parts.
    #[must_use]
    pub fn total_len(&self) -> usize {
        self.bytes.len() + self.trailer.len()
    }

    /// Copies both parts into one buffer.
    #[must_use]
    pub fn joined(&self) -> Bytes {
        [&self.bytes[..], &self.trailer[..]].concat().into()
    }

    /// What follows `bytes` in the file of the shard at this path: the trailer and the checksum.
    pub(super) fn shard_tail(&self, path: &str) -> Vec<u8> {
        let (len, suffix) = (self.bytes.len(), [&self.trailer[..], path.as_bytes()].concat());
        let is_left_subtree = len.is_power_of_two() && len >= blake3::CHUNK_LEN && (1..=len).contains(&suffix.len());
        let checksum = match self.subtree_hash.filter(|_| is_left_subtree) {
            Some(left) => {
                let right = blake3::Hasher::new().set_input_offset(len as u64).update(&suffix).finalize_non_root();
                merge_subtrees_root(&left, &right, Mode::Hash)
            }
            None => checksum(&self.bytes, &suffix),
        };
        [&self.trailer[..], &checksum.as_bytes()[..]].concat()
    }
}

/// Whether the file of the shard at this path ends with its checksum.
pub(super) fn has_valid_checksum(path: &str, file: &[u8]) -> bool {
    let Some((contents, stored)) = file.split_last_chunk::<CHECKSUM_LEN>() else { return false };
    !contents.is_empty() && checksum(contents, path.as_bytes()) == *stored
}

/// The suffix ends with the path, so that a shard under another shard's name is damaged. The path comes last to keep BLAKE3's
/// input aligned.
fn checksum(bytes: &[u8], suffix: &[u8]) -> blake3::Hash {
    blake3::Hasher::new().update(bytes).update(suffix).finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subtree_hash_never_changes_the_checksum() {
        for len in [64, 1024, 4096, 3 * 4096, 1 << 16] {
            for trailer_len in [0, 1020, 1021, 2048] {
                let bytes: Bytes = (0..len).map(|at| (at % 251) as u8).collect();
                let subtree_hash = Some(blake3::Hasher::new().update(&bytes).finalize_non_root());
                let contents = Contents { trailer: vec![7; trailer_len].into(), subtree_hash, ..Contents::from(bytes) };
                let file = [contents.bytes.to_vec(), contents.shard_tail("path")].concat();
                assert!(file.starts_with(&contents.joined()) && file.len() == contents.total_len() + CHECKSUM_LEN);
                assert!(
                    has_valid_checksum("path", &file) && !has_valid_checksum("other", &file),
                    "{len} {trailer_len}"
                );
            }
        }
    }
}
