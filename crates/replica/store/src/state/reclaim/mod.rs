//! Frees the space of deleted rows, one file at a time.
//!
//! fjall drops a deleted row only when further writes have pushed its tombstone down to it. Here [`survey`] finds the table
//! files that hold such rows, [`rewrite`] copies the live entries of one, and [`swap`] puts the copy in its place. So the work
//! follows the deletions, and needs the free space of one file.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use fjall::{Database, Keyspace};
use lsm_tree::{Table, TableId, UserKey};
use parking_lot::Mutex;

use self::rewrite::Rewritten;
use self::runs::Runs;
use self::survey::{Dead, Survey};
use self::swap::{Swap, Unsaved};
use self::values::StaleFile;
use super::garbage::{Deleted, Garbage};

mod rewrite;
mod runs;
mod survey;
mod swap;
mod values;

/// The directory, inside that of the state, that exists during a swap.
const SCRATCH: &str = "draft";
/// Less than this is not worth a rewrite of any file.
const GAIN_MIN: u64 = 16 * 1024;
/// A table with this many dead entries is rewritten whatever their size, because scans step over them.
const DEAD_ROWS_MAX: u64 = 8192;
/// Live bytes of value files that are moved in one step.
const MOVED_LEN_MAX: u64 = 32 << 20;
/// The work pauses while snapshots keep this many bytes of replaced files on the disk.
const HELD_LEN_MAX: u64 = 64 << 20;
/// Tables of releases up to 0.5.0 from this size on are rewritten to partition their filters and indexes.
const OUTDATED_LEN_MIN: u64 = 1 << 20;
/// A pass ends after compactions have replaced this many tables while it copied them.
const OVERTAKEN_MAX: usize = 8;
/// How often a swap is tried while fjall flushes or compacts the keyspace, and the pause in between.
const SWAP_ATTEMPTS_MAX: usize = 3000;
const SWAP_PAUSE: Duration = Duration::from_millis(20);

/// What the work needs of the database.
pub(super) trait Host {
    fn database(&self) -> &Database;

    fn directory(&self) -> &Path;

    fn goes_on(&self) -> bool;

    /// Fails unless the disk has space for this many bytes.
    fn admit(&self, len: u64) -> fjall::Result<()>;

    /// Writes all rows to table files.
    fn flush(&self) -> fjall::Result<()>;

    /// Removes the replaced files that no snapshot reads.
    fn release(&self) -> fjall::Result<()>;

    /// Writes the present value of a row again.
    fn write_again(&self, keyspace: &Keyspace, key: UserKey) -> fjall::Result<()>;
}

/// Frees the deleted rows of one keyspace.
pub(super) struct Reclaimer {
    keyspace: Keyspace,
    deleted: Deleted,
    has_outdated: AtomicBool,
    /// Bytes of replaced files that snapshots kept on the disk when the last pass ended.
    held_len: AtomicU64,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    survey: Survey,
    unsaved: Option<Unsaved>,
    /// Replaced files that may still be on the disk, and their lengths.
    replaced: BTreeMap<PathBuf, u64>,
}

impl Progress {
    fn held_len(&mut self) -> u64 {
        self.replaced.retain(|path, _| path.exists());
        self.replaced.values().sum()
    }
}

impl Reclaimer {
    pub(super) fn new(keyspace: &Keyspace) -> Self {
        let has_outdated = Runs::of(&keyspace.tree).tables().any(is_outdated).into();
        Self {
            keyspace: keyspace.clone(),
            deleted: Deleted::of(keyspace),
            has_outdated,
            held_len: 0.into(),
            progress: Mutex::default(),
        }
    }

    /// Counts a row that is about to be deleted.
    pub(super) fn count(&self, key: &[u8]) {
        self.deleted.count(&self.keyspace, key);
    }

    pub(super) fn garbage(&self) -> Garbage {
        let (deleted, held_len) = (self.deleted.garbage(), self.held_len.load(Ordering::Relaxed));
        Garbage { len: deleted.len + held_len, is_worthwhile: self.is_due(false) || held_len > 0 }
    }

    pub(super) fn is_held_up(&self) -> bool {
        self.held_len.load(Ordering::Relaxed) >= HELD_LEN_MAX
    }

    /// Rewrites the files in which enough is dead. Work that has to stop early stays due.
    pub(super) fn reclaim(&self, host: &dyn Host, is_urgent: bool) -> fjall::Result<()> {
        let mut progress = self.progress.lock();
        let outcome =
            self.run(Pass { keyspace: &self.keyspace, host, progress: &mut progress, is_urgent, overtaken: 0 });
        self.held_len.store(progress.held_len(), Ordering::Relaxed);
        outcome
    }

    fn is_due(&self, is_urgent: bool) -> bool {
        let deleted = self.deleted.garbage();
        deleted.is_worthwhile || (is_urgent && deleted.len > 0) || self.has_outdated.load(Ordering::Relaxed)
    }

    fn run(&self, mut pass: Pass<'_>) -> fjall::Result<()> {
        pass.finish_step()?;
        if !self.is_due(pass.is_urgent) || !pass.may_continue()? {
            return Ok(());
        }
        let new_len = self.deleted.new_len();
        pass.host.flush()?;
        if let Some(left_in_tables) = pass.free_tables()?
            && let Some(left_in_values) = pass.free_values()?
        {
            self.deleted.examined(new_len, left_in_tables + left_in_values);
            self.has_outdated.store(false, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// Whether a table is worth rewriting. Rewriting costs at most 8 times the gain, or 128 times on a full disk.
fn is_table_due(table: &Table, dead: Dead, is_urgent: bool) -> bool {
    let ratio = if is_urgent { 128 } else { 8 };
    dead.rows >= DEAD_ROWS_MAX || dead.len >= GAIN_MIN.max(table.metadata.file_size / ratio)
}

/// The same for a value file. Its live values are written twice, because they pass through the write-ahead log.
fn is_value_file_due(file: &StaleFile, is_urgent: bool) -> bool {
    file.stale_len >= GAIN_MIN.max(file.len / if is_urgent { 16 } else { 4 })
}

fn is_outdated(table: &Table) -> bool {
    table.regions.index.is_none() && table.metadata.file_size >= OUTDATED_LEN_MIN
}

/// One call of [`Reclaimer::reclaim`]. Its steps return `None` if the work has to stop early.
struct Pass<'a> {
    keyspace: &'a Keyspace,
    host: &'a dyn Host,
    progress: &'a mut Progress,
    is_urgent: bool,
    overtaken: usize,
}

impl Pass<'_> {
    /// Returns the bytes that only an urgent pass would free.
    fn free_tables(&mut self) -> fjall::Result<Option<u64>> {
        // Tables that a rewrite did not shrink.
        let mut settled = HashSet::new();
        loop {
            let runs = Runs::of(&self.keyspace.tree);
            let Some(dead) = self.progress.survey.update(&runs, &|| self.host.goes_on())? else { return Ok(None) };
            let dead = |table: &Table| dead.get(&table.id()).copied().unwrap_or_default();
            let candidates = || runs.tables().filter(|table| !settled.contains(&table.id()));
            // The oldest run comes first, because a tombstone can go only after the rows that it hides.
            let due = candidates().find(|table| is_table_due(table, dead(table), self.is_urgent));
            let Some(id) = due.or_else(|| candidates().find(|table| is_outdated(table))).map(Table::id) else {
                let left = candidates().filter(|table| is_table_due(table, dead(table), true));
                return Ok(Some(left.map(|table| dead(table).len).sum()));
            };
            drop(runs);
            let Some(unchanged) = self.rewrite(id)? else { return Ok(None) };
            settled.extend(unchanged);
        }
    }

    /// Moves the live values out of the files in which enough is stale. Returns the bytes that only an urgent pass would free.
    fn free_values(&mut self) -> fjall::Result<Option<u64>> {
        let mut moved = BTreeSet::new();
        loop {
            self.finish_step()?;
            let mut stale = values::stale_files(&self.keyspace.tree)?;
            stale.retain(|file| !moved.contains(&file.id) && is_value_file_due(file, true));
            let (mut files, mut live_len) = (BTreeSet::new(), 0);
            for file in stale.iter().filter(|file| is_value_file_due(file, self.is_urgent)) {
                let len = file.len.saturating_sub(file.stale_len);
                if files.is_empty() || live_len + len <= MOVED_LEN_MAX {
                    files.insert(file.id);
                    live_len += len;
                }
            }
            if files.is_empty() {
                return Ok(Some(stale.iter().map(|file| file.stale_len).sum()));
            }
            if !self.may_continue()? || self.move_values(&files, live_len)?.is_none() {
                return Ok(None);
            }
            moved.extend(files);
        }
    }

    fn move_values(&mut self, files: &BTreeSet<u64>, live_len: u64) -> fjall::Result<Option<()>> {
        let keyspace = self.keyspace;
        let tables = || -> lsm_tree::Result<Vec<Table>> {
            let (runs, mut found) = (Runs::of(&keyspace.tree), Vec::new());
            for table in runs.tables() {
                found.extend(values::points_into(table, files)?.then(|| table.clone()));
            }
            Ok(found)
        };
        self.host.admit(2 * live_len)?;
        for table in tables()? {
            values::keys_into(&table, files)?.into_iter().try_for_each(|key| self.host.write_again(keyspace, key))?;
        }
        self.host.flush()?;
        let ids: Vec<TableId> = tables()?.iter().map(Table::id).collect();
        for id in ids {
            if self.rewrite(id)?.is_none() {
                return Ok(None);
            }
        }
        Ok(Some(()))
    }

    /// Replaces a table by its live entries, unless a compaction replaces it first. Returns the new tables if they have all
    /// entries of the old one.
    fn rewrite(&mut self, id: TableId) -> fjall::Result<Option<Vec<TableId>>> {
        if !self.may_continue()? {
            return Ok(None);
        }
        let (tree, host) = (&self.keyspace.tree, self.host);
        let runs = Runs::of(tree);
        let Some(old) = runs.tables().find(|table| table.id() == id).cloned() else { return Ok(Some(Vec::new())) };
        host.admit(old.metadata.file_size)?;
        let Some(mut new) = Rewritten::of(tree, &runs, &old, &|| host.goes_on())? else { return Ok(None) };
        drop(runs);
        let scratch = host.directory().join(SCRATCH);
        for _ in (0..SWAP_ATTEMPTS_MAX).take_while(|_| host.goes_on()) {
            match swap::swap(host.database(), tree, &scratch, &old, &mut new)? {
                Swap::Busy => std::thread::sleep(SWAP_PAUSE),
                Swap::Obsolete => {
                    self.overtaken += 1;
                    return Ok(Some(Vec::new()));
                }
                Swap::Done(unsaved) => {
                    self.progress.unsaved = Some(unsaved);
                    self.progress.survey.rewritten(id);
                    self.progress.replaced.insert(old.path.to_path_buf(), old.metadata.file_size);
                    drop(old);
                    self.finish_step()?;
                    return Ok(Some(new.tables.iter().filter(|_| new.dead_rows == 0).map(Table::id).collect()));
                }
            }
        }
        Ok(None)
    }

    /// Makes the last swap durable, and removes the replaced files that no snapshot reads.
    fn finish_step(&mut self) -> fjall::Result<()> {
        if let Some(unsaved) = &self.progress.unsaved {
            unsaved.save(&self.keyspace.tree)?;
            self.progress.unsaved = None;
        }
        self.progress.replaced.extend(values::drop_dead_files(&self.keyspace.tree)?);
        if self.progress.held_len() > 0 { self.host.release() } else { Ok(()) }
    }

    fn may_continue(&mut self) -> fjall::Result<bool> {
        if self.progress.held_len() >= HELD_LEN_MAX {
            // Most snapshots serve one request.
            std::thread::sleep(5 * SWAP_PAUSE);
            self.host.release()?;
        }
        Ok(self.progress.held_len() < HELD_LEN_MAX && self.overtaken < OVERTAKEN_MAX && self.host.goes_on())
    }
}
