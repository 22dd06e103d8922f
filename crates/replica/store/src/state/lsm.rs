//! The rows of the state, in a fjall database.

use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ::fjall::{self as fjall, AbstractTree as _, Database, Keyspace, PersistMode, UserKey};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use placement::space::{Account, Class};
use types::arena::Arena;
use types::state::{ReadError, Table};

use super::gaps::Gaps;
use super::garbage::Garbage;
use super::moments::{Bounds, Moment, Moments, Pairs};
use super::options::{FjallOptions, META, PACK_INDEX, SEPARATE_LEN};
use super::reclaim::{Host, Reclaimer};
use super::rows::{Change, Range, RowStore, Rows, Space};
use super::{StateError, checksums, link, wal};

const FORMAT: &[u8] = b"1";
/// The format of a state that may have pack files.
const FORMAT_WITH_PACKS: &[u8] = b"2";
const FORMAT_KEY: &[u8] = b"format";
/// Written by batches that would not write to `meta` otherwise.
const TOUCHED_KEY: &[u8] = b"touched";
const APPLIED_KEY: &[u8] = b"applied";
const CATALOG: Space = Space::Table(Table::Catalog);
/// The tables whose deleted rows [`Lsm::reclaim`] removes. The others are small and rewritten all the time.
const RECLAIMED: [Space; 3] = [Space::BODIES, CATALOG, Space::PackIndex];
/// What a row takes in a write buffer beside its bytes, about.
const ROW_OVERHEAD: usize = 64;
/// Table and value files that are kept open.
const OPEN_FILES_MAX: usize = 900;
/// With less free space than this, an unexplained write failure is attributed to the full disk.
const FULL_LEN: u64 = 1024 * 1024;

/// The database. Cheap to clone.
#[derive(Clone)]
pub(super) struct Lsm {
    database: Database,
    tables: [Keyspace; 5],
    meta: Keyspace,
    folder: Arc<str>,
    shared: Arc<Shared>,
}

struct Shared {
    /// Held while a batch is committed and published.
    writing: Mutex<()>,
    /// Of `tables`, followed by `meta`.
    moments: Moments,
    /// For each of [`RECLAIMED`].
    reclaimers: [Reclaimer; 3],
    /// Those of the catalog.
    gaps: Gaps,
    /// For the rows of each table. A memtable keeps the buffers that it is given but counts only their lengths, and a row
    /// may be a slice of a far larger buffer. So rows are copied, into chunks that are freed with their memtable.
    arenas: Mutex<[Arena; 5]>,
    /// For the keys that `gaps` keeps. In the arena of their table they would keep whole chunks of rows in memory.
    filled_keys: Mutex<Arena>,
    /// A read has failed, or returned wrong bytes.
    is_suspect: AtomicBool,
    /// The format is [`FORMAT_WITH_PACKS`].
    has_packs: AtomicBool,
}

impl Lsm {
    /// Opens the state in a folder, or makes it.
    pub(super) fn open(path: &Path, options: FjallOptions) -> Result<Self, StateError> {
        let folder: Arc<str> = path.display().to_string().into();
        wal::repair(path).map_err(|error| StateError::of_io(folder.to_string(), error))?;
        // Damaged files make fjall's parsers panic in places; here that is one more way to be damaged.
        let opened = catch_unwind(AssertUnwindSafe(|| Self::open_database(path, &folder, options)));
        let state = opened.unwrap_or_else(|_| {
            Err(StateError::Damaged { folder: folder.to_string(), reason: "its files cannot be parsed".to_owned() })
        })?;
        state.check_format()?;
        state.check_complete()?;
        Ok(state)
    }

    fn open_database(path: &Path, folder: &Arc<str>, options: FjallOptions) -> Result<Self, StateError> {
        let fail = |error| failed(folder, error);
        // The stored options work too, and opening the database reports any damage. The next start tries again.
        let _ = options.update_stored(path);
        let database = Database::builder(path)
            .cache_size(options.cache_len)
            .max_journaling_size(options.journal_len_max)
            .worker_threads(options.workers)
            .max_cached_files(Some(OPEN_FILES_MAX.min(files::Descriptors::of_process().state * 3 / 4)))
            .manual_journal_persist(true)
            .open()
            .map_err(fail)?;
        let open = |name: &str| database.keyspace(name, || options.of_keyspace(name)).map_err(fail);
        let (catalog, bodies) = (open(Table::Catalog.name())?, open(Table::Bodies.name())?);
        let (retry, ledger, meta) = (open(Table::Retry.name())?, open(Table::Ledger.name())?, open(META)?);
        let tables = [catalog, bodies, retry, ledger, open(PACK_INDEX)?];
        let reclaimers = RECLAIMED.map(|space| Reclaimer::new(&tables[index(space)]));
        let keyspaces = tables.iter().chain([&meta]).cloned().collect();
        let moments = Moments::new(&database, keyspaces, path, options.write_buffer_len / 4);
        let shared = Arc::new(Shared {
            writing: Mutex::new(()),
            moments,
            reclaimers,
            gaps: Gaps::default(),
            arenas: Mutex::default(),
            filled_keys: Mutex::default(),
            is_suspect: AtomicBool::new(false),
            has_packs: AtomicBool::new(false),
        });
        Ok(Self { database, tables, meta, folder: Arc::clone(folder), shared })
    }

    /// Every batch writes to `meta`, so a batch that another keyspace or the record of the last sync knows of and `meta`
    /// does not was lost after it had been synced.
    fn check_complete(&self) -> Result<(), StateError> {
        let known = self.tables.iter().filter_map(|table| table.tree.get_highest_seqno()).max();
        if known.max(wal::read_synced(Path::new(&*self.folder))) > self.meta.tree.get_highest_seqno() {
            let reason = "its write-ahead log lacks batches that were synced".to_owned();
            return Err(StateError::Damaged { folder: self.folder.to_string(), reason });
        }
        Ok(())
    }

    /// Whether the state in a directory is open, in this process or another.
    pub(super) fn is_open(path: &Path) -> bool {
        let lock = std::fs::File::open(path.join("lock"));
        lock.is_ok_and(|lock| {
            matches!(lock.try_lock(), Err(std::fs::TryLockError::WouldBlock)) || lock.unlock().is_err()
        })
    }

    /// Makes a state with the same rows in an empty directory of the same file system. Only the write-ahead log is copied,
    /// and batches wait for that. Later changes to either state do not affect the other.
    pub(super) fn link_into(&self, path: &Path) -> Result<(), StateError> {
        let _writing = self.shared.writing.lock();
        self.database.persist(PersistMode::Buffer).map_err(|error| self.failed(error))?;
        let linked = link::link(Path::new(&*self.folder), path);
        linked.map_err(|error| StateError::of_io(path.display().to_string(), error))
    }

    /// The rows of a table, deleted and replaced ones included, and its bytes on disk and in memory.
    pub(super) fn size_of(&self, table: Space) -> (u64, u64) {
        let keyspace = self.table(table);
        (keyspace.approximate_len() as u64, keyspace.disk_space() + keyspace.tree.active_memtable().size())
    }

    /// Whether a read has failed since the last call.
    pub(super) fn take_suspicion(&self) -> bool {
        self.shared.is_suspect.swap(false, Ordering::Relaxed)
    }

    /// Reads all files from the disk and compares them with their checksums. Reads of rows would miss damage to deleted rows
    /// and to blocks that are cached, which fails a later compaction or start. `progress` gets the bytes read since its last
    /// call, and ends the check by returning false.
    pub(super) fn check_files(&self, progress: &mut dyn FnMut(u64) -> bool) -> Result<(), StateError> {
        let folder = Path::new(&*self.folder);
        self.tables.iter().chain([&self.meta]).try_for_each(|keyspace| checksums::check(keyspace, progress))?;
        wal::check(folder).map_err(|error| StateError::of_io(self.folder.to_string(), error))?;
        // A flush or a compaction may replace a manifest while it is read.
        let check = || super::check_manifests(folder);
        check().or_else(|_| check()).or_else(|_| check())
    }

    /// Whether a file of one table fails its checksum.
    pub(super) fn has_damaged_files(&self, table: Space) -> bool {
        matches!(checksums::check(self.table(table), &mut |_| true), Err(StateError::Damaged { .. }))
    }

    /// The space that deleted objects still occupy.
    pub(super) fn garbage(&self) -> Garbage {
        self.shared.reclaimers.iter().map(Reclaimer::garbage).fold(Garbage::default(), |all, one| Garbage {
            len: all.len + one.len,
            is_worthwhile: all.is_worthwhile || one.is_worthwhile,
        })
    }

    /// Frees the space of deleted rows, which fjall does by itself only when more rows are written. Blocks, and stops early
    /// once `goes_on` returns false. Unless `is_urgent`, skips files where little would be gained.
    ///
    /// Returns [`StateError::Full`], with the state intact, if the disk has no space for the copy of one file.
    pub(super) fn reclaim(&self, is_urgent: bool, goes_on: &dyn Fn() -> bool) -> Result<(), StateError> {
        let host = Reclaiming { state: self, goes_on };
        // One keyspace may free the space that another has lacked, so all get their turn.
        let outcomes = self.shared.reclaimers.each_ref().map(|reclaimer| reclaimer.reclaim(&host, is_urgent));
        outcomes.into_iter().collect::<Result<(), _>>().map_err(|error| self.failed(error))
    }

    /// Whether views keep so many replaced files on the disk that [`Lsm::reclaim`] pauses.
    pub(super) fn is_held_up(&self) -> bool {
        self.shared.reclaimers.iter().any(Reclaimer::is_held_up)
    }

    /// A batch that changes nothing. Like every batch, it writes to `meta`.
    fn maintenance_batch(&self) -> fjall::OwnedWriteBatch {
        let mut batch = self.database.batch().durability(Some(PersistMode::Buffer));
        batch.insert(&self.meta, TOUCHED_KEY, []);
        batch
    }

    fn publish(&self, batch: fjall::OwnedWriteBatch, len: u64, _writing: &MutexGuard<'_, ()>) -> fjall::Result<()> {
        batch.commit()?;
        self.shared.moments.publish(&self.database, len);
        Ok(())
    }

    /// Refuses a folder of another version; marks a new one.
    fn check_format(&self) -> Result<(), StateError> {
        match self.meta.get(FORMAT_KEY).map_err(|error| self.failed(error))? {
            Some(found) if *found == *FORMAT || *found == *FORMAT_WITH_PACKS => {
                self.shared.has_packs.store(*found == *FORMAT_WITH_PACKS, Ordering::Release);
                Ok(())
            }
            Some(found) => Err(StateError::Version {
                folder: self.folder.to_string(),
                found: String::from_utf8_lossy(&found).into_owned(),
            }),
            None => {
                self.meta.insert(FORMAT_KEY, FORMAT).map_err(|error| self.failed(error))?;
                self.database.persist(PersistMode::SyncAll).map_err(|error| self.failed(error))
            }
        }
    }

    /// Whether the format allows pack files.
    pub(super) fn has_packs(&self) -> bool {
        self.shared.has_packs.load(Ordering::Acquire)
    }

    /// Durably switches to the format that allows pack files, which releases up to 0.5.0 refuse.
    pub(super) fn allow_packs(&self) -> Result<(), StateError> {
        let mut batch = self.maintenance_batch();
        batch.insert(&self.meta, FORMAT_KEY, FORMAT_WITH_PACKS);
        self.publish(batch, 0, &self.shared.writing.lock()).map_err(|error| self.failed(error))?;
        self.sync()?;
        self.shared.has_packs.store(true, Ordering::Release);
        Ok(())
    }

    /// Records that all long bodies are in packs.
    pub(super) fn note_migrated(&self) {
        self.shared.moments.note_unseparated();
    }

    pub(super) fn applied(&self) -> Result<Option<Vec<u8>>, StateError> {
        let applied = self.meta.get(APPLIED_KEY).map_err(|error| self.failed(error))?;
        Ok(applied.map(|applied| applied.to_vec()))
    }

    pub(super) fn disk_len(&self) -> Result<u64, StateError> {
        // `Database::disk_space` waits for a running flush, so the status of a node would hang with its disk.
        let logs = wal::disk_len(Path::new(&*self.folder));
        let logs = logs.map_err(|error| StateError::of_io(self.folder.to_string(), error))?;
        Ok(logs + self.tables.iter().chain([&self.meta]).map(Keyspace::disk_space).sum::<u64>())
    }

    fn table(&self, table: Space) -> &Keyspace {
        &self.tables[index(table)]
    }

    fn failed(&self, error: fjall::Error) -> StateError {
        failed(&self.folder, error)
    }

    /// The error with which the operating system refuses to read a row, if it does. The row may then be intact.
    pub(super) fn read_failure(&self, table: Space, key: &[u8]) -> Option<std::io::Error> {
        match self.failed(self.table(table).get(key).err()?) {
            StateError::Io { source, .. } => Some(source),
            _ => None,
        }
    }

    /// Whether a row cannot be read because its file is damaged, and not because the operating system refuses.
    pub(super) fn is_damaged(&self, table: Space, key: &[u8]) -> bool {
        self.table(table).get(key).is_err_and(|error| matches!(self.failed(error), StateError::Damaged { .. }))
    }

    fn unreadable(&self, error: impl Into<fjall::Error>) -> ReadError {
        self.suspect();
        ReadError(error.into().to_string())
    }

    fn range_at(&self, moment: Arc<Moment>, space: Space, start: &[u8], end: &[u8]) -> Range<'_> {
        let view = moment.seqno;
        let open = move |start: &[u8], end: &[u8]| {
            self.rows(bounds(start, end).map(|bounds| moment.range(index(space), bounds)))
        };
        if space == CATALOG { self.shared.gaps.scan(view, start, end, open) } else { open(start, end) }
    }

    fn rows(&self, rows: Option<Pairs>) -> Range<'_> {
        Box::new(rows.into_iter().flatten().map(|row| {
            let (key, value) = row.map_err(|error| self.unreadable(error))?;
            Ok((key.into(), value.into()))
        }))
    }
}

fn index(space: Space) -> usize {
    match space {
        Space::Table(Table::Catalog) => 0,
        Space::Table(Table::Bodies) => 1,
        Space::Table(Table::Retry) => 2,
        Space::Table(Table::Ledger) => 3,
        Space::PackIndex | Space::Table(Table::Links | Table::Linked) => 4,
    }
}

/// The database during [`Lsm::reclaim`].
struct Reclaiming<'a> {
    state: &'a Lsm,
    goes_on: &'a dyn Fn() -> bool,
}

impl Reclaiming<'_> {
    fn flush_one(&self, keyspace: &Keyspace) -> fjall::Result<()> {
        keyspace.rotate_memtable()?;
        while keyspace.sealed_memtable_count() > 0 && self.goes_on() {
            // Fails if the flush has failed.
            self.state.database.persist(PersistMode::Buffer)?;
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }
}

impl Host for Reclaiming<'_> {
    fn database(&self) -> &Database {
        &self.state.database
    }

    fn directory(&self) -> &Path {
        Path::new(&*self.state.folder)
    }

    fn goes_on(&self) -> bool {
        (self.goes_on)()
    }

    fn admit(&self, len: u64) -> fjall::Result<()> {
        let account = Account { free_len: crate::disk::free_len(self.directory())?, ..Account::default() };
        let admitted = account.admit(Class::Freeing, len.saturating_add(FULL_LEN));
        admitted.map_err(|_| fjall::Error::Io(std::io::ErrorKind::StorageFull.into()))
    }

    fn flush(&self) -> fjall::Result<()> {
        // All keyspaces are flushed, because a write-ahead log is deleted only when none of them needs it.
        self.admit(self.state.database.write_buffer_size())?;
        self.release()?;
        self.state.tables.iter().try_for_each(|table| self.flush_one(table))?;
        self.release()
    }

    /// fjall removes them when it rotates a memtable after a later write.
    fn release(&self) -> fjall::Result<()> {
        self.state.publish(self.state.maintenance_batch(), 0, &self.state.shared.writing.lock())?;
        self.flush_one(&self.state.meta)
    }

    fn write_again(&self, keyspace: &Keyspace, key: UserKey) -> fjall::Result<()> {
        // The lock is taken before the read, so that a concurrent deletion is not undone.
        let writing = self.state.shared.writing.lock();
        let Some(value) = keyspace.get(&key)?.filter(|value| value.len() >= SEPARATE_LEN as usize) else {
            return Ok(());
        };
        let (mut batch, len) = (self.state.maintenance_batch(), value.len() as u64);
        batch.insert(keyspace, key, value);
        self.state.publish(batch, len, &writing)
    }
}

fn failed(folder: &str, error: fjall::Error) -> StateError {
    let folder = folder.to_owned();
    match error {
        fjall::Error::Locked => StateError::Locked(folder),
        fjall::Error::Io(error) | fjall::Error::Storage(fjall::LsmError::Io(error)) => StateError::of_io(folder, error),
        fjall::Error::InvalidVersion(found) => {
            let found = found.map_or_else(|| "unknown to fjall".to_owned(), |found| format!("fjall {found:?}"));
            StateError::Version { folder, found }
        }
        // fjall does not keep the error of a background flush or compaction.
        fjall::Error::Poisoned if crate::disk::free_len(Path::new(&folder)).is_ok_and(|free| free < FULL_LEN) => {
            StateError::Full(folder)
        }
        fjall::Error::Poisoned => StateError::Io {
            folder,
            source: std::io::Error::other("an earlier write failed: the node must be restarted"),
        },
        other => StateError::Damaged { folder, reason: other.to_string() },
    }
}

/// The range of a scan; `None` when it is empty.
fn bounds<'a>(start: &'a [u8], end: &'a [u8]) -> Option<Bounds<'a>> {
    match end {
        [] => Some((Bound::Included(start), Bound::Unbounded)),
        _ if start < end => Some((Bound::Included(start), Bound::Excluded(end))),
        _ => None,
    }
}

impl Rows for Lsm {
    fn suspect(&self) {
        self.shared.is_suspect.store(true, Ordering::Relaxed);
    }

    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        Ok(self.table(space).get(key).map_err(|error| self.unreadable(error))?.map(Bytes::from))
    }

    fn range(&self, space: Space, start: &[u8], end: &[u8]) -> Range<'_> {
        self.range_at(self.shared.moments.newest(), space, start, end)
    }
}

impl RowStore for Lsm {
    type View = LsmView;

    fn view(&self) -> LsmView {
        LsmView { moment: self.shared.moments.newest(), state: self.clone() }
    }

    fn commit(&self, changes: Vec<Change>, applied: Option<Vec<u8>>) -> Result<(), StateError> {
        // `Buffer`: handed to the operating system, not flushed.
        let mut batch = fjall::OwnedWriteBatch::with_capacity(self.database.clone(), changes.len() + 1)
            .durability(Some(PersistMode::Buffer));
        let (mut arenas, mut filled) = (self.shared.arenas.lock(), Vec::new());
        let mut filled_keys = self.shared.filled_keys.lock();
        let mut len = 0;
        for change in changes {
            len += ROW_OVERHEAD + change.key.len() + change.value.as_ref().map_or(0, Bytes::len);
            let (table, arena) = (self.table(change.space), &mut arenas[index(change.space)]);
            let key = arena.copy(&change.key);
            match change.value {
                Some(value) => {
                    filled.extend((change.space == CATALOG).then(|| filled_keys.copy(&change.key)));
                    batch.insert(table, key, arena.copy(&value));
                }
                None => {
                    if let Some(at) = RECLAIMED.iter().position(|reclaimed| *reclaimed == change.space) {
                        self.shared.reclaimers[at].count(&change.key);
                    }
                    batch.remove(table, key);
                }
            }
        }
        drop((arenas, filled_keys));
        match applied {
            Some(applied) => batch.insert(&self.meta, APPLIED_KEY, applied),
            None => batch.insert(&self.meta, TOUCHED_KEY, []),
        }
        let writing = self.shared.writing.lock();
        self.shared.gaps.fill(filled, self.shared.moments.newest().seqno);
        self.publish(batch, len as u64, &writing).map_err(|error| self.failed(error))
    }

    fn sync(&self) -> Result<(), StateError> {
        let last = self.meta.tree.get_highest_seqno();
        self.database.persist(PersistMode::SyncData).map_err(|error| self.failed(error))?;
        if let Some(last) = last {
            // Without the record, damage to synced batches is only found later, against the journal.
            let _ = wal::write_synced(Path::new(&*self.folder), last);
        }
        Ok(())
    }
}

/// A view of an [`Lsm`].
pub(super) struct LsmView {
    /// Dropped first, because it may remove files, which needs the database's lock.
    moment: Arc<Moment>,
    state: Lsm,
}

impl LsmView {
    /// The `applied` of the last batch that this view has.
    pub(super) fn applied(&self) -> Result<Option<Vec<u8>>, StateError> {
        let applied =
            self.moment.get(self.state.tables.len(), APPLIED_KEY).map_err(|error| self.state.failed(error.into()))?;
        Ok(applied.map(|applied| applied.to_vec()))
    }
}

impl Rows for LsmView {
    fn suspect(&self) {
        self.state.suspect();
    }

    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        let found = self.moment.get(index(space), key).map_err(|error| self.state.unreadable(error))?;
        Ok(found.map(Bytes::from))
    }

    fn range(&self, space: Space, start: &[u8], end: &[u8]) -> Range<'_> {
        self.state.range_at(self.moment.clone(), space, start, end)
    }
}
