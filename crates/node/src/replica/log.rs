//! Reads entries, hashes and side records from the log's files.

use ledger::entry::Entry;
use ledger::side::{SideRecord, opens};
use ledger::tree::{Hash, HashReadError, HashReader};
use store::log::LogFiles;
use types::OrderKey;

use crate::error::ProofError;

/// The hashes of the log's files, for proofs.
pub struct Files<'a>(pub &'a LogFiles);

impl HashReader for Files<'_> {
    fn read_hashes(&self, level: u8, first: u64, out: &mut [Hash]) -> Result<(), HashReadError> {
        let end = first + out.len() as u64;
        let hashes = self.0.hashes(level, first..end).map_err(|error| HashReadError(error.to_string()))?;
        for (hash, bytes) in out.iter_mut().zip(hashes.chunks_exact(size_of::<Hash>())) {
            hash.copy_from_slice(bytes);
        }
        Ok(())
    }
}

impl Files<'_> {
    /// The index of the first entry at or above an order key, or `size`; and the entry, if it stands there. Entries stand in rising order key: a
    /// binary search.
    pub(crate) fn seek(&self, order: OrderKey, size: u64) -> Result<(u64, Option<[u8; Entry::LEN]>), ProofError> {
        let (mut low, mut high) = (0, size);
        while low < high {
            let middle = low + (high - low) / 2;
            let bytes = self.entry_at(middle)?;
            let entry = Entry::from_bytes(&bytes).map_err(|error| ProofError::Read(error.to_string()))?;
            match entry.order.cmp(&order) {
                core::cmp::Ordering::Equal => return Ok((middle, Some(bytes))),
                core::cmp::Ordering::Less => low = middle + 1,
                core::cmp::Ordering::Greater => high = middle,
            }
        }
        Ok((low, None))
    }

    /// The entry at an index.
    pub(crate) fn entry_at(&self, index: u64) -> Result<[u8; Entry::LEN], ProofError> {
        let entries = self.0.entries(index..index + 1).map_err(|error| ProofError::Read(error.to_string()))?;
        entries.as_slice().try_into().map_err(|_| ProofError::NotFound)
    }
}

/// Why a stored side record does not belong to its entry.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SideMismatch {
    #[error("{0}")]
    Entry(String),
    #[error("a block has a side record")]
    OnBlock,
    #[error("{0}")]
    Side(String),
}

/// Checks that a stored side record is the one that its entry commits to.
pub(crate) fn check_side(entry: &[u8; Entry::LEN], side: &[u8]) -> Result<(), SideMismatch> {
    let entry = Entry::from_bytes(entry).map_err(|error| SideMismatch::Entry(error.to_string()))?;
    if entry.is_block() {
        return if side.is_empty() { Ok(()) } else { Err(SideMismatch::OnBlock) };
    }
    let side = SideRecord::from_bytes(side).map_err(|error| SideMismatch::Side(error.to_string()))?;
    opens(&entry, &side).map(drop).map_err(|error| SideMismatch::Side(error.to_string()))
}
