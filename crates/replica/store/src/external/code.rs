//! Reed-Solomon coding of chunks. Data shard `j` is the `j`-th slice of the chunk, so a range can be read without decoding.

use bytes::{Bytes, BytesMut};

use super::Shape;

/// Shards are padded with zeros to a multiple of this many bytes.
const ALIGN_LEN: usize = 64;

/// The shards do not form a chunk.
#[derive(Debug, thiserror::Error)]
#[error("erasure coding failed: {0}")]
pub struct CodeError(#[from] reed_solomon_simd::Error);

/// Bytes of each shard of a chunk of `len` bytes. A copy is not padded.
#[must_use]
pub fn shard_len(len: usize, data: u8) -> usize {
    if data <= 1 { len } else { len.div_ceil(usize::from(data)).next_multiple_of(ALIGN_LEN) }
}

/// The data shards of a chunk, followed by its parity shards.
pub fn encode(chunk: &Bytes, (data, parity): (u8, u8)) -> Result<Vec<Bytes>, CodeError> {
    if data <= 1 {
        return Ok(vec![chunk.clone()]);
    }
    let len = shard_len(chunk.len(), data);
    let slice = |shard: usize| {
        let bytes = chunk.slice((shard * len).min(chunk.len())..((shard + 1) * len).min(chunk.len()));
        if bytes.len() == len {
            return bytes;
        }
        let mut padded = BytesMut::from(bytes);
        padded.resize(len, 0);
        padded.freeze()
    };
    let mut shards: Vec<Bytes> = (0..usize::from(data)).map(slice).collect();
    let recovery = reed_solomon_simd::encode(data.into(), parity.into(), &shards)?;
    shards.extend(recovery.into_iter().map(Bytes::from));
    Ok(shards)
}

/// Rebuilds a chunk of `len` bytes from enough distinct shards of one code.
pub fn decode(shards: &[(Shape, Bytes)], (data, parity): (u8, u8), len: usize) -> Result<Bytes, CodeError> {
    if let [(Shape::COPY, copy), ..] = shards {
        return Ok(copy.clone());
    }
    let data = usize::from(data);
    let numbered = || shards.iter().map(|(shape, bytes)| (usize::from(shape.shard), bytes));
    let original = || numbered().filter(|(shard, _)| *shard < data);
    let recovery = numbered().filter_map(|(shard, bytes)| Some((shard.checked_sub(data)?, bytes)));
    let restored = reed_solomon_simd::decode(data, parity.into(), original(), recovery)?;
    let mut all: Vec<(usize, &[u8])> = original().map(|(shard, bytes)| (shard, bytes.as_ref())).collect();
    all.extend(restored.iter().map(|(shard, bytes)| (*shard, bytes.as_slice())));
    all.sort_unstable_by_key(|(shard, _)| *shard);
    let mut chunk = all.into_iter().map(|(_, bytes)| bytes).collect::<Vec<_>>().concat();
    chunk.truncate(len);
    Ok(chunk.into())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    /// The vectors of `docs/internals/formats/vault.md`. Stored shards stop decoding if an update of the library changes the parity.
    #[test]
    fn parity_is_the_documented_one() {
        let chunk: Bytes = (0..5000).map(|at| (at * 7 % 251) as u8).collect();
        let documented = include_str!("../../../../../docs/internals/formats/vault.md");
        let row = |(data, parity): (u8, u8)| {
            let shards = encode(&chunk, (data, parity)).unwrap();
            format!("| {data}+{parity} | `{}` |", blake3::hash(&shards[data.into()..].concat()))
        };
        let rows = [(2, 1), (3, 2), (2, 3), (10, 4)].map(row).join("\n");
        assert!(documented.contains(&rows), "{rows}");
    }

    #[test]
    fn any_three_of_five_shards_give_the_chunk() {
        for len in [1, 63, 192, 193, 5000] {
            let chunk: Bytes = (0..len).map(|at| (at * 7 % 251) as u8).collect();
            let shards = encode(&chunk, (3, 2)).unwrap();
            for kept in (0_u8..32).filter(|kept| (2..=3).contains(&kept.count_ones())) {
                let shape = |shard| Shape { data: 3, parity: 2, shard };
                let left = (0..).zip(&shards).filter(|(shard, _)| kept >> shard & 1 == 1);
                let left: Vec<_> = left.map(|(shard, bytes)| (shape(shard), bytes.clone())).collect();
                assert_eq!(decode(&left, (3, 2), len).ok(), (left.len() == 3).then(|| chunk.clone()), "{len} {kept:b}");
            }
        }
    }
}
