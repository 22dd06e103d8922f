//! Writes the files again: without archived entries, or without damage.
//!
//! The new row files are written beside the old ones. A valid `mark.new` commits them, and a start completes the renames.

use core::ops::Range;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ledger::tree::Hash;

use super::mark::{self, Mark, MarkFile};
use super::rows::{NAMES, RowFiles};
use super::{LogError, LogFiles, LogRow, Named, TILE, WriterState, failed, sync_names};
use crate::disk::Disk;

/// Returns the rows of a range, which lies in one tile.
pub type ReadRows<'a> = dyn FnMut(Range<u64>) -> Result<Vec<LogRow>, LogError> + 'a;
/// Returns the roots of some archived tiles, at least one, from the tile with this index on.
pub type TileRoots<'a> = dyn FnMut(u64) -> Result<Vec<Hash>, LogError> + 'a;

impl LogFiles {
    /// Replaces the row files by ones that begin at `floor`, and makes all entries durable. `read` returns the rows up to
    /// `until`, in order; appending waits only while the later ones are copied. A failure leaves the old files.
    pub fn rewrite(
        &self,
        Range { start: floor, end: until }: Range<u64>,
        read: &mut ReadRows<'_>,
    ) -> Result<(), LogError> {
        let _maintenance = self.maintenance.lock();
        if !floor.is_multiple_of(TILE) || floor < self.floor() || floor > until || until > self.len() {
            return Err(LogError::NotReady);
        }
        let prepared = self.new_files(floor).and_then(|new| {
            let side_len = copy(&new, floor..until, 0, read)?;
            new.sync()?;
            let (mut writer, old, len) = (self.writer()?, self.row_files(), self.len());
            // Durable entries that are out of sight are evidence, and would be lost.
            if len < writer.mark.current.len.max(until) {
                return Err(LogError::NotReady);
            }
            let side_len = copy(&new, until..len, side_len, &mut |range| self.watch(old.rows(range)))?;
            let mark = self.prepare(&mut writer, &new, len, side_len)?;
            Ok((writer, mark))
        });
        match prepared {
            Ok((mut writer, mark)) => self.switch(&mut writer, mark),
            Err(error) => remove_new(self.disk.as_ref()).and(Err(error)),
        }
    }

    /// Makes an empty log begin at `floor`, after archived entries of which it keeps only the hashes above level 0.
    pub fn begin_at(&self, floor: u64, roots: &mut TileRoots<'_>) -> Result<(), LogError> {
        if !self.is_empty() || self.durable_len() > 0 {
            return Err(LogError::NotReady);
        }
        self.skip_to(floor, roots)
    }

    /// Like [`LogFiles::begin_at`], for a log that ends before `floor`. Its full tiles must be those of the archive.
    pub fn skip_to(&self, floor: u64, roots: &mut TileRoots<'_>) -> Result<(), LogError> {
        let _maintenance = self.maintenance.lock();
        if !floor.is_multiple_of(TILE) || self.len().max(self.durable_len()) > floor {
            return Err(LogError::NotReady);
        }
        if let Some(tile) = self.first_other_root(self.len() / TILE, roots)? {
            return Err(LogError::Conflict(tile * TILE));
        }
        self.write_archived_roots(floor / TILE, roots)?;
        let mut writer = self.writer()?;
        let mark = self.prepare(&mut writer, &self.new_files(floor)?, floor, 0)?;
        self.switch(&mut writer, mark)
    }

    /// The first of so many tiles whose stored root is not that of the archive.
    pub fn first_other_root(&self, tiles: u64, roots: &mut TileRoots<'_>) -> Result<Option<u64>, LogError> {
        let mut next = 0;
        while next < tiles {
            let archived = roots(next)?;
            let end = tiles.min(next + archived.len().max(1) as u64);
            for (at, stored) in self.hashes(1, next..end)?.as_chunks().0.iter().enumerate() {
                if archived.get(at) != Some(stored) {
                    return Ok(Some(next + at as u64));
                }
            }
            next = end;
        }
        Ok(None)
    }

    /// Writes all hashes above level 0 again, in place: from the roots of the archived tiles, and from the leaf hashes.
    pub fn rewrite_levels(&self, roots: &mut TileRoots<'_>) -> Result<(), LogError> {
        let _maintenance = self.maintenance.lock();
        let (files, mut tile) = (self.row_files(), self.floor() / TILE);
        self.write_archived_roots(tile, roots)?;
        loop {
            let mut writer = self.writer()?;
            if tile >= self.len() / TILE {
                return self.sync_levels(&mut writer).inspect_err(|_| writer.poisoned = true);
            }
            self.write_tile_roots(&mut writer, tile, vec![files.tile_root(tile)?], &[])?;
            tile += 1;
        }
    }

    fn write_archived_roots(&self, tiles: u64, roots: &mut TileRoots<'_>) -> Result<(), LogError> {
        let mut next = 0;
        while next < tiles {
            let mut some = roots(next)?;
            some.truncate(usize::try_from(tiles - next).unwrap_or(usize::MAX));
            let count = some.len() as u64;
            if count == 0 {
                return Err(LogError::Archive(format!("it lacks tile {next}")));
            }
            self.write_tile_roots(&mut *self.writer()?, next, some, &[])?;
            next += count;
        }
        Ok(())
    }

    fn new_files(&self, floor: u64) -> Result<RowFiles, LogError> {
        RowFiles::open(floor, |name| Named::create(self.disk.as_ref(), &new_name(name)))
    }

    /// Makes everything durable that the returned mark relies on.
    fn prepare(&self, writer: &mut WriterState, new: &RowFiles, len: u64, side_len: u64) -> Result<Mark, LogError> {
        new.sync()?;
        writer.has_new_names = true;
        self.sync_levels(writer).inspect_err(|_| writer.poisoned = true)?;
        Ok(Mark { generation: writer.mark.current.generation + 1, len, side_len, floor: new.floor })
    }

    fn switch(&self, writer: &mut WriterState, mark: Mark) -> Result<(), LogError> {
        let disk = self.disk.as_ref();
        let switched = (|| {
            commit(disk, mark)?;
            Ok((RowFiles::open(mark.floor, |name| Named::create_or_open(disk, name))?, MarkFile::open(disk, false)?))
        })();
        let (files, file) = switched.inspect_err(|_: &LogError| writer.poisoned = true)?;
        (writer.mark, writer.side_len) = (file, mark.side_len);
        *self.rows.write() = Arc::new(files);
        self.len.store(mark.len, Ordering::Release);
        self.durable_len.store(mark.len, Ordering::Release);
        Ok(())
    }
}

/// Puts the new files, which must be durable, in the place of the old ones.
pub(super) fn commit(disk: &dyn Disk, mark: Mark) -> Result<(), LogError> {
    MarkFile::create(Named::create(disk, &new_name(mark::NAME))?, mark)?;
    sync_names(disk)?;
    rename_new(disk)
}

/// Completes a rewrite that a crash interrupted after its commit, or removes what it left before that.
pub(super) fn recover(disk: &dyn Disk) -> Result<(), LogError> {
    let (names, mark) = (disk.list().map_err(|source| failed(&disk.locate(""), source))?, new_name(mark::NAME));
    if names.contains(&mark) && MarkFile::is_valid(&Named::create_or_open(disk, &mark)?)? {
        // What was found may stand only in the cache of the operating system.
        Named::create_or_open(disk, &mark)?.sync()?;
        sync_names(disk).and_then(|()| rename_new(disk))
    } else if names.iter().any(|name| name.ends_with(".new")) {
        remove_new(disk)
    } else {
        Ok(())
    }
}

fn copy(new: &RowFiles, range: Range<u64>, mut side_len: u64, read: &mut ReadRows<'_>) -> Result<u64, LogError> {
    let mut next = range.start;
    while next < range.end {
        let end = range.end.min((next / TILE + 1) * TILE);
        let rows = read(next..end)?;
        if rows.len() as u64 != end - next {
            return Err(LogError::Range { end, len: next + rows.len() as u64 });
        }
        (side_len, next) = (new.append(next, side_len, &rows)?, end);
    }
    Ok(side_len)
}

/// The mark is renamed last, and only once the other names are durable.
fn rename_new(disk: &dyn Disk) -> Result<(), LogError> {
    for names in [&NAMES[..], &[mark::NAME]] {
        for name in names {
            unless_missing(disk, name, disk.rename(&new_name(name), name))?;
        }
        sync_names(disk)?;
    }
    Ok(())
}

pub(super) fn remove_new(disk: &dyn Disk) -> Result<(), LogError> {
    for name in [mark::NAME].into_iter().chain(NAMES) {
        unless_missing(disk, name, disk.remove(&new_name(name)))?;
    }
    sync_names(disk)
}

pub(super) fn unless_missing(disk: &dyn Disk, name: &str, result: std::io::Result<()>) -> Result<(), LogError> {
    match result {
        Err(source) if source.kind() != ErrorKind::NotFound => Err(failed(&disk.locate(name), source)),
        _ => Ok(()),
    }
}

pub(super) fn new_name(name: &str) -> String {
    format!("{name}.new")
}
