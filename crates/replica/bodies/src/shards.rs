//! The bytes of a shard: its part of the code, followed by the block hashes of the whole chunk. With those, a reader verifies
//! a range against the chunk's digest without decoding.

use std::ops::Range;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use futures::future::try_join_all;
use store::external::Shape;
use store::external::code::{self, CodeError, shard_len};
use store::vault::{Buffers, Contents, DataShard, Vault, VaultError, encode_shards};
use types::object::Chunk;

use crate::chunk::WireChunk;
use crate::keys::pieces::whole_blocks;
use crate::range::{BlockHashes, hashes_len};
use crate::task::blocking;

/// Combinations of shards that are decoded in search of one that matches the digest.
const COMBINATIONS_MAX: usize = 128;

/// Bytes of a shard of this chunk.
pub fn stored_len(chunk: Chunk, shape: Shape) -> usize {
    shard_len(chunk.len as usize, shape.data) + hashes_len(chunk)
}

/// All shards of a code, in their order. `hashes` must be those of the chunk. Blocks.
pub fn encode(
    chunk: &Bytes,
    hashes: &BlockHashes,
    code: (u8, u8),
    buffers: &Buffers,
) -> Result<Vec<Contents>, CodeError> {
    let trailer = Bytes::copy_from_slice(hashes.as_bytes());
    let with_trailer = |part: Bytes| Contents { trailer: trailer.clone(), ..Contents::from(part) };
    let mut shards: Vec<Contents> = encode_shards(chunk, code, buffers)?.into_iter().map(with_trailer).collect();
    // BLAKE3 mixes in the offset of each byte, and only the first shard has the offsets of the chunk.
    if let Some(first) = shards.first_mut() {
        first.subtree_hash = hashes.subtree_hash(first.bytes.len());
    }
    Ok(shards)
}

/// Bytes that [`encode`] allocates for a chunk of `len` bytes: the parity shards, and the data shards that need padding.
pub fn allocated_len(len: usize, (data, parity): (u8, u8)) -> usize {
    let part_len = shard_len(len, data).max(1);
    (usize::from(data) + usize::from(parity) - len / part_len) * part_len
}

/// A range of a chunk, as verified slices of its data shards in the vault of a single node. A short range is read alone, and
/// verified by the block hashes. Otherwise the chunk's digest decides, unless all shards have valid tags. With `may_tag`, shards
/// are tagged once the whole chunk has matched the digest.
#[boxed]
pub async fn read_data_shards(
    vault: &Vault,
    chunk: WireChunk,
    code: (u8, u8),
    wanted: Range<usize>,
    may_tag: bool,
) -> Result<Vec<Bytes>, VaultError> {
    let len = chunk.chunk.len as usize;
    let (part_len, blocks) = (shard_len(len, code.0), whole_blocks(&wanted, len));
    if blocks.len() <= len / 2 {
        let bytes = read_blocks(vault, chunk, code, blocks.clone()).await?;
        return Ok(vec![bytes.slice(wanted.start - blocks.start..wanted.end - blocks.start)]);
    }
    let read = |shape: Shape| vault.get_data_shard(chunk.piece(shape), chunk.chunk, stored_len(chunk.chunk, shape));
    let reads: Vec<_> = shapes(code).take(len.div_ceil(part_len)).map(read).collect();
    let shards: Vec<DataShard> = try_join_all(reads).await?;
    if !shards.iter().all(DataShard::is_tagged) {
        let parts = slices(&shards, part_len, &(0..len));
        verify(chunk, shards[0].shape(), move || matches_digest(chunk.chunk, &parts).then_some(())).await?;
        if may_tag {
            for shard in &shards {
                vault.tag_shard(shard).await;
            }
        }
    }
    Ok(slices(&shards, part_len, &wanted))
}

/// The data shards that hold a range of a chunk, each with its share of the range, counted from the start of the shard.
pub fn data_ranges(chunk: Chunk, (data, parity): (u8, u8), range: &Range<usize>) -> Vec<(Shape, Range<usize>)> {
    let part_len = shard_len(chunk.len as usize, data);
    let share = |shard: u8| {
        let clip = |at: usize| at.saturating_sub(usize::from(shard) * part_len).min(part_len);
        (Shape { data, parity, shard }, clip(range.start)..clip(range.end))
    };
    (0..data).map(share).filter(|(_, share)| !share.is_empty()).collect()
}

/// Whole blocks of a chunk, verified, from the data shards of a single node.
async fn read_blocks(
    vault: &Vault,
    chunk: WireChunk,
    code: (u8, u8),
    blocks: Range<usize>,
) -> Result<Bytes, VaultError> {
    let ranges = data_ranges(chunk.chunk, code, &blocks);
    let Some((first, _)) = ranges.first().cloned() else { return Err(VaultError::Range(blocks)) };
    let mut reads = Vec::new();
    for (shape, range) in ranges {
        reads.push(vault.get_shard_range((chunk.piece(shape), chunk.chunk), range, true));
    }
    let parts = try_join_all(reads).await?;
    let join = move || {
        let bytes: Bytes = match &parts[..] {
            [part] => part.bytes.clone(),
            _ => parts.iter().map(|part| &part.bytes[..]).collect::<Vec<_>>().concat().into(),
        };
        parts.first()?.hashes.matches(blocks.start, &bytes).then_some(bytes)
    };
    verify(chunk, first, join).await
}

/// Runs a check of the bytes of a stripe on a blocking thread. `None` means damage.
async fn verify<T: Send + 'static>(
    chunk: WireChunk,
    shape: Shape,
    check: impl FnOnce() -> Option<T> + Send + 'static,
) -> Result<T, VaultError> {
    let checked = blocking(check).await.map_err(|stopping| VaultError::Offline(stopping.to_string()))?;
    checked.ok_or_else(|| VaultError::Damaged(format!("the stripe of shard {}", chunk.piece(shape))))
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

/// The verified chunk, from a copy or from shards in the directories of stopped nodes.
#[boxed]
pub async fn read_stopped(vaults: &[Vault], chunk: WireChunk, codes: &[(u8, u8)]) -> Option<Bytes> {
    for vault in vaults {
        if let Ok(bytes) = vault.get_named(chunk.name(), chunk.chunk.len).await {
            return Some(bytes);
        }
    }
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

/// The bytes of these data shards that lie in a range of their chunk.
fn slices(shards: &[DataShard], part_len: usize, range: &Range<usize>) -> Vec<Bytes> {
    let slice = |shard: &DataShard| {
        let offset = usize::from(shard.shape().shard) * part_len;
        let clip = |at: usize| at.saturating_sub(offset).min(part_len);
        shard.contents().slice(clip(range.start)..clip(range.end))
    };
    shards.iter().map(slice).filter(|bytes| !bytes.is_empty()).collect()
}

/// Whether `parts` together are the chunk.
fn matches_digest(chunk: Chunk, parts: &[Bytes]) -> bool {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(part);
    }
    hasher.finalize() == chunk.digest
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use blake3::hazmat::HasherExt as _;

    use super::*;

    #[test]
    fn the_first_shard_reuses_the_block_hashes_where_it_is_a_subtree() {
        for (len, code, is_subtree) in [
            (1 << 20, (2, 2), true),
            ((1 << 20) - 100, (4, 2), true),
            (1 << 17, (2, 1), true),
            (1 << 17, (4, 1), false),
            (1 << 20, (3, 2), false),
            (1, (3, 2), false),
        ] {
            let bytes: Bytes = (0..len).map(|at: usize| (at * 7 % 251) as u8).collect();
            let shards = encode(&bytes, &BlockHashes::of(&bytes), code, &Buffers::default()).unwrap();
            let expected = blake3::Hasher::new().update(&shards[0].bytes).finalize_non_root();
            assert_eq!(shards[0].subtree_hash, is_subtree.then_some(expected), "{len} {code:?}");
            assert!(shards[1..].iter().all(|shard| shard.subtree_hash.is_none()));
            let copied = shards.iter().filter(|shard| !bytes.as_ptr_range().contains(&shard.bytes.as_ptr()));
            assert_eq!(copied.map(|shard| shard.bytes.len()).sum::<usize>(), allocated_len(len, code));
        }
    }

    #[test]
    fn a_wrong_shard_is_never_returned_and_a_spare_one_replaces_it() {
        let bytes: Bytes = (0..200_000).map(|at| (at * 7 % 251) as u8).collect();
        let chunk = Chunk { len: bytes.len() as u32, digest: *blake3::hash(&bytes).as_bytes() };
        let encoded = encode(&bytes, &BlockHashes::of(&bytes), (3, 2), &Buffers::default()).unwrap();
        let good: Vec<_> = shapes((3, 2)).zip(encoded.iter().map(Contents::joined)).collect();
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
