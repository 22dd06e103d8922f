//! Reads entries, hashes and side records from the log's files.

use core::ops::Range;

use catalog::query;
use ledger::entry::Entry;
use ledger::side::{SideRecord, names, opens};
use ledger::tree::{Hash, HashReadError, HashReader, consistency_proof, root_at, verify_consistency};
use store::log::{LogError, LogFiles, LogRow, VisitSide};
use types::OrderKey;
use types::archive::TILE_ENTRIES;
use types::state::{ReadError, StateRead};

use super::seal::Head;
use crate::error::ProofError;

/// The hashes of the log's files, for proofs.
pub struct Files<'a>(pub &'a LogFiles);

impl HashReader for Files<'_> {
    fn read_hashes(&self, level: u8, first: u64, out: &mut [Hash]) -> Result<(), HashReadError> {
        let end = first + out.len() as u64;
        let hashes = self.0.hashes(level, first..end).map_err(|error| HashReadError(error.to_string()))?;
        for (hash, bytes) in out.iter_mut().zip(hashes.as_chunks::<{ size_of::<Hash>() }>().0) {
            hash.copy_from_slice(bytes);
        }
        Ok(())
    }
}

impl Files<'_> {
    /// The index of the first entry at or above an order key, or `size`; and the entry, if it stands there. Entries stand in rising order key: a
    /// binary search.
    pub fn seek(&self, order: OrderKey, size: u64) -> Result<(u64, Option<[u8; Entry::LEN]>), ProofError> {
        let index = self.partition_point(0..size, |entry| entry.order < order)?;
        if index >= size {
            return Ok((index, None));
        }
        let (next, bytes) = self.next_entry(index)?;
        match Entry::from_bytes(&bytes) {
            Ok(entry) if entry.order == order && next < size => Ok((next, Some(bytes))),
            _ if next > index => Err(ProofError::Lost),
            _ => Ok((index, None)),
        }
    }

    /// The entry at an index or, if that is in a gap, the first entry after the gap. The record of the loss is such an entry.
    pub fn next_entry(&self, mut index: u64) -> Result<(u64, [u8; Entry::LEN]), LogError> {
        loop {
            match self.0.entries(index..index + 1) {
                Err(LogError::Lost(gap)) => index = gap.end,
                read => return Ok((index, read?.try_into().expect("one entry was read"))),
            }
        }
    }

    /// The first index of a range whose entry does not satisfy `is_before`, which must hold for a prefix of the log. Reads
    /// only the segment of the archive in which that index lies. An entry in a gap counts like the first entry after the gap.
    pub fn partition_point(
        &self,
        mut range: Range<u64>,
        is_before: impl Fn(&Entry) -> bool,
    ) -> Result<u64, ProofError> {
        let floor = self.0.floor();
        let holds = |bytes: &[u8; Entry::LEN]| {
            Entry::from_bytes(bytes).map(|entry| is_before(&entry)).map_err(|error| ProofError::Read(error.to_string()))
        };
        let segment = |index| self.0.archive().and_then(|archive| archive.segment(index));
        while !range.is_empty() {
            let (middle, is_inside) = (range.start.midpoint(range.end), |index: u64| range.contains(&index));
            let (probe, entry) = if middle >= floor {
                (middle, self.entry_at(middle)?)
            } else if is_inside(floor) {
                (floor, self.entry_at(floor)?)
            } else {
                let boundary = segment(middle).and_then(|(entries, first)| match entries {
                    Range { start, .. } if is_inside(start) => Ok(Some((start, first))),
                    Range { end, .. } if is_inside(end) => Ok(Some((end, segment(end)?.1))),
                    _ => Ok(None),
                });
                match boundary {
                    Ok(Some(boundary)) => boundary,
                    Ok(None) | Err(LogError::Lost(_)) => (middle, self.next_entry(middle)?.1),
                    Err(error) => return Err(error.into()),
                }
            };
            range = if holds(&entry)? { probe + 1..range.end } else { range.start..probe };
        }
        Ok(range.start)
    }

    /// The rows of a range, each side record compared with its entry.
    pub fn rows(&self, range: Range<u64>) -> Result<Vec<LogRow>, LogError> {
        let rows = self.0.rows(range.clone())?;
        range
            .zip(&rows)
            .try_for_each(|(index, row)| check_row(index, &row.entry, &row.side))
            .inspect_err(|_| self.0.suspect())?;
        Ok(rows)
    }

    /// Like [`LogFiles::visit_sides`], but a damaged record is an error. A search by name would otherwise pass over it.
    /// Gaps are skipped.
    pub fn visit_sides(&self, range: Range<u64>, visit: &mut VisitSide<'_>) -> Result<(), LogError> {
        for piece in tiles(range) {
            let rows = match self.rows(piece.clone()) {
                Err(LogError::Lost(_)) => continue,
                rows => rows?,
            };
            if piece.zip(rows).any(|(index, row)| visit(index, &row.side).is_break()) {
                break;
            }
        }
        Ok(())
    }

    /// The root over the first `size` entries, checked against a later head that does not come from the files.
    pub fn checked_root(&self, size: u64, head: &Head) -> Result<Hash, ProofError> {
        let unreadable = |error: &dyn core::fmt::Display| ProofError::Read(error.to_string());
        let root = root_at(self, size).map_err(|error| unreadable(&error))?;
        if size == 0 || size > head.size {
            return Ok(root);
        }
        let proof = consistency_proof(self, size, head.size).map_err(|error| unreadable(&error))?;
        verify_consistency(size, head.size, &proof, &root, &head.root).map(|()| root).map_err(|_| {
            self.damaged(&format!("the hashes of the first {size} entries do not lead to the signed root"))
        })
    }

    /// The error for damage that a reader has found. The files are then checked and repaired.
    pub fn damaged(&self, what: &str) -> ProofError {
        self.0.suspect();
        ProofError::damaged(what)
    }

    /// The entry at an index.
    pub fn entry_at(&self, index: u64) -> Result<[u8; Entry::LEN], ProofError> {
        let entries = self.0.entries(index..index + 1)?;
        entries.as_slice().try_into().map_err(|_| ProofError::NotFound)
    }
}

/// Why a stored side record does not belong to its entry.
/// Why a side record does not fit its entry.
#[derive(Debug, thiserror::Error)]
pub enum SideMismatch {
    /// The entry cannot be decoded.
    #[error("{0}")]
    Entry(String),
    /// The entry is a block, which has no side record.
    #[error("a block has a side record")]
    OnBlock,
    /// The side record is damaged, or belongs to another entry.
    #[error("{0}")]
    Side(String),
}

/// Checks that a stored side record is the one that its entry commits to.
pub fn check_side(entry: &[u8; Entry::LEN], side: &[u8]) -> Result<(), SideMismatch> {
    let entry = Entry::from_bytes(entry).map_err(|error| SideMismatch::Entry(error.to_string()))?;
    if entry.is_block() {
        return if side.is_empty() { Ok(()) } else { Err(SideMismatch::OnBlock) };
    }
    let side = SideRecord::from_bytes(side).map_err(|error| SideMismatch::Side(error.to_string()))?;
    opens(&entry, &side).map(drop).map_err(|error| SideMismatch::Side(error.to_string()))
}

/// Like [`check_side`], but accepts the empty record that stands for one which was lost to damage.
pub fn check_row(index: u64, entry: &[u8; Entry::LEN], side: &[u8]) -> Result<(), LogError> {
    let damaged = |error| LogError::Damaged { file: format!("ledger entry {index}"), reason: format!("{error}") };
    if side.is_empty() { Ok(()) } else { check_side(entry, side).map_err(damaged) }
}

/// Cuts a range of entries at the ends of tiles.
pub fn tiles(range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let piece = move |tile: u64| range.start.max(tile * TILE_ENTRIES)..range.end.min((tile + 1) * TILE_ENTRIES);
    (range.start / TILE_ENTRIES..range.end.div_ceil(TILE_ENTRIES)).map(piece).filter(|piece| !piece.is_empty())
}

/// The side record of a row without its readable part; `None` if it has none.
pub fn without_readable(row: &LogRow) -> Option<bytes::Bytes> {
    let record = SideRecord::from_bytes(&row.side).ok().filter(|record| record.readable().is_some())?;
    Some(record.without_readable().to_bytes().into())
}

/// Whether an erasure may apply to this entry: its object must have no version left from before the erasure. This guards
/// against a faulty or malicious member that names the entries of other objects.
pub fn may_be_forgotten(state: &dyn StateRead, row: &LogRow, erasure: OrderKey) -> Result<bool, ReadError> {
    let malformed = |error: &dyn core::fmt::Display| ReadError(error.to_string());
    if Entry::from_bytes(&row.entry).map_err(|error| malformed(&error))?.order
        > (OrderKey { item: u32::MAX, ..erasure })
    {
        return Ok(false);
    }
    let Some((bucket, key)) = names(&row.side).map_err(|error| malformed(&error))? else { return Ok(true) };
    query::has_version_before(state, bucket, key, erasure).map(|has| !has)
}

/// Applies erasures to consecutive rows, which begin at the index `first`.
pub fn forget(
    state: &dyn StateRead,
    erased: &query::Forgotten,
    first: u64,
    rows: &mut [LogRow],
) -> Result<(), ReadError> {
    for (index, erasure) in erased.entries.range(first..first + rows.len() as u64) {
        let row = &mut rows[(index - first) as usize];
        if let Some(side) = without_readable(row)
            && may_be_forgotten(state, row, *erasure)?
        {
            row.side = side;
        }
    }
    Ok(())
}
