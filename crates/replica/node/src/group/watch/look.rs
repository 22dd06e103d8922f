//! Scans the log's files for changes.

use core::ops::Range;
use std::sync::Arc;

use ledger::side::names;
use ledger::{Entry, Position};
use store::log::{LogError, LogFiles, LogRow};
use types::Timestamp;
use types::fact::{FactKind, FactOutcome};
use types::limits::{WATCH_PIECE_LEN_MAX, WATCH_PIECE_MAX};

use super::change::Change;
use crate::replica::log::{Files, tiles};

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
    /// How many of those entries are lost, or are changes of objects whose details are lost.
    pub(crate) lost: u64,
}

/// Why the log could not be scanned.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LookError {
    #[error(transparent)]
    Log(#[from] LogError),
    #[error("entry {index} of the ledger: {reason}")]
    Entry { index: u64, reason: String },
}

/// Looks through a range; ends early when it has found as much as a piece may hold, or before the first lost change.
pub(crate) fn look_through(log: &LogFiles, range: Range<u64>, filter: Option<&Filter>) -> Result<Found, LookError> {
    let (mut changes, mut len, mut lost) = (Vec::new(), 0, 0);
    for tile in tiles(range.clone()) {
        let rows = match Files(log).rows(tile.clone()) {
            Err(LogError::Lost(_)) => {
                lost += tile.end - tile.start;
                continue;
            }
            rows => rows?,
        };
        for (index, row) in tile.zip(&rows) {
            if is_lost_change(row) {
                if lost == 0 && index > range.start {
                    return Ok(Found { changes, end: position(log, index)?, lost });
                }
                lost += 1;
            }
            let Some(change) = change_of(index, row, filter)? else { continue };
            len += change.memory_len();
            changes.push(Arc::new(change));
            if changes.len() >= WATCH_PIECE_MAX || len >= WATCH_PIECE_LEN_MAX {
                return Ok(Found { changes, end: position(log, index + 1)?, lost });
            }
        }
    }
    Ok(Found { changes, end: position(log, range.end)?, lost })
}

/// The position in front of an entry.
pub(crate) fn position(log: &LogFiles, index: u64) -> Result<Position, LookError> {
    let Some(last) = index.checked_sub(1) else { return Ok(Position::default()) };
    // Inside a gap, the time of the next entry stands in.
    let (_, bytes) = Files(log).next_entry(last)?;
    let entry = Entry::from_bytes(&bytes).map_err(|error| LookError::Entry { index, reason: error.to_string() })?;
    Ok(Position { index, timestamp: entry.order.timestamp })
}

/// Whether the log has this position: it may have another history, if it was restored from an old backup.
pub(crate) fn has(log: &LogFiles, claimed: Position) -> Result<bool, LookError> {
    let start = Position { index: 0, timestamp: Timestamp::ZERO };
    let Some(last) = claimed.index.checked_sub(1) else { return Ok(claimed == start) };
    Ok(matches!(log.entries(last..claimed.index), Err(LogError::Lost(_))) || position(log, claimed.index)? == claimed)
}

fn is_lost_change(row: &LogRow) -> bool {
    use FactKind::{Complete, Copy, Delete, ObjectChange, Put};
    row.side.is_empty()
        && Entry::from_bytes(&row.entry).is_ok_and(|entry| {
            entry.outcome == FactOutcome::Applied && matches!(entry.kind, Put | Copy | Complete | Delete | ObjectChange)
        })
}

fn change_of(index: u64, row: &LogRow, filter: Option<&Filter>) -> Result<Option<Change>, LookError> {
    let broken = |error: &dyn core::fmt::Display| LookError::Entry { index, reason: error.to_string() };
    let Some((bucket, key)) = names(&row.side).map_err(|error| broken(&error))? else { return Ok(None) };
    // An entry without a bucket is not about an object.
    if bucket.is_empty() || filter.is_some_and(|filter| !filter.takes(bucket, key)) {
        return Ok(None);
    }
    let entry = Entry::from_bytes(&row.entry).map_err(|error| broken(&error))?;
    if entry.outcome != FactOutcome::Applied {
        return Ok(None);
    }
    Change::of(index, &entry, &row.side).map_err(|error| broken(&error))
}
