//! Proofs for a range of a chunk. BLAKE3 is a tree, so the hashes of a chunk's blocks lead to its ordinary digest.

use std::ops::Range;

use blake3::hazmat::{ChainingValue, HasherExt as _, Mode, merge_subtrees_non_root, merge_subtrees_root};
use bytes::Bytes;
use types::object::Chunk;

use crate::keys::pieces::BLOCK_LEN;

/// The hashes of all blocks of a chunk.
pub struct BlockHashes(Vec<ChainingValue>);

impl BlockHashes {
    /// Hashes each block.
    pub fn of(chunk: &[u8]) -> Self {
        Self(hashes(0, chunk))
    }

    /// The digest of the chunk that was hashed. Only a chunk of a single block is read again.
    pub fn digest(&self, chunk: &[u8]) -> [u8; 32] {
        if self.0.len() < 2 {
            return *blake3::hash(chunk).as_bytes();
        }
        let (left, right) = halves(&self.0);
        *merge_subtrees_root(&merge(left), &merge(right), Mode::Hash).as_bytes()
    }

    /// The chaining value of the first `len` bytes, if those are whole blocks that form a subtree and the chunk is longer.
    pub(crate) fn subtree_hash(&self, len: usize) -> Option<ChainingValue> {
        let count = len / BLOCK_LEN;
        (len.is_power_of_two() && (1..self.0.len()).contains(&count)).then(|| merge(&self.0[..count]))
    }

    /// The hashes as a shard stores them.
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_flattened()
    }
}

/// Bytes of a chunk's block hashes.
pub fn hashes_len(chunk: Chunk) -> usize {
    (chunk.len as usize).div_ceil(BLOCK_LEN) * 32
}

/// The hashes of all blocks of a chunk, followed by the bytes of `blocks`.
pub fn prove(chunk: &[u8], blocks: Range<usize>) -> Option<Bytes> {
    let bytes = chunk.get(blocks)?;
    Some([hashes(0, chunk).as_flattened(), bytes].concat().into())
}

/// The bytes of `blocks`, if the proof leads to the chunk's digest. The chunk must have several blocks.
pub fn verify(chunk: Chunk, blocks: &Range<usize>, proof: &Bytes) -> Option<Bytes> {
    let count = (chunk.len as usize).div_ceil(BLOCK_LEN);
    if count < 2 || proof.len() != count * 32 + blocks.len() {
        return None;
    }
    let (claimed, bytes) = (proof[..count * 32].as_chunks::<32>().0, proof.slice(count * 32..));
    let (left, right) = halves(claimed);
    let is_authentic = merge_subtrees_root(&merge(left), &merge(right), Mode::Hash) == chunk.digest;
    (is_authentic && claimed.get(blocks.start / BLOCK_LEN..)?.starts_with(&hashes(blocks.start, &bytes)))
        .then_some(bytes)
}

fn hashes(start: usize, bytes: &[u8]) -> Vec<ChainingValue> {
    let hash = |(offset, block)| blake3::Hasher::new().set_input_offset(offset).update(block).finalize_non_root();
    (start as u64..).step_by(BLOCK_LEN).zip(bytes.chunks(BLOCK_LEN)).map(hash).collect()
}

fn halves(hashes: &[ChainingValue]) -> (&[ChainingValue], &[ChainingValue]) {
    hashes.split_at(hashes.len().next_power_of_two() / 2)
}

fn merge(hashes: &[ChainingValue]) -> ChainingValue {
    if let [one] = hashes {
        return *one;
    }
    let (left, right) = halves(hashes);
    merge_subtrees_non_root(&merge(left), &merge(right), Mode::Hash)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_range_verifies_only_unchanged() {
        for len in [BLOCK_LEN + 1, 3 * BLOCK_LEN, 5 * BLOCK_LEN + 77] {
            let bytes: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
            let chunk = Chunk { len: len as u32, digest: *blake3::hash(&bytes).as_bytes() };
            assert_eq!(BlockHashes::of(&bytes).digest(&bytes), chunk.digest);
            for start in (0..len).step_by(BLOCK_LEN) {
                let blocks = start..len.min(start + BLOCK_LEN);
                let proof = prove(&bytes, blocks.clone()).unwrap();
                assert_eq!(verify(chunk, &blocks, &proof).unwrap(), bytes[blocks.clone()]);
                for at in [0, 40, proof.len() - 1] {
                    let mut forged = proof.to_vec();
                    forged[at] ^= 1;
                    assert_eq!(verify(chunk, &blocks, &forged.into()), None);
                }
            }
        }
    }
}
