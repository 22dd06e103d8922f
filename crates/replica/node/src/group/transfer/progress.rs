//! How far a state transfer has come, and how long the rest will probably take.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::serve::TABLES;

/// About the size of a ledger entry with its side record.
const ENTRY_LEN: u64 = 256;
/// The rate of the first moments says little.
const ESTIMATE_AFTER: Duration = Duration::from_secs(2);

/// A state transfer that a node is receiving.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransferStatus {
    /// The bytes of rows and ledger entries that it has fetched.
    pub fetched_len: u64,
    /// The time since the present attempt began.
    pub elapsed: Duration,
    /// How much of the state is compared or fetched. Unknown if the sender runs release 0.5.0 or older.
    pub percent: Option<u8>,
    /// The time that is left at the rate so far.
    pub remaining: Option<Duration>,
}

impl fmt::Display for TransferStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("state transfer: ")?;
        if let Some(percent) = self.percent {
            write!(f, "{percent} % done, ")?;
        }
        write!(f, "{} MiB fetched", self.fetched_len >> 20)?;
        match self.remaining.map(|remaining| remaining.as_secs() + 1) {
            None => Ok(()),
            Some(seconds @ ..120) => write!(f, ", about {seconds} s left"),
            Some(seconds @ ..7_200) => write!(f, ", about {} min left", seconds / 60),
            Some(seconds) => write!(f, ", about {} h left", seconds / 3_600),
        }
    }
}

/// The progress of one attempt. Its parts are the tables and, last, the ledger entries.
pub(super) struct Progress {
    began: Instant,
    /// The node's count of fetched bytes at that time.
    fetched_before: u64,
    /// The rows and the bytes of each part, roughly. Empty if they are unknown.
    sizes: Vec<(u64, u64)>,
    done: [AtomicU64; TABLES.len() + 1],
}

impl Progress {
    /// `tables` has the rows and bytes that the sender has reported, and `entries` the ledger entries that are missing.
    pub(super) fn new(tables: Option<&[(u64, u64)]>, entries: u64, fetched_before: u64) -> Self {
        let ledger = [(entries, entries.saturating_mul(ENTRY_LEN))];
        let sizes = tables.filter(|tables| tables.len() == TABLES.len()).map(|tables| [tables, &ledger].concat());
        Self { began: Instant::now(), fetched_before, sizes: sizes.unwrap_or_default(), done: Default::default() }
    }

    /// Rows of a table were found to be the same, or were fetched.
    pub(super) fn add_rows(&self, table: u8, count: u64) {
        self.done[usize::from(table)].fetch_add(count, Ordering::Relaxed);
    }

    pub(super) fn add_entries(&self, count: u64) {
        self.done[TABLES.len()].fetch_add(count, Ordering::Relaxed);
    }

    /// `fetched_len` is the node's present count of fetched bytes.
    pub(super) fn status(&self, fetched_len: u64) -> TransferStatus {
        let (elapsed, permille) = (self.began.elapsed(), self.permille());
        let is_known = |permille: &u32| *permille > 0 && elapsed >= ESTIMATE_AFTER;
        TransferStatus {
            fetched_len: fetched_len.saturating_sub(self.fetched_before),
            elapsed,
            percent: permille.and_then(|permille| u8::try_from(permille / 10).ok()),
            remaining: permille.filter(is_known).map(|permille| elapsed * (1_000 - permille) / permille),
        }
    }

    /// Below 1,000, since the sizes are estimates.
    fn permille(&self) -> Option<u32> {
        let done = self.done.each_ref().map(|done| done.load(Ordering::Relaxed));
        // The sender's counts include deleted rows, so a part is complete once a later one has begun.
        let current = done.iter().rposition(|count| *count > 0).unwrap_or(0);
        let (mut done_len, mut len) = (0, 0);
        for (part, &(rows, part_len)) in self.sizes.iter().enumerate() {
            let rows_done = if part < current { rows } else { done[part].min(rows) };
            done_len += u128::from(part_len) * u128::from(rows_done) / u128::from(rows.max(1));
            len += u128::from(part_len);
        }
        u32::try_from((1_000 * done_len).checked_div(len)?.min(999)).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_table_counts_by_its_size() {
        let mut progress = Progress::new(Some(&[(100, 1_000), (10, 3_000), (0, 0)]), 0, 7);
        progress.began -= Duration::from_secs(60);
        assert_eq!((progress.status(7).percent, progress.status(7).remaining), (Some(0), None));
        progress.add_rows(0, 40);
        assert_eq!(progress.status(7).percent, Some(10));
        progress.add_rows(1, 5);
        let status = progress.status(17);
        assert_eq!((status.percent, status.fetched_len), (Some(62), 10));
        assert_eq!(status.remaining, Some(status.elapsed * 375 / 625));
        let status = TransferStatus { remaining: Some(Duration::from_secs(36)), ..status };
        assert_eq!(status.to_string(), "state transfer: 62 % done, 0 MiB fetched, about 37 s left");
        progress.add_rows(1, 500);
        assert_eq!(progress.status(7).percent, Some(99));
        assert_eq!(Progress::new(None, 5, 0).status(0).percent, None);
    }
}
