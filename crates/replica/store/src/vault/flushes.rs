//! Lets the shards of one body that are written to a volume at the same time share the flush of their directory.
//!
//! Each writer holds the read lock of a batch until its file has its final name. The first one to finish waits for the write
//! lock, which also keeps later writers out of the batch, and then flushes for all.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, RwLock};
use types::object::PlacementId;

use super::VaultError;
use super::name::Name;

/// A batch spans at most this many consecutive chunks, so that the first chunks of a long body do not wait for all the others.
const BATCH_CHUNKS: u32 = 4;

/// The result of the flush, once it has run.
type Batch = RwLock<Option<Result<(), VaultError>>>;

/// The newest batch of each run of chunks that is being written to one volume. The files of a body share a directory.
#[derive(Default)]
pub(super) struct SharedFlushes(Mutex<BTreeMap<(PlacementId, u32), Weak<Batch>>>);

impl SharedFlushes {
    /// Runs `write`, and returns the result of a flush that began after it. That may be another caller's `flush`. Blocks.
    pub(super) fn run(
        &self,
        name: Name,
        write: impl FnOnce() -> Result<(), VaultError>,
        flush: impl FnOnce() -> Result<(), VaultError>,
    ) -> Result<(), VaultError> {
        let Name::Shard(shard) = name else { return write().and_then(|()| flush()) };
        let key = (shard.placement, shard.index / BATCH_CHUNKS);
        let mut batches = self.0.lock();
        batches.retain(|_, batch| batch.strong_count() > 0);
        let (newest, fresh) = (batches.get(&key).and_then(Weak::upgrade), Arc::new(Batch::new(None)));
        let joined = newest.as_deref().and_then(|batch| Some((batch, batch.try_read()?)));
        let (batch, writing) = joined.filter(|(_, flushed)| flushed.is_none()).unwrap_or_else(|| {
            batches.insert(key, Arc::downgrade(&fresh));
            (&*fresh, fresh.read())
        });
        drop(batches);
        write()?;
        drop(writing);
        let mut flushed = batch.write();
        flushed.get_or_insert_with(flush).clone()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::sync::Barrier;

    use types::Timestamp;

    use super::*;
    use crate::external::{PieceName, Shape};

    fn shard(body: u8, index: u32) -> Name {
        let shape = Shape { data: 2, parity: 2, shard: 0 };
        Name::Shard(PieceName { placement: PlacementId([body; 16]), placed_at: Timestamp(1), index, shape })
    }

    /// Writes the files at the same time. Every flush fails. Returns how many files had been written when each flush began.
    fn flush_together(flushes: &SharedFlushes, names: &[Name]) -> Vec<usize> {
        let (barrier, written, seen) = (Barrier::new(names.len()), Mutex::new(0_usize), Mutex::new(Vec::new()));
        let write = || -> Result<(), VaultError> {
            barrier.wait();
            *written.lock() += 1;
            Ok(())
        };
        let flush = || -> Result<(), VaultError> {
            let count = *written.lock();
            seen.lock().push(count);
            Err(VaultError::Len(7))
        };
        std::thread::scope(|scope| {
            for name in names {
                scope.spawn(move || assert!(matches!(flushes.run(*name, write, flush), Err(VaultError::Len(7)))));
            }
        });
        seen.into_inner()
    }

    #[test]
    fn concurrent_shards_of_a_body_share_one_flush_and_its_failure() {
        let flushes = SharedFlushes::default();
        assert_eq!(flush_together(&flushes, &[shard(1, 0), shard(1, 1), shard(1, 2)]), [3]);
        assert_eq!(flush_together(&flushes, &[shard(1, 3)]), [1], "an earlier flush does not cover a later write");
        assert_eq!(flush_together(&flushes, &[shard(1, 0), shard(2, 0), shard(1, BATCH_CHUNKS)]).len(), 3);
    }

    #[test]
    fn a_write_that_begins_during_a_flush_has_its_own() {
        let (flushes, mut is_flushed) = (SharedFlushes::default(), false);
        let later_flush = || {
            is_flushed = true;
            Ok(())
        };
        flushes.run(shard(1, 0), || Ok(()), || flushes.run(shard(1, 1), || Ok(()), later_flush)).unwrap();
        assert!(is_flushed);
    }
}
