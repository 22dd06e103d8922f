//! The bytes of a shard: its part of the code, followed by the block hashes of the whole chunk. With those, a reader verifies
//! a range against the chunk's digest without decoding.

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use store::external::Shape;
use store::external::code::{self, CodeError, shard_len};
use store::vault::Vault;
use types::object::Chunk;

use crate::chunk::WireChunk;
use crate::range::{BlockHashes, hashes_len};
use crate::task::blocking;

/// Combinations of shards that are decoded in search of one that matches the digest.
const COMBINATIONS_MAX: usize = 128;

/// Bytes of a shard of this chunk.
pub fn stored_len(chunk: Chunk, shape: Shape) -> usize {
    shard_len(chunk.len as usize, shape.data) + hashes_len(chunk)
}

/// All shards of a code, in their order. Blocks.
pub fn encode(chunk: &Bytes, hashes: &BlockHashes, code: (u8, u8)) -> Result<Vec<Bytes>, CodeError> {
    Ok(code::encode(chunk, code)?.iter().map(|shard| [shard, hashes.as_bytes()].concat().into()).collect())
}

/// The verified chunk, from distinct shards of one code. If the first ones do not match the digest, tries others. Blocks.
pub fn decode(chunk: Chunk, shards: &[(Shape, Bytes)]) -> Option<Bytes> {
    let (first, _) = shards.first()?;
    let len = shard_len(chunk.len as usize, first.data);
    let whole = shards.iter().filter(|(shape, bytes)| bytes.len() == stored_len(chunk, *shape));
    let parts: Vec<(Shape, Bytes)> = whole.map(|(shape, bytes)| (*shape, bytes.slice(..len))).collect();
    // Leaving out each shard in turn comes first, because a single wrong shard is the likeliest cause.
    let combinations = (0_u32..1 << parts.len().min(16)).filter(|set| set.count_ones() == u32::from(first.data));
    combinations.take(COMBINATIONS_MAX).find_map(|set| {
        let chosen = parts.iter().enumerate().filter(|(at, _)| set >> at & 1 == 1);
        let chosen: Vec<_> = chosen.map(|(_, part)| part.clone()).collect();
        code::decode(&chosen, first.code(), chunk.len as usize).ok().filter(|bytes| blake3::hash(bytes) == chunk.digest)
    })
}

/// All shapes of a code.
pub fn shapes((data, parity): (u8, u8)) -> impl Iterator<Item = Shape> {
    (0..data.saturating_add(parity)).map(move |shard| Shape { data, parity, shard })
}

/// The verified chunk, from the shards in the directories of stopped nodes.
#[boxed]
pub async fn assemble(vaults: &[Vault], chunk: WireChunk, codes: &[(u8, u8)]) -> Option<Bytes> {
    for code in codes {
        let mut shards = Vec::new();
        for shape in shapes(*code) {
            for vault in vaults {
                if let Ok(bytes) = vault.get_shard(chunk.piece(shape)).await {
                    shards.push((shape, bytes));
                    break;
                }
            }
        }
        if let Ok(Some(bytes)) = blocking(move || decode(chunk.chunk, &shards)).await {
            return Some(bytes);
        }
    }
    None
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_shard_is_never_returned_and_a_spare_one_replaces_it() {
        let bytes: Bytes = (0..200_000).map(|at| (at * 7 % 251) as u8).collect();
        let chunk = Chunk { len: bytes.len() as u32, digest: *blake3::hash(&bytes).as_bytes() };
        let good: Vec<_> = shapes((3, 2)).zip(encode(&bytes, &BlockHashes::of(&bytes), (3, 2)).unwrap()).collect();
        for wrong in 0..3 {
            let mut shards = good.clone();
            shards[wrong].1 = vec![1; shards[wrong].1.len()].into();
            assert_eq!(decode(chunk, &shards[..3]), None);
            assert_eq!(decode(chunk, &shards), Some(bytes.clone()));
            shards[wrong].1.truncate(10);
            assert_eq!(decode(chunk, &shards), Some(bytes.clone()));
        }
    }
}
