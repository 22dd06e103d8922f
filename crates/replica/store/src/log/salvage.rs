//! Writes files that a start accepts from what remains of damaged ones, for a node that has no peer to fetch them from.
//!
//! Entries and hashes stand in for each other, and the mark and the index of side records follow from the other files.
//! A row without a good copy stays damaged, so that a scrub can take it from a backup or an operator can accept its loss.

use std::collections::BTreeMap;

use bytes::Bytes;
use ledger::tree::{Frontier, Hash, TILE_WIDTH, leaf_hash, root_of_hashes};
use types::limits::SIDE_LEN_MAX;

use super::mark::{Mark, MarkFile};
use super::rows::{RowFiles, take_side};
use super::{ENTRY_LEN, HASH_LEN, LogError, LogRow, Named, TILE, failed, level_name, rewrite, side, sync_names};
use crate::disk::Disk;

/// Stands for a side record that is damaged. The empty record would say that its loss was accepted.
pub const DAMAGED_SIDE: &[u8] = &[0xff];

/// What the state knows of the ledger.
pub struct Expected {
    /// The edge of the tree that the state was sealed with.
    pub sealed: Frontier,
    /// The roots of the archived tiles.
    pub archived: Vec<Hash>,
    /// The rows since the last checkpoint, by index.
    pub recent: BTreeMap<u64, LogRow>,
    /// Hashes from another place than the files, by level and index.
    pub spare_hashes: BTreeMap<(u8, u64), Hash>,
    /// Whether a side record is the one that an entry commits to.
    pub is_side_of: fn(&[u8; ENTRY_LEN], &[u8]) -> bool,
}

/// Replaces the files if what remains of them gives the sealed root. Returns whether it did.
pub fn salvage(disk: &dyn Disk, expected: &Expected) -> Result<bool, LogError> {
    rewrite::recover(disk)?;
    let (open, len) = (|name: &str| Named::create_or_open(disk, name), expected.sealed.size());
    let mut remains = Remains {
        files: RowFiles::open(0, open)?,
        roots: open(&level_name(1))?,
        side_end: 0,
        prefers_spares: false,
        expected,
    };
    let floor = match MarkFile::open(disk, false) {
        // Entries that the state lacks may be evidence of a rollback.
        Ok(mark) if mark.current.len > len => return Ok(false),
        Ok(mark) if mark.current.len > 0 => mark.current.floor,
        Ok(_) | Err(LogError::Damaged { .. }) => remains.find_floor()?,
        Err(error) => return Err(error),
    };
    remains.files.floor = floor;
    let new = RowFiles::open(floor, |name| Named::create(disk, &rewrite::new_name(name)))?;
    let mut copied = remains.copy_to(&new)?;
    if copied.is_none() {
        (remains.side_end, remains.prefers_spares) = (0, true);
        copied = remains.copy_to(&new)?;
    }
    let Some((mut hashes, side_len)) = copied else {
        return rewrite::remove_new(disk).map(|()| false);
    };
    let mut level = 1;
    while !hashes.is_empty() {
        let file = open(&level_name(level))?;
        file.write(hashes.as_flattened(), 0)?;
        file.sync()?;
        hashes = hashes.as_chunks::<TILE_WIDTH>().0.iter().map(|tile| root_of_hashes(*tile)).collect();
        level += 1;
    }
    new.sync()?;
    // Its offsets are those of the old files. An unfinished erasure replaces the records again.
    rewrite::unless_missing(disk, side::REDO, disk.remove(side::REDO))?;
    sync_names(disk)?;
    rewrite::commit(disk, Mark { generation: 1, len, side_len, floor }).map(|()| true)
}

struct Remains<'a> {
    files: RowFiles,
    roots: Named,
    /// Where the last side record that was found ends, without its padding.
    side_end: u64,
    /// Whether spare hashes replace stored ones, and not only absent ones.
    prefers_spares: bool,
    expected: &'a Expected,
}

impl Remains<'_> {
    /// The files begin after the archive, unless their first tile is archived and was not dropped yet.
    fn find_floor(&self) -> Result<u64, LogError> {
        let root =
            root_of_hashes(item::<{ TILE_WIDTH * HASH_LEN }>(self.files.all()[1], 0)?.as_chunks().0.iter().copied());
        let archived = &self.expected.archived;
        Ok(archived.iter().position(|known| *known == root).unwrap_or(archived.len()) as u64 * TILE)
    }

    /// Returns the roots of all tiles and the length of the side records, or `None` if the root is not the sealed one.
    fn copy_to(&mut self, new: &RowFiles) -> Result<Option<(Vec<Hash>, u64)>, LogError> {
        let Expected { sealed, archived, .. } = self.expected;
        let Some(below) = archived.get(..(new.floor / TILE) as usize) else { return Ok(None) };
        let (mut roots, mut frontier, mut side_len) = (below.to_vec(), Frontier::new(), 0);
        roots.iter().for_each(|root| frontier.append_tile(*root));
        while frontier.size() < sealed.size() {
            let first = frontier.size();
            let indexes = first..sealed.size().min(first + TILE);
            let mut rows = indexes.map(|index| self.row(index)).collect::<Result<Vec<_>, _>>()?;
            let computed: Vec<Hash> = rows.iter().map(|row| leaf_hash(&row.entry)).collect();
            let are_entries_intact = if rows.len() == TILE_WIDTH {
                let stored = archived.get(roots.len()).map_or_else(|| self.hash(1, first / TILE), |root| Ok(*root))?;
                let of_entries = root_of_hashes(computed.iter().copied());
                let leaves = || rows.iter().map(|row| row.leaf);
                let has_leaves = stored == [0; HASH_LEN] || leaves().eq(computed.iter().copied());
                let root = if has_leaves { root_of_hashes(leaves()) } else { stored };
                roots.push(root);
                frontier.append_tile(root);
                root == of_entries
            } else {
                let mut of_entries = frontier.clone();
                computed.iter().for_each(|leaf| of_entries.append(*leaf));
                rows.iter().for_each(|row| frontier.append(row.leaf));
                if of_entries == *sealed {
                    frontier.clone_from(&of_entries);
                }
                frontier == of_entries
            };
            for ((index, row), leaf) in (first..).zip(&mut rows).zip(computed) {
                if are_entries_intact {
                    row.leaf = leaf;
                }
                row.side = self.side(index, &row.entry)?;
            }
            side_len = new.append(first, side_len, &rows)?;
        }
        Ok((frontier == *sealed).then_some((roots, side_len)))
    }

    /// A hash of level 0 or 1; zeros if it is absent.
    fn hash(&self, level: u8, index: u64) -> Result<Hash, LogError> {
        let stored: Hash =
            if level == 0 { item(self.files.all()[1], index - self.files.floor)? } else { item(&self.roots, index)? };
        Ok(self
            .expected
            .spare_hashes
            .get(&(level, index))
            .filter(|_| self.prefers_spares || stored == [0; HASH_LEN])
            .map_or(stored, |spare| *spare))
    }

    /// A row without its side record. An intact row is never replaced: if it contradicts the state, it is evidence.
    fn row(&self, index: u64) -> Result<LogRow, LogError> {
        let entry: [u8; ENTRY_LEN] = item(self.files.all()[0], index - self.files.floor)?;
        let computed = leaf_hash(&entry);
        let in_file: Hash = item(self.files.all()[1], index - self.files.floor)?;
        let stored = if in_file == computed { in_file } else { self.hash(0, index)? };
        if let Some(row) = self.expected.recent.get(&index).filter(|_| computed != stored) {
            return Ok(row.clone());
        }
        // The hash of a damaged entry has nothing in common with the stored one.
        let is_similar = computed.iter().zip(&stored).filter(|(one, other)| one == other).count() >= HASH_LEN / 2;
        let is_absent = stored == [0; HASH_LEN] && entry != [0; ENTRY_LEN];
        Ok(LogRow { entry, leaf: if is_similar || is_absent { computed } else { stored }, side: Bytes::new() })
    }

    fn side(&mut self, index: u64, entry: &[u8; ENTRY_LEN]) -> Result<Bytes, LogError> {
        let Expected { recent, is_side_of, .. } = self.expected;
        let indexed = match self.files.side(index) {
            Err(LogError::Damaged { .. }) => None,
            side => Some(side?),
        };
        if let Some(side) = indexed.as_ref().filter(|side| is_side_of(entry, side)) {
            self.side_end = self.files.side_end(index)? + 4 + side.len() as u64;
            return Ok(side.clone());
        }
        if is_side_of(entry, &[]) {
            return Ok(Bytes::new());
        }
        let recent = recent.get(&index).map(|row| row.side.clone());
        // Only zeros lie between two records, so the next length word begins at most 3 bytes before the next other byte.
        let mut bytes = vec![0; 3 * SIDE_LEN_MAX];
        let len = read(&self.files.side, &mut bytes, self.side_end)?;
        bytes.truncate(len);
        let next = bytes.iter().position(|byte| *byte != 0).unwrap_or(0);
        for start in next.saturating_sub(3)..next {
            if let Some((side, _)) = take_side(&bytes[start..]).filter(|(side, _)| is_side_of(entry, side)) {
                self.side_end += (start + 4 + side.len()) as u64;
                return Ok(Bytes::copy_from_slice(side));
            }
        }
        // If the entry is damaged, its record may be intact.
        Ok(recent.or(indexed).unwrap_or(Bytes::from_static(DAMAGED_SIDE)))
    }
}

/// Bytes after the end of the file are zeros.
fn item<const LEN: usize>(named: &Named, index: u64) -> Result<[u8; LEN], LogError> {
    let mut bytes = [0; LEN];
    read(named, &mut bytes, index * LEN as u64).map(|_| bytes)
}

/// An error of the disk is no evidence of damage, and ends the salvage.
fn read(named: &Named, bytes: &mut [u8], offset: u64) -> Result<usize, LogError> {
    named.file.read_at(bytes, offset).map_err(|source| failed(&named.name, source))
}
