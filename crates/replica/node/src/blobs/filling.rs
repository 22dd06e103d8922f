//! The buffer of the chunk that an upload is filling.

use bytes::{Buf as _, Bytes};
use store::vault::Buffers;
use types::limits::{CHUNK_LEN, INLINE_BODY_LEN_MAX};

use crate::host::memory::MEDIUM_BODY_LEN_MAX;

/// Grows in steps, so that a medium body does not take the memory of a whole chunk.
#[derive(Default)]
pub(super) struct Filling {
    buffer: Vec<u8>,
    /// The padding before this index aligns the chunk for the disk.
    start: usize,
}

impl From<Bytes> for Filling {
    fn from(bytes: Bytes) -> Self {
        Self { buffer: bytes.into(), start: 0 }
    }
}

impl Filling {
    pub(super) fn len(&self) -> usize {
        self.buffer.len() - self.start
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Appends bytes that fit into the chunk. `is_first` says whether it is the first chunk of its body.
    pub(super) fn extend(&mut self, bytes: &[u8], is_first: bool, buffers: &Buffers) {
        let len = self.len() + bytes.len();
        if len > INLINE_BODY_LEN_MAX && self.start + len > self.buffer.capacity() {
            let is_medium = is_first && len <= MEDIUM_BODY_LEN_MAX;
            let buffer = if is_medium { buffers.take(MEDIUM_BODY_LEN_MAX) } else { buffers.take_aligned(CHUNK_LEN, 0) };
            let smaller = std::mem::replace(self, Self { start: buffer.len(), buffer });
            self.buffer.extend_from_slice(&smaller.freeze(buffers));
        }
        self.buffer.extend_from_slice(bytes);
    }

    pub(super) fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.buffer[self.start..]
    }

    /// Shares the bytes. A pooled buffer returns to `buffers` when they are dropped.
    pub(super) fn freeze(self, buffers: &Buffers) -> Bytes {
        let mut bytes = buffers.freeze(self.buffer);
        bytes.advance(self.start);
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_keeps_its_bytes_and_takes_the_memory_of_its_size() {
        let source: Vec<u8> = (0..CHUNK_LEN).map(|at| (at % 251) as u8).collect();
        for len in [1, INLINE_BODY_LEN_MAX + 1, MEDIUM_BODY_LEN_MAX, MEDIUM_BODY_LEN_MAX + 1, CHUNK_LEN] {
            let (mut filling, buffers) = (Filling::default(), Buffers::default());
            source[..len].chunks(50_000).for_each(|piece| filling.extend(piece, true, &buffers));
            assert_eq!(filling.buffer.capacity() <= MEDIUM_BODY_LEN_MAX, len <= MEDIUM_BODY_LEN_MAX, "{len}");
            assert!(filling.len() == len && filling.freeze(&buffers) == source[..len], "{len}");
        }
    }
}
