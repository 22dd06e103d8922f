//! Copies short byte strings into shared chunks, so that each does not need an allocation of its own.

use bytes::{Bytes, BytesMut};

const FIRST_CHUNK_LEN: usize = 512;
const CHUNK_LEN_MAX: usize = 32 * 1024;
/// Strings from this length on get their own allocation, which limits the unused end of a chunk.
const SEPARATE_LEN: usize = 4096;

/// A source of [`Bytes`]. A chunk is freed when its last string is dropped, so use one arena for strings with similar
/// lifetimes.
#[derive(Debug, Default)]
pub struct Arena {
    /// The unused part of the current chunk.
    free: BytesMut,
    /// The length of the next chunk.
    next_len: usize,
}

impl Arena {
    /// An arena for about `len` bytes in total.
    #[must_use]
    pub fn for_len(len: usize) -> Self {
        Self { free: BytesMut::new(), next_len: len }
    }

    /// A copy of `bytes`.
    pub fn copy(&mut self, bytes: &[u8]) -> Bytes {
        if bytes.is_empty() || bytes.len() >= SEPARATE_LEN {
            return Bytes::copy_from_slice(bytes);
        }
        if self.free.capacity() < bytes.len() {
            let len = self.next_len.clamp(FIRST_CHUNK_LEN, CHUNK_LEN_MAX).max(bytes.len());
            (self.free, self.next_len) = (BytesMut::with_capacity(len), 2 * len);
        }
        self.free.extend_from_slice(bytes);
        self.free.split().freeze()
    }
}
