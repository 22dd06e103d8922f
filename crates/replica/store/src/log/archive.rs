//! Reads below the floor, and the encoding of an archived tile (`docs/internals/formats/archive.md`).

use core::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;
use ledger::tree::{Hash, TILE_WIDTH, leaf_hash, root_of_hashes};
use types::limits::SIDE_LEN_MAX;

use super::rows::{put_side, take_side};
use super::{ENTRY_LEN, LogError, LogFiles, LogRow, NameIndex, TILE};

const VERSION: u8 = 1;
const PLAIN_LEN_MAX: usize = TILE_WIDTH * (ENTRY_LEN + 4 + SIDE_LEN_MAX);

/// Where the entries below the floor are. Calls may block for as long as a read from another machine takes.
pub trait Archive: Send + Sync {
    /// The 256 rows of a tile, whose entries were compared with its root.
    fn tile(&self, tile: u64) -> Result<Arc<[LogRow]>, LogError>;

    /// Whether a stored tile has exactly the entries and side records of these rows. It need not be compared with its root.
    fn holds(&self, tile: u64, rows: &[LogRow]) -> Result<bool, LogError> {
        match self.tile(tile) {
            Err(LogError::Lost(_)) => Ok(false),
            stored => Ok(*stored? == *rows),
        }
    }

    /// The entries of the segment that holds an entry, and the first of them. Reads no segment.
    fn segment(&self, index: u64) -> Result<(Range<u64>, [u8; ENTRY_LEN]), LogError>;

    /// The entries of the segment that holds an entry, and its index of names if it has one that can be read.
    fn names(&self, index: u64) -> Result<(Range<u64>, Option<NameIndex>), LogError>;

    /// Reads the chunks that begin in a tile again, past all caches. A reader that calls this for each tile in turn has
    /// read the stored archive once.
    fn reload(&self, tile: u64) -> Result<(), LogError>;
}

impl LogFiles {
    /// Makes the entries below the floor readable.
    pub fn set_archive(&self, archive: Arc<dyn Archive>) {
        *self.archive.write() = Some(archive);
    }

    /// The archive, if one was set.
    pub fn archive(&self) -> Result<Arc<dyn Archive>, LogError> {
        self.archive.read().clone().ok_or_else(|| LogError::Archive("it is not available here".to_owned()))
    }

    pub(super) fn visit_archived(
        &self,
        range: Range<u64>,
        visit: &mut dyn FnMut(u64, &LogRow) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, LogError> {
        let mut index = range.start;
        while index < range.end {
            for row in &self.archive()?.tile(index / TILE)?[(index % TILE) as usize..] {
                if index < range.end && visit(index, row).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
                index += 1;
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    pub(super) fn each_archived(&self, range: Range<u64>, mut visit: impl FnMut(&LogRow)) -> Result<(), LogError> {
        let visited = self.visit_archived(range, &mut |_, row| {
            visit(row);
            ControlFlow::Continue(())
        });
        visited.map(drop)
    }
}

/// Compresses the rows of a full tile.
#[must_use]
pub fn encode_tile(rows: &[LogRow]) -> Vec<u8> {
    let plain = plain_bytes(rows);
    let len = u32::try_from(plain.len()).expect("side records are bounded");
    [&[VERSION][..], &len.to_be_bytes(), &lz4_flex::block::compress(&plain)].concat()
}

/// The inverse of [`encode_tile`]. `None` if the bytes are malformed, or their entries have another root.
#[must_use]
pub fn decode_tile(bytes: &[u8], root: &Hash) -> Option<Vec<LogRow>> {
    let plain = Bytes::from(decompress(bytes)?);
    let (entries, mut sides) = plain.split_at_checked(TILE_WIDTH * ENTRY_LEN)?;
    let mut rows = Vec::with_capacity(TILE_WIDTH);
    for entry in entries.as_chunks::<ENTRY_LEN>().0 {
        let (side, rest) = take_side(sides)?;
        rows.push(LogRow { entry: *entry, leaf: leaf_hash(entry), side: plain.slice_ref(side) });
        sides = rest;
    }
    (sides.is_empty() && root_of_hashes(rows.iter().map(|row| row.leaf)) == *root).then_some(rows)
}

/// Whether an encoded tile has exactly the entries and side records of these rows. Computes no hash.
#[must_use]
pub fn is_tile_of(bytes: &[u8], rows: &[LogRow]) -> bool {
    decompress(bytes).is_some_and(|plain| plain == plain_bytes(rows))
}

fn plain_bytes(rows: &[LogRow]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(rows.iter().map(|row| ENTRY_LEN + 4 + row.side.len()).sum());
    rows.iter().for_each(|row| plain.extend_from_slice(&row.entry));
    rows.iter().for_each(|row| put_side(&mut plain, &row.side));
    plain
}

fn decompress(bytes: &[u8]) -> Option<Vec<u8>> {
    let (len, compressed) = bytes.strip_prefix(&[VERSION])?.split_first_chunk()?;
    let len = Some(u32::from_be_bytes(*len) as usize).filter(|len| *len <= PLAIN_LEN_MAX)?;
    lz4_flex::block::decompress(compressed, len).ok()
}
