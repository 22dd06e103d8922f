//! Scans the log's files for changes.

use core::ops::{ControlFlow, Range};
use std::sync::Arc;

use ledger::side::names;
use ledger::{Entry, Position};
use store::log::{LogError, LogFiles};
use types::Timestamp;
use types::fact::FactOutcome;
use types::limits::{WATCH_PIECE_LEN_MAX, WATCH_PIECE_MAX};

use super::change::Change;

/// Entries that are read at a time, once one of them is of interest: the rest of its tile, because the next may be lost.
const ENTRIES_AT_A_TIME: u64 = 256;

/// Which changes somebody wants to hear of.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Filter {
    /// Empty for all buckets.
    pub(crate) bucket: String,
    /// What the keys begin with.
    pub(crate) prefix: String,
}

impl Filter {
    pub(crate) fn takes(&self, bucket: &str, key: &str) -> bool {
        (self.bucket.is_empty() || bucket == self.bucket) && key.starts_with(&self.prefix)
    }
}

/// Changes in the order of the log, and how far it was looked through for them.
#[derive(Debug)]
pub(crate) struct Found {
    pub(crate) changes: Vec<Arc<Change>>,
    pub(crate) end: Position,
}

/// Why the log could not be scanned.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LookError {
    #[error(transparent)]
    Log(#[from] LogError),
    #[error("entry {index} of the ledger: {reason}")]
    Entry { index: u64, reason: String },
    #[error("entry {0} of the ledger is missing")]
    Missing(u64),
}

/// Looks through a range; ends early when it has found as much as a piece may hold.
pub(crate) fn look_through(log: &LogFiles, range: Range<u64>, filter: Option<&Filter>) -> Result<Found, LookError> {
    let mut entries = Entries { log, range: range.clone(), first: 0, bytes: Vec::new() };
    let (mut changes, mut len, mut end, mut failed) = (Vec::new(), 0, range.end, None);
    let visited = crate::replica::log::Files(log).visit_sides(range, &mut |index, side| {
        match entries.change(index, side, filter) {
            Ok(None) => return ControlFlow::Continue(()),
            Ok(Some(change)) => {
                len += change.memory_len();
                changes.push(Arc::new(change));
            }
            Err(error) => failed = Some(error),
        }
        if failed.is_none() && changes.len() < WATCH_PIECE_MAX && len < WATCH_PIECE_LEN_MAX {
            return ControlFlow::Continue(());
        }
        end = index + 1;
        ControlFlow::Break(())
    });
    visited?;
    match failed {
        Some(error) => Err(error),
        None => Ok(Found { changes, end: position(log, end)? }),
    }
}

/// The position in front of an entry.
pub(crate) fn position(log: &LogFiles, index: u64) -> Result<Position, LookError> {
    let Some(last) = index.checked_sub(1) else { return Ok(Position::default()) };
    // Inside a gap, the time of the next entry stands in.
    let (_, bytes) = crate::replica::log::Files(log).next_entry(last)?;
    let entry = Entry::from_bytes(&bytes).map_err(|error| LookError::Entry { index, reason: error.to_string() })?;
    Ok(Position { index, timestamp: entry.order.timestamp })
}

/// Whether the log has this position: it may have another history, if it was restored from an old backup.
pub(crate) fn has(log: &LogFiles, claimed: Position) -> Result<bool, LookError> {
    let start = Position { index: 0, timestamp: Timestamp::ZERO };
    let Some(last) = claimed.index.checked_sub(1) else { return Ok(claimed == start) };
    Ok(matches!(log.entries(last..claimed.index), Err(LogError::Lost(_))) || position(log, claimed.index)? == claimed)
}

/// Entries of a range, of which some are read ahead.
struct Entries<'a> {
    log: &'a LogFiles,
    range: Range<u64>,
    first: u64,
    bytes: Vec<u8>,
}

impl Entries<'_> {
    fn change(&mut self, index: u64, side: &[u8], filter: Option<&Filter>) -> Result<Option<Change>, LookError> {
        let broken = |error: &dyn core::fmt::Display| LookError::Entry { index, reason: error.to_string() };
        let Some((bucket, key)) = names(side).map_err(|error| broken(&error))? else { return Ok(None) };
        // What is of no bucket is no object.
        if bucket.is_empty() || filter.is_some_and(|filter| !filter.takes(bucket, key)) {
            return Ok(None);
        }
        let entry = self.at(index)?;
        if entry.outcome != FactOutcome::Applied {
            return Ok(None);
        }
        Change::of(index, &entry, side).map_err(|error| broken(&error))
    }

    fn at(&mut self, index: u64) -> Result<Entry, LookError> {
        let find = |entries: &Self| {
            let place = usize::try_from(index.checked_sub(entries.first)?).ok()?;
            entries.bytes.as_chunks::<{ Entry::LEN }>().0.get(place).copied()
        };
        let bytes = match find(self) {
            Some(bytes) => bytes,
            None => {
                let end = self.range.end.min((index + 1).next_multiple_of(ENTRIES_AT_A_TIME));
                self.bytes = self.log.entries(index..end)?;
                self.first = index;
                find(self).ok_or(LookError::Missing(index))?
            }
        };
        Entry::from_bytes(&bytes).map_err(|error| LookError::Entry { index, reason: error.to_string() })
    }
}
