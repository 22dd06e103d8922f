//! The state on disk: rows in a fjall database, and long inline bodies in pack files beside it.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use types::state::{ReadError, StateRead, Table, Visit, VisitDigest, Write};

use super::garbage::Garbage;
use super::lsm::Lsm;
use super::options::FjallOptions;
use super::packs::{NamedBodies, PackStats, Packs, Progress, link_to_nothing};
use super::rows::{Change, RowStore as _, Rows, Space};
use super::{Snapshot, State, StateBatch, StateError};
use crate::disk::RealDisk;

/// The directory of the pack files, inside that of the state.
pub const PACKS_DIRECTORY: &str = "packs";
/// The length at which a pack is full. A compaction needs at most this much free space.
const PACK_LEN: u64 = 32 << 20;
/// The migration frees the old rows whenever it has moved this many bytes.
const MIGRATED_LEN_MAX: u64 = 64 << 20;
/// Bytes of rows that a copy writes in one batch.
const COPIED_LEN: usize = 4 << 20;

/// The state of a node on disk. Cheap to clone.
#[derive(Clone)]
pub struct FjallState(Arc<Inner>);

struct Inner {
    packs: Packs<Lsm>,
    directory: PathBuf,
    /// The bytes that the migration has moved since it last freed rows. Held while rows are freed.
    reclaiming: Mutex<u64>,
}

impl FjallState {
    /// Opens the state in a directory, or creates it.
    pub fn open(path: impl AsRef<Path>, options: FjallOptions) -> Result<Self, StateError> {
        let rows = Lsm::open(path.as_ref(), options)?;
        let directory = path.as_ref().join(PACKS_DIRECTORY);
        let disk = RealDisk::open(&directory).map_err(failed_at(&directory))?;
        let has_packs = rows.has_packs();
        let packs = Packs::open(rows, Arc::new(disk), PACK_LEN, has_packs)?;
        if packs.is_migrated() {
            packs.rows().note_migrated();
        }
        Ok(Self(Arc::new(Inner { packs, directory, reclaiming: Mutex::new(0) })))
    }

    /// Whether the state in a directory is open, in this process or another.
    #[must_use]
    pub fn is_open(path: &Path) -> bool {
        Lsm::is_open(path)
    }

    fn rows(&self) -> &Lsm {
        self.0.packs.rows()
    }

    /// A view that later batches do not change, and the `applied` of the last batch that it has.
    pub fn frozen(&self) -> Result<(Snapshot, Option<Vec<u8>>), StateError> {
        let view = self.0.packs.view();
        let applied = view.rows.applied()?;
        Ok((Arc::new(view), applied))
    }

    /// Like [`FjallState::frozen`], for a reader that takes hours. The view does not hold up the removal of packs, so it has
    /// only the digests of packed bodies for certain, and not their bytes.
    pub fn frozen_rows(&self) -> Result<(Snapshot, Option<Vec<u8>>), StateError> {
        let view = self.0.packs.view_of_rows();
        let applied = view.rows.applied()?;
        Ok((Arc::new(view), applied))
    }

    /// The rows of a table, deleted and replaced ones included, and its bytes on disk and in memory.
    #[must_use]
    pub fn size_of(&self, table: Table) -> (u64, u64) {
        let (rows, len) = self.rows().size_of(Space::Table(table));
        if table != Table::Bodies {
            return (rows, len);
        }
        let ((index_rows, index_len), packs) = (self.rows().size_of(Space::PackIndex), self.pack_stats());
        // A packed body has three rows in the index.
        (rows + index_rows / 3, len + index_len + packs.len - packs.dead_len)
    }

    /// The bytes on disk without the pack files, which a copy shares.
    pub fn rows_len(&self) -> Result<u64, StateError> {
        self.rows().disk_len()
    }

    /// Records that something read from the state was wrong.
    pub fn suspect(&self) {
        self.rows().suspect();
    }

    /// Whether a read has failed since the last call.
    #[must_use]
    pub fn take_suspicion(&self) -> bool {
        self.rows().take_suspicion()
    }

    /// Compares the files of the database with their checksums, and drops the packs from the page cache, so that the next
    /// read of each body checks the disk. `progress` gets the bytes read since its last call, and ends the check by
    /// returning false.
    pub fn check_files(&self, progress: &mut dyn FnMut(u64) -> bool) -> Result<(), StateError> {
        self.0.packs.evict();
        self.rows().check_files(progress)
    }

    /// The error with which the operating system refuses to read a row, if it does. The row may then be intact.
    #[must_use]
    pub fn read_failure(&self, table: Table, key: &[u8]) -> Option<std::io::Error> {
        match (table == Table::Bodies).then(|| self.0.packs.view().pack_error(key)).flatten() {
            Some(StateError::Io { source, .. }) => Some(source),
            _ => self.rows().read_failure(Space::Table(table), key),
        }
    }

    /// The space that deleted rows still occupy.
    #[must_use]
    pub fn garbage(&self) -> Garbage {
        self.rows().garbage()
    }

    /// Frees the space of deleted rows. Blocks, and stops early once `goes_on` returns false. Unless `is_urgent`, it skips
    /// work that gains little. Returns [`StateError::Full`], with the state intact, if the disk has no space for that work.
    pub fn reclaim(&self, is_urgent: bool, goes_on: &dyn Fn() -> bool) -> Result<(), StateError> {
        let _reclaiming = self.0.reclaiming.lock();
        self.rows().reclaim(is_urgent, goes_on)
    }

    /// Whether new long bodies go into packs.
    #[must_use]
    pub fn has_packs(&self) -> bool {
        self.rows().has_packs()
    }

    /// Whether all long bodies are in packs, so that a copy of one takes no space.
    #[must_use]
    pub fn is_migrated(&self) -> bool {
        self.0.packs.is_migrated()
    }

    /// From now on, long bodies go into packs, and releases up to 0.5.0 refuse the state.
    pub fn enable_packs(&self) -> Result<(), StateError> {
        if !self.has_packs() {
            self.rows().allow_packs()?;
            self.0.packs.enable();
        }
        Ok(())
    }

    /// The size of the pack files.
    #[must_use]
    pub fn pack_stats(&self) -> PackStats {
        self.0.packs.stats()
    }

    /// Compacts at most one pack, and removes the empty ones. If `is_urgent`, it also compacts packs that gain little.
    pub fn collect_packs(&self, is_urgent: bool) -> Result<Progress, StateError> {
        self.0.packs.collect(is_urgent)
    }

    /// Moves a few MiB of the long bodies that are still rows into packs, and frees those rows from time to time.
    pub fn migrate(&self, goes_on: &dyn Fn() -> bool) -> Result<Progress, StateError> {
        if self.is_migrated() {
            return Ok(Progress::Idle);
        }
        let mut moved_len = self.0.reclaiming.lock();
        // This comes first, so that no more is moved while the old rows cannot be freed.
        if *moved_len >= MIGRATED_LEN_MAX {
            self.rows().reclaim(false, goes_on)?;
            if self.rows().is_held_up() {
                return Ok(Progress::WaitsForReaders);
            }
            *moved_len = 0;
        }
        let (progress, len) = self.0.packs.migrate()?;
        *moved_len += len;
        if self.is_migrated() {
            self.rows().note_migrated();
        }
        Ok(progress)
    }

    /// Replaces the damaged copy of a packed body with these bytes, for all keys that have it. Returns false if no key has.
    pub fn repair_packed(&self, bytes: &[u8]) -> Result<bool, StateError> {
        self.0.packs.repair(bytes)
    }

    /// Durably destroys the bytes of all deleted bodies in the packs. No other state may share the files. Returns false if an
    /// older view outlasts `timeout`, or `goes_on` has ended the work. The next call then continues with the same bodies.
    pub fn wipe_packs(&self, timeout: Duration, goes_on: &dyn Fn() -> bool) -> Result<bool, StateError> {
        self.0.packs.wipe(timeout, goes_on)
    }

    /// Makes a state with the same rows in an empty directory of the same file system. Only the write-ahead log is copied,
    /// and batches wait for that. Later batches of either state do not affect the other.
    pub fn link_into(&self, path: &Path) -> Result<(), StateError> {
        let directory = path.join(PACKS_DIRECTORY);
        fs::create_dir_all(&directory).map_err(failed_at(&directory))?;
        self.link_packs(&directory, |rows| rows.link_into(path))
    }

    /// Gives a state that has no bodies yet the present bodies of `source`. It shares the packs, and copies only live rows.
    ///
    /// If the index of the packs is damaged, a new one is built for `bodies`. Returns how many of those the damage
    /// hides for good. The inner error means that the copy has ended early at damage. The bodies that it has are complete.
    pub fn copy_bodies_from(
        &self,
        source: &Self,
        bodies: &NamedBodies<'_>,
        goes_on: &dyn Fn() -> bool,
    ) -> Result<Result<usize, ReadError>, StateError> {
        let follow_format = || if source.has_packs() { self.enable_packs() } else { Ok(()) };
        follow_format()?;
        let view = source.link_packs(&self.0.directory, |rows| Ok(rows.view()))?;
        // The source may have got its first packs meanwhile.
        follow_format()?;
        let packed = if view.range(Space::PackIndex, b"", b"").any(|row| row.is_err()) {
            self.0.packs.rebuild(&view, bodies, goes_on)?
        } else {
            let index = self.copy_rows(&view, Space::PackIndex, goes_on, |rows| {
                let change = |(key, value)| Change { space: Space::PackIndex, key, value: Some(value) };
                self.rows().commit(rows.into_iter().map(change).collect(), None)
            })?;
            // Half of an index is of no use.
            let folder = source.0.directory.display().to_string();
            index.map_err(|error| StateError::Damaged { folder, reason: error.0 })?;
            Ok(0)
        };
        self.0.packs.reload()?;
        let rows = self.copy_rows(&view, Space::BODIES, goes_on, |rows| {
            let write = |(key, value)| Write { table: Table::Bodies, key, value: Some(value) };
            self.0.packs.apply(rows.into_iter().map(write).collect(), Vec::new())
        })?;
        Ok(rows.and(packed))
    }

    /// Whether a file of the index of the packs fails its checksum. Reads all of those files.
    #[must_use]
    pub fn has_damaged_index(&self) -> bool {
        self.rows().has_damaged_files(Space::PackIndex)
    }

    /// The same for the bodies that are not in packs.
    #[must_use]
    pub fn has_damaged_body_rows(&self) -> bool {
        self.rows().has_damaged_files(Space::BODIES)
    }

    /// Whether such a body cannot be read because its file is damaged, and not because the operating system refuses.
    #[must_use]
    pub fn is_damaged_body_row(&self, key: &[u8]) -> bool {
        self.rows().is_damaged(Space::BODIES, key)
    }

    fn copy_rows(
        &self,
        from: &dyn Rows,
        space: Space,
        goes_on: &dyn Fn() -> bool,
        write: impl Fn(Vec<(Bytes, Bytes)>) -> Result<(), StateError>,
    ) -> Result<Result<(), ReadError>, StateError> {
        let (mut rows, mut len) = (Vec::new(), 0);
        for row in from.range(space, b"", b"") {
            let (key, value) = match row {
                Ok(row) => row,
                Err(error) => return write(rows).map(|()| Err(error)),
            };
            len += key.len() + value.len();
            rows.push((key, value));
            if len >= COPIED_LEN {
                if !goes_on() {
                    let folder = self.0.directory.display().to_string();
                    return Err(StateError::Io { folder, source: ErrorKind::Interrupted.into() });
                }
                write(std::mem::take(&mut rows))?;
                len = 0;
            }
        }
        write(rows).map(Ok)
    }

    /// Durably links the packs that the rows refer to when `capture` runs. A missing pack stays missing.
    fn link_packs<T>(&self, to: &Path, capture: impl FnOnce(&Lsm) -> Result<T, StateError>) -> Result<T, StateError> {
        let link = |name: &str| {
            let (from, to) = (self.0.directory.join(name), to.join(name));
            match fs::hard_link(&from, &to) {
                Ok(()) => Ok(()),
                Err(_) if from.try_exists().is_ok_and(|exists| !exists) => Ok(()),
                // Some file systems have no hard links.
                Err(_) => fs::copy(&from, &to).and_then(|_| File::open(&to)?.sync_all()).map_err(failed_at(&to)),
            }
        };
        let captured = self.0.packs.share(capture, link)?;
        File::open(to).and_then(|directory| directory.sync_all()).map_err(failed_at(to))?;
        Ok(captured)
    }
}

fn failed_at(path: &Path) -> impl Fn(std::io::Error) -> StateError {
    |error| StateError::of_io(path.display().to_string(), error)
}

impl StateRead for FjallState {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        if matches!(table, Table::Links | Table::Linked) {
            let found = self.0.packs.view().get(table, key)?;
            // A command that shares a damaged row must not stop the member. The new key lacks its body until the scrub repairs both.
            if found.is_none() && table == Table::Links && self.rows().is_damaged(Space::BODIES, key) {
                self.suspect();
                return Ok(Some(link_to_nothing()));
            }
            return Ok(found);
        }
        match self.rows().get(Space::Table(table), key)? {
            // A packed body takes several reads, which need one view.
            None if table == Table::Bodies => self.0.packs.view().get(table, key),
            found => Ok(found),
        }
    }

    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), ReadError> {
        match table {
            Table::Bodies => self.0.packs.view().scan(table, start, end, visit),
            _ => self.rows().scan(Space::Table(table), start, end, visit),
        }
    }

    fn scan_digests(&self, start: &[u8], end: &[u8], visit: &mut VisitDigest<'_>) -> Result<(), ReadError> {
        self.0.packs.view().scan_digests(start, end, visit)
    }
}

impl State for FjallState {
    fn apply(&self, batch: StateBatch) -> Result<(), StateError> {
        self.0.packs.apply(batch.writes, batch.applied)
    }

    fn applied(&self) -> Result<Option<Vec<u8>>, StateError> {
        self.rows().applied()
    }

    fn snapshot(&self) -> Snapshot {
        Arc::new(self.0.packs.view())
    }

    fn sync(&self) -> Result<(), StateError> {
        self.rows().sync()
    }

    fn disk_len(&self) -> Result<u64, StateError> {
        Ok(self.rows_len()? + self.pack_stats().len)
    }
}
