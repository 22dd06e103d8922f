//! Reuses the large buffers of chunks and shards. The allocator returns freed ones to the kernel, which then has to fault in
//! and zero their pages again.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::direct::ALIGN_LEN;

/// Shorter buffers are left to the allocator.
const POOLED_LEN_MIN: usize = 512 * 1024;
/// Capacities are multiples of this, so that a buffer serves files of nearly the same length.
const CAPACITY_STEP: usize = 64 * 1024;

/// A bounded pool of unused buffers. Clones share the pool. It keeps nothing until [`Buffers::set_limit`] is called.
#[derive(Clone, Default)]
pub struct Buffers(Arc<Mutex<Pool>>);

#[derive(Default)]
struct Pool {
    /// Empty buffers, the most recently used one last.
    unused: VecDeque<Vec<u8>>,
    /// The most bytes that `unused` may hold.
    limit: usize,
    /// Whether a buffer was taken since the last call of `release_if_idle`.
    is_busy: bool,
}

impl Buffers {
    /// Keeps at most this many bytes of unused buffers.
    pub fn set_limit(&self, len: usize) {
        self.0.lock().limit = len;
    }

    /// An empty buffer with a capacity of at least `len` bytes.
    #[must_use]
    pub fn take(&self, len: usize) -> Vec<u8> {
        if len < POOLED_LEN_MIN {
            return Vec::with_capacity(len);
        }
        let capacity = len.next_multiple_of(CAPACITY_STEP);
        let mut pool = self.0.lock();
        pool.is_busy = true;
        let position = pool.unused.iter().rposition(|buffer| buffer.capacity() == capacity);
        let reused = position.and_then(|position| pool.unused.remove(position));
        drop(pool);
        reused.unwrap_or_else(|| Vec::with_capacity(capacity))
    }

    /// A buffer with capacity for `len` more bytes. It begins with padding, so that the bytes from `offset` on can be written
    /// to a disk without a copy.
    #[must_use]
    pub fn take_aligned(&self, len: usize, offset: usize) -> Vec<u8> {
        if len < POOLED_LEN_MIN {
            return Vec::with_capacity(len);
        }
        let mut buffer = self.take(len + ALIGN_LEN);
        buffer.resize(buffer.as_ptr().addr().wrapping_add(offset).wrapping_neg() % ALIGN_LEN, 0);
        buffer
    }

    /// Shares a filled buffer. It returns to the pool when the last slice of it is dropped.
    #[must_use]
    pub fn freeze(&self, buffer: Vec<u8>) -> Bytes {
        if buffer.capacity() < POOLED_LEN_MIN || !buffer.capacity().is_multiple_of(CAPACITY_STEP) {
            return buffer.into();
        }
        Bytes::from_owner(Shared { buffer, buffers: self.clone() })
    }

    /// Frees all unused buffers, unless one was taken since the last call.
    pub(super) fn release_if_idle(&self) {
        let mut pool = self.0.lock();
        if !std::mem::take(&mut pool.is_busy) {
            pool.unused.clear();
        }
    }

    fn recycle(&self, mut buffer: Vec<u8>) {
        buffer.clear();
        let mut pool = self.0.lock();
        pool.unused.push_back(buffer);
        while pool.unused_len() > pool.limit {
            pool.unused.pop_front();
        }
    }
}

impl Pool {
    fn unused_len(&self) -> usize {
        self.unused.iter().map(Vec::capacity).sum()
    }
}

struct Shared {
    buffer: Vec<u8>,
    buffers: Buffers,
}

impl AsRef<[u8]> for Shared {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.buffers.recycle(std::mem::take(&mut self.buffer));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEN: usize = POOLED_LEN_MIN;

    fn unused_len(buffers: &Buffers) -> usize {
        buffers.0.lock().unused_len()
    }

    #[test]
    fn a_buffer_is_reused_empty_once_its_last_slice_is_dropped() {
        let buffers = Buffers::default();
        buffers.set_limit(4 * LEN);
        let mut buffer = buffers.take(LEN + 1);
        buffer.extend_from_slice(b"entangle");
        let slice = buffers.freeze(buffer).slice(2..);
        assert_eq!((&slice[..], unused_len(&buffers)), (&b"tangle"[..], 0));
        drop(slice);
        assert_eq!(unused_len(&buffers), LEN + CAPACITY_STEP);
        assert!(buffers.take(LEN + 2).is_empty());
        assert_eq!(unused_len(&buffers), 0);
    }

    #[test]
    fn padding_aligns_the_bytes_at_an_offset() {
        for offset in [0, 1, 91, ALIGN_LEN + 5] {
            let buffer = Buffers::default().take_aligned(LEN, offset);
            assert!((buffer.as_ptr().addr() + buffer.len() + offset).is_multiple_of(ALIGN_LEN));
            assert!(buffer.capacity() >= buffer.len() + LEN);
        }
    }

    #[test]
    fn the_pool_keeps_to_its_limit_and_is_released_when_idle() {
        let buffers = Buffers::default();
        buffers.set_limit(2 * LEN);
        drop([LEN; 5].map(|len| buffers.freeze(buffers.take(len))));
        buffers.release_if_idle();
        assert_eq!(unused_len(&buffers), 2 * LEN);
        buffers.release_if_idle();
        assert_eq!(unused_len(&buffers), 0);
    }
}
