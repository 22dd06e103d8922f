//! The four files that hold the rows from the floor on: entries, leaf hashes, side records and their index.

use core::ops::{ControlFlow, Range};

use bytes::Bytes;
use ledger::tree::{Hash, leaf_hash};

use super::{ENTRY_LEN, HASH_LEN, LogError, LogRow, Named, TILE, VisitSide, root_of};

pub(super) const NAMES: [&str; 4] = ["entries", "hash-0", "side", "side-index"];
/// Places that [`RowFiles::visit_sides`] looks up at a time, and bytes of records that it reads at a time, but for a longer one.
const ENDS_AT_A_TIME: u64 = 4096;
const SIDES_LEN: u64 = 1 << 20;

/// All indexes are those of the whole log. Callers check them against its length.
pub(super) struct RowFiles {
    pub(super) floor: u64,
    entries: Named,
    leaves: Named,
    pub(super) side: Named,
    side_index: Named,
}

impl RowFiles {
    pub(super) fn open(floor: u64, open: impl Fn(&str) -> Result<Named, LogError>) -> Result<Self, LogError> {
        let [entries, leaves, side, side_index] = NAMES.map(open);
        Ok(Self { floor, entries: entries?, leaves: leaves?, side: side?, side_index: side_index? })
    }

    /// Writes rows after `len` entries, whose side records end at `side_len`. Returns the new end of those.
    pub(super) fn append(&self, len: u64, side_len: u64, rows: &[LogRow]) -> Result<u64, LogError> {
        let at = self.local(len..len)?.start;
        let (mut entries, mut leaves) =
            (Vec::with_capacity(rows.len() * ENTRY_LEN), Vec::with_capacity(rows.len() * HASH_LEN));
        let mut sides = Vec::with_capacity(rows.iter().map(|row| 4 + row.side.len()).sum());
        let mut ends = Vec::with_capacity(rows.len() * 8);
        for row in rows {
            entries.extend_from_slice(&row.entry);
            leaves.extend_from_slice(&row.leaf);
            put_side(&mut sides, &row.side);
            ends.extend_from_slice(&(side_len + sides.len() as u64).to_be_bytes());
        }
        self.entries.write(&entries, at * ENTRY_LEN as u64)?;
        self.side.write(&sides, side_len)?;
        self.side_index.write(&ends, at * 8)?;
        self.leaves.write(&leaves, at * HASH_LEN as u64)?;
        Ok(side_len + sides.len() as u64)
    }

    /// The files, in the order of [`NAMES`].
    pub(super) fn all(&self) -> [&Named; 4] {
        [&self.entries, &self.leaves, &self.side, &self.side_index]
    }

    pub(super) fn sync(&self) -> Result<(), LogError> {
        [&self.entries, &self.side, &self.side_index, &self.leaves].into_iter().try_for_each(Named::sync)
    }

    /// Each file, and its length after `len` entries.
    pub(super) fn lens(&self, len: u64, side_len: u64) -> Vec<(Named, u64)> {
        let count = len.saturating_sub(self.floor);
        vec![
            (self.entries.clone(), count * ENTRY_LEN as u64),
            (self.side_index.clone(), count * 8),
            (self.side.clone(), side_len),
            (self.leaves.clone(), count * HASH_LEN as u64),
        ]
    }

    /// Checks that the side records of `len` entries end where the mark says.
    pub(super) fn check_side_len(&self, len: u64, side_len: u64) -> Result<(), LogError> {
        if self.side_end(len)? == side_len {
            return Ok(());
        }
        Err(self.side_index.damaged("it does not end where the side records do"))
    }

    /// The positions of a range of entries in the files.
    pub(super) fn local(&self, range: Range<u64>) -> Result<Range<u64>, LogError> {
        let archived =
            || LogError::Archive(format!("the files begin with entry {}, after {}", self.floor, range.start));
        Ok(range.start.checked_sub(self.floor).ok_or_else(archived)?..range.end.saturating_sub(self.floor))
    }

    pub(super) fn entries(&self, range: Range<u64>) -> Result<Vec<u8>, LogError> {
        self.entries.read_range(self.local(range)?, ENTRY_LEN)
    }

    pub(super) fn leaves(&self, range: Range<u64>) -> Result<Vec<u8>, LogError> {
        self.leaves.read_range(self.local(range)?, HASH_LEN)
    }

    pub(super) fn tile_root(&self, tile: u64) -> Result<Hash, LogError> {
        self.leaves(tile * TILE..(tile + 1) * TILE).map(|leaves| root_of(&leaves))
    }

    pub(super) fn checked_entries(&self, range: Range<u64>) -> Result<Vec<u8>, LogError> {
        self.entries_and_leaves(range).map(|(entries, _)| entries)
    }

    fn entries_and_leaves(&self, range: Range<u64>) -> Result<(Vec<u8>, Vec<u8>), LogError> {
        let (entries, leaves) = (self.entries(range.clone())?, self.leaves(range.clone())?);
        let pairs = entries.as_chunks::<ENTRY_LEN>().0.iter().zip(leaves.as_chunks::<HASH_LEN>().0);
        match range.zip(pairs).find(|(_, (entry, leaf))| leaf_hash(*entry) != **leaf) {
            Some((index, _)) => Err(self.leaves.damaged(&format!("entry {index} has a different leaf hash"))),
            None => Ok((entries, leaves)),
        }
    }

    pub(super) fn rows(&self, range: Range<u64>) -> Result<Vec<LogRow>, LogError> {
        let (entries, leaves) = self.entries_and_leaves(range.clone())?;
        self.with_sides(range, &entries, &leaves)
    }

    /// Like [`RowFiles::rows`], without comparing entries with their leaf hashes.
    pub(super) fn unchecked_rows(&self, range: Range<u64>) -> Result<Vec<LogRow>, LogError> {
        self.with_sides(range.clone(), &self.entries(range.clone())?, &self.leaves(range)?)
    }

    fn with_sides(&self, range: Range<u64>, entries: &[u8], leaves: &[u8]) -> Result<Vec<LogRow>, LogError> {
        let (entries, leaves) = (entries.as_chunks::<ENTRY_LEN>().0, leaves.as_chunks::<HASH_LEN>().0);
        let mut rows = Vec::with_capacity(entries.len());
        let _ = self.visit_sides(range, &mut |_, side| {
            let at = rows.len();
            rows.push(LogRow { entry: entries[at], leaf: leaves[at], side: Bytes::copy_from_slice(side) });
            ControlFlow::Continue(())
        })?;
        Ok(rows)
    }

    pub(super) fn side(&self, index: u64) -> Result<Bytes, LogError> {
        let (start, len) = self.side_place(index)?;
        let bytes = self.side.read(start, len)?;
        let record_len = self.record_in(index, &bytes)?.len();
        Ok(Bytes::from(bytes).slice(4..4 + record_len))
    }

    pub(super) fn visit_sides(
        &self,
        range: Range<u64>,
        visit: &mut VisitSide<'_>,
    ) -> Result<ControlFlow<()>, LogError> {
        if range.is_empty() {
            return Ok(ControlFlow::Continue(()));
        }
        let (mut index, mut start) = (range.start, self.side_end(range.start)?);
        while index < range.end {
            let ends = self.side_index.read_range(self.local(index..range.end.min(index + ENDS_AT_A_TIME))?, 8)?;
            let ends: Vec<u64> = ends.as_chunks::<8>().0.iter().map(|end| u64::from_be_bytes(*end)).collect();
            let mut ends = &ends[..];
            while !ends.is_empty() {
                let count = ends.iter().take_while(|end| end.saturating_sub(start) <= SIDES_LEN).count().max(1);
                let (these, rest) = ends.split_at(count);
                let lens = side_lens(start, these).ok_or_else(|| self.misplaced(index))?;
                let bytes = self.side.read(start, lens.iter().sum())?;
                let mut left = &bytes[..];
                for len in lens {
                    let (place, behind) = left.split_at(len);
                    if visit(index, self.record_in(index, place)?).is_break() {
                        return Ok(ControlFlow::Break(()));
                    }
                    (left, index) = (behind, index + 1);
                }
                (start, ends) = (start + bytes.len() as u64, rest);
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// The record in a place: its length, the record, and zeros.
    fn record_in<'a>(&self, index: u64, place: &'a [u8]) -> Result<&'a [u8], LogError> {
        let record = take_side(place).filter(|(_, padding)| padding.iter().all(|byte| *byte == 0));
        // A zeroed sector would otherwise read as records whose loss was accepted. Those never have padding.
        let record = record.filter(|(record, padding)| !record.is_empty() || padding.is_empty());
        let damaged = || self.side.damaged(&format!("the record of entry {index} does not fit its allotted space"));
        record.map(|(record, _)| record).ok_or_else(damaged)
    }

    /// Where in `side` the record of an entry stands: offset and length, its length word included.
    pub(super) fn side_place(&self, index: u64) -> Result<(u64, usize), LogError> {
        let (start, end) = (self.side_end(index)?, self.side_end(index + 1)?);
        side_len(start, end).map(|len| (start, len)).ok_or_else(|| self.misplaced(index))
    }

    fn misplaced(&self, index: u64) -> LogError {
        self.side_index.damaged(&format!("entry {index} ends at the wrong offset"))
    }

    /// Where the side records of the first `len` entries end.
    pub(super) fn side_end(&self, len: u64) -> Result<u64, LogError> {
        let Some(last) = self.local(len..len)?.start.checked_sub(1) else { return Ok(0) };
        let mut word = [0; 8];
        word.copy_from_slice(&self.side_index.read(last * 8, 8)?);
        // A damaged offset must not become a read that the operating system refuses.
        Some(u64::from_be_bytes(word)).filter(|end| *end < 1 << 56).ok_or_else(|| self.misplaced(len - 1))
    }
}

/// Appends a side record behind its length.
pub(super) fn put_side(out: &mut Vec<u8>, side: &[u8]) {
    out.extend_from_slice(&u32::try_from(side.len()).expect("side records are bounded by SIDE_LEN_MAX").to_be_bytes());
    out.extend_from_slice(side);
}

/// The inverse of [`put_side`]: the record, and what follows it.
pub(super) fn take_side(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = bytes.split_first_chunk::<4>()?;
    rest.split_at_checked(u32::from_be_bytes(*len) as usize)
}

/// The length of a place from its start to its end, if it can be one.
fn side_len(start: u64, end: u64) -> Option<usize> {
    let len = usize::try_from(end.checked_sub(start)?).ok()?;
    (4..=types::limits::SIDE_LEN_MAX + 4).contains(&len).then_some(len)
}

/// The lengths of consecutive places.
fn side_lens(mut start: u64, ends: &[u64]) -> Option<Vec<usize>> {
    ends.iter().map(|end| side_len(core::mem::replace(&mut start, *end), *end)).collect()
}
