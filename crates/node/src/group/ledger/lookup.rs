//! Finds entries of the ledger by index and by time.

use std::ops::Range;

use ledger::Entry;
use store::log::LogFiles;

use crate::error::ProofError;

/// The first index of a range whose entry is not older than `ms`. Entries are in the order of their timestamps.
pub(crate) fn first_at(log: &LogFiles, mut range: Range<u64>, ms: u64) -> Result<u64, ProofError> {
    while !range.is_empty() {
        let middle = range.start.midpoint(range.end);
        if entry_at(log, middle)?.order.timestamp.unix_ms() < ms {
            range.start = middle + 1;
        } else {
            range.end = middle;
        }
    }
    Ok(range.start)
}

pub(crate) fn entry_at(log: &LogFiles, index: u64) -> Result<Entry, ProofError> {
    let bytes = log.entries(index..index + 1).map_err(unreadable)?;
    Entry::from_bytes(bytes.as_slice().try_into().map_err(unreadable)?).map_err(unreadable)
}

pub(crate) fn unreadable(error: impl std::fmt::Display) -> ProofError {
    ProofError::Read(error.to_string())
}
