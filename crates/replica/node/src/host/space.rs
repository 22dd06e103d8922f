//! Free disk space. It is measured periodically and checked on every write, so that writes are rejected before a full
//! disk stalls the journal.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use types::limits::RESERVE_LEN;

use crate::error::WriteError;

/// The free bytes below which a member also stops storing the writes of other members. The rest is for its next start.
pub(crate) fn floor(reserve: u64) -> u64 {
    reserve.min(RESERVE_LEN) / 2
}

/// The free space of the data folder's file system.
pub(crate) struct Space {
    folder: PathBuf,
    reserve: u64,
    free: AtomicU64,
    total: AtomicU64,
}

impl Space {
    pub(crate) fn new(folder: PathBuf, reserve: u64) -> Self {
        let space = Self { folder, reserve, free: AtomicU64::new(u64::MAX), total: AtomicU64::new(0) };
        space.measure();
        space
    }

    /// Asks the file system. An error leaves the last figure: the writes themselves will tell.
    pub(crate) fn measure(&self) {
        if let Ok(free) = store::disk::usable_len(&self.folder) {
            self.free.store(free, Ordering::Relaxed);
        }
        if let Ok(stat) = rustix::fs::statvfs(&self.folder) {
            self.total.store(stat.f_blocks.saturating_mul(stat.f_frsize), Ordering::Relaxed);
        }
    }

    /// The size of the file system, if it has reported one.
    pub(crate) fn total(&self) -> Option<u64> {
        Some(self.total.load(Ordering::Relaxed)).filter(|len| *len > 0)
    }

    /// Free bytes at the last measurement; 0 if the inodes are running out.
    pub(crate) fn free(&self) -> u64 {
        self.free.load(Ordering::Relaxed)
    }

    /// The reserve in bytes.
    pub(crate) fn reserve(&self) -> u64 {
        self.reserve
    }

    /// Refuses when less than the reserve is free.
    pub(crate) fn check(&self) -> Result<(), WriteError> {
        let free = self.free();
        if free < self.reserve {
            return Err(WriteError::DiskFull { free, reserve: self.reserve });
        }
        Ok(())
    }
}
