//! Cuts a chunk into shards for the members' disks. The shards equal those of [`crate::external::code::encode`].

use bytes::Bytes;
use reed_solomon_simd::ReedSolomonEncoder;

use super::Buffers;
use crate::external::code::{CodeError, shard_len};

/// The encoder copies its input, and transforms the copy in several passes. It is given this many bytes of each shard at a
/// time, so that the copy stays in the CPU's cache. The code treats every 64 bytes separately, so the parity is the same.
const STRIP_LEN: usize = 32 * 1024;

/// The data shards of a chunk, followed by its parity shards. Data shards that need no padding are slices of the chunk. The
/// code must have at least two data shards. Blocks.
pub fn encode_shards(chunk: &Bytes, code: (u8, u8), buffers: &Buffers) -> Result<Vec<Bytes>, CodeError> {
    let (data, parity, len) = (usize::from(code.0), usize::from(code.1), shard_len(chunk.len(), code.0));
    let mut encoder = ReedSolomonEncoder::new(data, parity, len.min(STRIP_LEN))?;
    let mut shards: Vec<Bytes> = (0..data).map(|number| padded_slice(chunk, number * len, len, buffers)).collect();
    let mut outputs: Vec<Vec<u8>> = (0..parity).map(|_| buffers.take_aligned(len, 0)).collect();
    for start in (0..len).step_by(STRIP_LEN) {
        let end = len.min(start + STRIP_LEN);
        encoder.reset(data, parity, end - start)?;
        for shard in &shards {
            encoder.add_original_shard(&shard[start..end])?;
        }
        let encoded = encoder.encode()?;
        for (output, strip) in outputs.iter_mut().zip(encoded.recovery_iter()) {
            output.extend_from_slice(strip);
        }
    }
    shards.extend(outputs.into_iter().map(|output| without_padding(output, len, buffers)));
    Ok(shards)
}

fn padded_slice(chunk: &Bytes, start: usize, len: usize, buffers: &Buffers) -> Bytes {
    if start + len <= chunk.len() {
        return chunk.slice(start..start + len);
    }
    let mut padded = buffers.take_aligned(len, 0);
    let end = padded.len() + len;
    padded.extend_from_slice(&chunk[start.min(chunk.len())..]);
    padded.resize(end, 0);
    without_padding(padded, len, buffers)
}

/// The shard of `len` bytes at the end of an aligned buffer.
fn without_padding(buffer: Vec<u8>, len: usize, buffers: &Buffers) -> Bytes {
    let start = buffer.len() - len;
    buffers.freeze(buffer).slice(start..)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::external::code;

    #[test]
    fn strips_and_reused_buffers_give_the_shards_of_the_whole_chunk() {
        let (buffers, mut source) = (Buffers::default(), vec![0_u8; 2 << 20]);
        buffers.set_limit(16 << 20);
        blake3::Hasher::new().finalize_xof().fill(&mut source);
        let source = Bytes::from(source);
        for shape in [(2, 1), (2, 2), (3, 2), (2, 3), (4, 3), (3, 5), (10, 4)] {
            for len in [source.len(), source.len() - 77, 6 * STRIP_LEN + 1, 5000, 1] {
                let chunk = source.slice(..len);
                let shards = encode_shards(&chunk, shape, &buffers).unwrap();
                assert!(shards == code::encode(&chunk, shape).unwrap(), "{shape:?} {len}");
                assert!(len == 1 || shards[0].as_ptr() == chunk.as_ptr(), "a data shard was copied");
            }
        }
    }
}
