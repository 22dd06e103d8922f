//! Proofs for a range of a chunk: the hashes of all its blocks, followed by the bytes of some.

use std::ops::Range;

use bytes::Bytes;
pub use store::vault::BlockHashes;
use types::object::Chunk;

/// Bytes of a chunk's block hashes.
pub fn hashes_len(chunk: Chunk) -> usize {
    BlockHashes::len_of(chunk)
}

/// The proof for these whole blocks of the chunk that has these hashes.
pub fn prove(hashes: &BlockHashes, blocks: &[u8]) -> Bytes {
    [hashes.as_bytes(), blocks].concat().into()
}

/// The bytes of `blocks`, if the proof leads to the chunk's digest. The chunk must have several blocks.
pub fn verify(chunk: Chunk, blocks: &Range<usize>, proof: &Bytes) -> Option<Bytes> {
    let (hashes, bytes) = proof.split_at_checked(hashes_len(chunk))?;
    let is_authentic =
        bytes.len() == blocks.len() && BlockHashes::verified(chunk, hashes)?.matches(blocks.start, bytes);
    is_authentic.then(|| proof.slice(hashes.len()..))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use store::vault::BLOCK_LEN;

    use super::*;

    #[test]
    fn a_range_verifies_only_unchanged() {
        for len in [BLOCK_LEN + 1, 3 * BLOCK_LEN, 5 * BLOCK_LEN + 77] {
            let bytes: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
            let chunk = Chunk { len: len as u32, digest: *blake3::hash(&bytes).as_bytes() };
            assert_eq!(BlockHashes::of(&bytes).digest(&bytes), chunk.digest);
            for start in (0..len).step_by(BLOCK_LEN) {
                let blocks = start..len.min(start + BLOCK_LEN);
                let proof = prove(&BlockHashes::of(&bytes), &bytes[blocks.clone()]);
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
