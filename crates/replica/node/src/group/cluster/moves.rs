//! What this member knows of moves beside the replicated state, and the recent load of its group.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The load is the mean over this time.
const LOAD_WINDOW: Duration = Duration::from_secs(10);
/// The time that a backup gets to take the snapshots of all groups.
const HANDOVER_DELAY: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(crate) struct MoveNotes {
    /// By bucket, why the move that this member drives makes no progress.
    troubles: Mutex<BTreeMap<String, String>>,
    /// Sizes of the ledger, oldest first.
    sizes: Mutex<VecDeque<(Instant, u64)>>,
    /// When a backup last asked this group to take over no bucket.
    delayed: Mutex<Option<Instant>>,
}

impl MoveNotes {
    pub(crate) fn trouble(&self, bucket: &str) -> Option<String> {
        self.troubles.lock().get(bucket).cloned()
    }

    pub(crate) fn set_trouble(&self, bucket: &str, trouble: Option<String>) {
        let mut troubles = self.troubles.lock();
        match trouble {
            Some(trouble) => troubles.insert(bucket.to_owned(), trouble),
            None => troubles.remove(bucket),
        };
    }

    pub(crate) fn delay_handovers(&self) {
        *self.delayed.lock() = Some(Instant::now());
    }

    pub(crate) fn delays_handovers(&self) -> bool {
        self.delayed.lock().is_some_and(|at| at.elapsed() < HANDOVER_DELAY)
    }

    pub(crate) fn note_ledger_size(&self, size: u64) {
        let mut sizes = self.sizes.lock();
        if sizes.back().is_none_or(|(at, _)| at.elapsed() >= LOAD_WINDOW / 20) {
            sizes.retain(|(at, _)| at.elapsed() <= LOAD_WINDOW);
            sizes.push_back((Instant::now(), size));
        }
    }

    /// Ledger entries a second; `None` until there are two samples.
    pub(crate) fn load(&self) -> Option<f64> {
        let sizes = self.sizes.lock();
        let ((began, first), (ended, last)) = sizes.front().zip(sizes.back()).filter(|_| sizes.len() > 1)?;
        Some(last.saturating_sub(*first) as f64 / ended.duration_since(*began).as_secs_f64())
    }
}
