//! Digests of the tiles that this process has sealed, with which the archive jobs check a tile without SHA-256.
//!
//! A digest covers rows as the sealer formed them in memory, so rows that match it fit their leaf hashes, their side records and
//! the root beside the digest. That holds whatever happens to the files later, so no erasure, repair or truncation has to
//! invalidate a digest. Rows that do not match prove nothing: the caller then verifies them in full.

use core::ops::Range;
use std::collections::BTreeMap;

use ledger::tree::{Hash, StoredHash};

use super::rows::put_side;
use super::{LogFiles, LogRow, TILE};

/// The most tiles whose digests are kept: four million entries, in about 2 MiB. The oldest are dropped first.
const TILES_MAX: usize = 16 * 1024;

/// A tile that the files still hold exactly as it was sealed.
#[derive(PartialEq, Eq, Debug)]
pub struct SealedTile {
    /// The root that the sealer computed over the rows.
    pub root: Hash,
    /// The 256 rows.
    pub rows: Vec<LogRow>,
}

/// Collects the rows that one sealer forms, and gives the log the digest of each full tile.
#[derive(Default)]
pub struct TileDigester {
    /// The rows of the current tile, from its first one on. BLAKE3 is several times faster on one long input.
    bytes: Vec<u8>,
    /// The index of the row that continues `bytes`.
    next: u64,
}

/// The root and the digest of each sealed tile, by its index.
pub(super) type TileDigests = BTreeMap<u64, (Hash, blake3::Hash)>;

impl TileDigester {
    /// Adds rows from index `first` on, with the roots of the tiles that they complete. The caller must have formed both itself,
    /// because a digest of rows from a disk or a peer would hide their damage. A tile that lacks a row gets no digest.
    pub fn add(&mut self, log: &LogFiles, first: u64, rows: &[LogRow], roots: &[StoredHash]) {
        for (index, row) in (first..).zip(rows) {
            if index.is_multiple_of(TILE) {
                self.bytes.clear();
            } else if index != self.next {
                continue;
            }
            put_row(&mut self.bytes, row);
            self.next = index + 1;
            if self.next.is_multiple_of(TILE)
                && let Some(root) = roots.iter().find(|root| root.level == 1 && root.index == index / TILE)
            {
                log.keep_digest(root.index, root.hash, blake3::hash(&self.bytes));
            }
        }
    }
}

impl LogFiles {
    /// Reads a tile from the files, and compares it with the digest from its sealing. Returns `None` if the range is not one whole
    /// tile, or if the tile has no digest, has changed or cannot be read. [`LogFiles::rows`] then tells whether it is damaged.
    #[must_use]
    pub fn sealed_tile(&self, range: Range<u64>) -> Option<SealedTile> {
        let tile = range.start / TILE;
        let (root, digest) = self.digests.lock().get(&tile).copied()?;
        if range != (tile * TILE..(tile + 1) * TILE) || range.end > self.len() {
            return None;
        }
        let rows = self.row_files().unchecked_rows(range).ok()?;
        let mut bytes = Vec::with_capacity(rows.iter().map(|row| size_of::<LogRow>() + row.side.len()).sum());
        rows.iter().for_each(|row| put_row(&mut bytes, row));
        (blake3::hash(&bytes) == digest).then_some(SealedTile { root, rows })
    }

    fn keep_digest(&self, tile: u64, root: Hash, digest: blake3::Hash) {
        let floor = self.floor() / TILE;
        let mut digests = self.digests.lock();
        digests.insert(tile, (root, digest));
        while digests.len() > TILES_MAX || digests.first_key_value().is_some_and(|(oldest, _)| *oldest < floor) {
            digests.pop_first();
        }
    }
}

fn put_row(out: &mut Vec<u8>, row: &LogRow) {
    out.extend_from_slice(&row.entry);
    out.extend_from_slice(&row.leaf);
    put_side(out, &row.side);
}
