//! Accounts for the space of deleted rows in one keyspace.

use std::sync::atomic::{AtomicU64, Ordering};

use ::fjall::{AbstractTree as _, Keyspace};
use types::limits::INLINE_BODY_LEN_MAX;

/// Assumed bytes of a deleted row, apart from a separated value.
const ROW_LEN: u64 = 128;
/// Deleted bytes from which it is worthwhile to look for the files that hold them.
const WORTHWHILE_LEN: u64 = 1 << 20;

/// The space that deleted rows still occupy.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Garbage {
    /// Estimated bytes.
    pub len: u64,
    /// Whether there is work for a disk with free space too.
    pub is_worthwhile: bool,
}

/// The deleted bytes of a keyspace.
pub(super) struct Deleted {
    /// Bytes that were deleted since the files were last examined.
    new_len: AtomicU64,
    /// Bytes that were then left in place, and that a full disk would justify freeing.
    left_len: AtomicU64,
}

impl Deleted {
    /// Starts with an upper bound for what earlier runs left, because the count is not stored.
    pub(super) fn of(keyspace: &Keyspace) -> Self {
        let memtable = keyspace.tree.active_memtable();
        let rows = keyspace.tree.tombstone_count() + memtable.iter().filter(|row| row.is_tombstone()).count() as u64;
        let row_len = if keyspace.is_kv_separated() { INLINE_BODY_LEN_MAX as u64 } else { ROW_LEN };
        let bound = rows.saturating_mul(row_len).saturating_add(keyspace.fragmented_blob_bytes());
        Self { new_len: bound.min(keyspace.disk_space() + memtable.size()).into(), left_len: 0.into() }
    }

    /// Counts a row that is about to be deleted.
    pub(super) fn count(&self, keyspace: &Keyspace, key: &[u8]) {
        let value_len = keyspace.is_kv_separated().then(|| keyspace.size_of(key).ok().flatten()).flatten();
        self.new_len.fetch_add(ROW_LEN + u64::from(value_len.unwrap_or(0)), Ordering::Relaxed);
    }

    pub(super) fn new_len(&self) -> u64 {
        self.new_len.load(Ordering::Relaxed)
    }

    /// Records that `new_len` bytes were examined, and that `left_len` bytes are left in all.
    pub(super) fn examined(&self, new_len: u64, left_len: u64) {
        self.left_len.store(left_len, Ordering::Relaxed);
        let _ = self.new_len.try_update(Ordering::Relaxed, Ordering::Relaxed, |len| Some(len.saturating_sub(new_len)));
    }

    pub(super) fn garbage(&self) -> Garbage {
        let new_len = self.new_len();
        Garbage { len: new_len + self.left_len.load(Ordering::Relaxed), is_worthwhile: new_len >= WORTHWHILE_LEN }
    }
}
