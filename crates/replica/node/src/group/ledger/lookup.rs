//! Finds entries of the ledger by index and by time.

use std::ops::Range;

use ledger::Entry;
use store::log::LogFiles;

use crate::error::ProofError;
use crate::replica::log::Files;

/// The first index of a range whose entry is not older than `ms`. Entries are in the order of their timestamps.
pub(crate) fn first_at(log: &LogFiles, range: Range<u64>, ms: u64) -> Result<u64, ProofError> {
    Files(log).partition_point(range, |entry| entry.order.timestamp.unix_ms() < ms)
}

pub(crate) fn entry_at(log: &LogFiles, index: u64) -> Result<Entry, ProofError> {
    let bytes = log.entries(index..index + 1).map_err(unreadable)?;
    Entry::from_bytes(bytes.as_slice().try_into().map_err(unreadable)?).map_err(unreadable)
}

pub(crate) fn unreadable(error: impl std::fmt::Display) -> ProofError {
    ProofError::Read(error.to_string())
}
