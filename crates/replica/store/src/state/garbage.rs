//! Accounts for the space of deleted rows in one keyspace, and estimates the cost of reclaiming it.

use std::sync::atomic::{AtomicU64, Ordering};

use ::fjall::{AbstractTree as _, AnyTree, Keyspace};
use types::limits::INLINE_BODY_LEN_MAX;

/// Assumed bytes of a deleted row, apart from a separated value.
const ROW_LEN: u64 = 128;
/// A compaction is worthwhile once it frees one byte for this many that it rewrites.
const REWRITE_RATIO_MAX: u64 = 8;

/// The space that deleted rows still occupy.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Garbage {
    /// Estimated bytes.
    pub len: u64,
    /// Whether that is enough to justify a compaction on a disk with free space.
    pub is_worthwhile: bool,
}

/// Bytes deleted from a keyspace since its last full compaction.
pub(super) struct Deleted(AtomicU64);

impl Deleted {
    /// Starts with an upper bound for what earlier runs left, because the count is not stored.
    pub(super) fn of(keyspace: &Keyspace) -> Self {
        let memtable = keyspace.tree.active_memtable();
        let rows = keyspace.tree.tombstone_count() + memtable.iter().filter(|row| row.is_tombstone()).count() as u64;
        let row_len = if keyspace.is_kv_separated() { INLINE_BODY_LEN_MAX as u64 } else { ROW_LEN };
        let bound = rows.saturating_mul(row_len).saturating_add(keyspace.fragmented_blob_bytes());
        Self(AtomicU64::new(bound.min(keyspace.disk_space() + memtable.size())))
    }

    /// Counts a row that is about to be deleted.
    pub(super) fn count(&self, keyspace: &Keyspace, key: &[u8]) {
        let value_len = keyspace.is_kv_separated().then(|| keyspace.size_of(key).ok().flatten()).flatten();
        self.0.fetch_add(ROW_LEN + u64::from(value_len.unwrap_or(0)), Ordering::Relaxed);
    }

    pub(super) fn reclaimed(&self, len: u64) {
        let _ = self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| Some(left.saturating_sub(len)));
    }

    pub(super) fn garbage(&self, keyspace: &Keyspace) -> Garbage {
        let len = self.0.load(Ordering::Relaxed);
        Garbage { len, is_worthwhile: len >= (1 << 20).max(tables_len(keyspace) / REWRITE_RATIO_MAX) }
    }
}

/// Estimated bytes that one full compaction writes before it frees any.
pub(super) fn compaction_len(keyspace: &Keyspace) -> u64 {
    let (tables, stale) = (tables_len(keyspace), keyspace.fragmented_blob_bytes());
    let rows = (keyspace.approximate_len() as u64).saturating_sub(keyspace.tree.tombstone_count());
    let live_rows = rows.saturating_sub(keyspace.tree.tombstone_count());
    let live_tables = u128::from(tables) * u128::from(live_rows) / u128::from(rows.max(1));
    // One pass rewrites a quarter of the value files that are at least a quarter stale.
    let live_values = keyspace.disk_space().saturating_sub(tables + stale).min(stale.saturating_mul(3));
    u64::try_from(live_tables).unwrap_or(tables) + live_values / 3
}

/// Bytes of the sorted tables, which a full compaction rewrites, without the separated values.
fn tables_len(keyspace: &Keyspace) -> u64 {
    match &keyspace.tree {
        AnyTree::Standard(tree) => tree.disk_space(),
        AnyTree::Blob(tree) => tree.index.disk_space(),
    }
}
