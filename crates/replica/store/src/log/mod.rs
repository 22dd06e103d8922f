//! The ledger at rest: flat, append-only files that tiles, bundles and proofs are slices of. They hold the entries from a
//! *floor* on, and the hashes above level 0 of all entries. Reads below the floor go to an [`Archive`].
//!
//! What is appended is durable after [`LogFiles::sync`] only; until then the caller keeps the rows elsewhere and
//! appends them again after a crash. Layout: `docs/internals/formats/log.md`.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use ledger::tree::{Hash, HashReadError, HashReader, StoredHash, TILE_WIDTH, root_of_hashes};
use parking_lot::{Mutex, RwLock};

mod archive;
mod mark;
mod names;
mod open;
mod paths;
mod rewrite;
mod rows;
mod salvage;
mod sealed;
mod side;
mod verify;

pub use archive::{Archive, decode_tile, encode_tile, is_tile_of};
pub use names::NameIndex;
pub use rewrite::{ReadRows, TileRoots};
pub use salvage::{DAMAGED_SIDE, Expected, salvage};
pub use sealed::{SealedTile, TileDigester};
pub use side::VisitSide;
pub use verify::{VerifiedLog, VisitRow};

use crate::disk::{Disk, DiskFile, is_full};
use mark::{Mark, MarkFile};
use rows::RowFiles;
use sealed::TileDigests;

/// Bytes of an entry.
pub const ENTRY_LEN: usize = 128;
const HASH_LEN: usize = 32;
const TILE: u64 = TILE_WIDTH as u64;

/// An entry to be appended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogRow {
    /// The entry.
    pub entry: [u8; ENTRY_LEN],
    /// Its RFC 6962 leaf hash.
    pub leaf: Hash,
    /// Its side record; may be empty.
    pub side: Bytes,
}

/// What can go wrong with the files of the ledger.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The disk answered with an error.
    #[error("{file}: {source}")]
    Io {
        /// The file.
        file: String,
        /// The error.
        source: io::Error,
    },
    /// No room. Nothing changed; try again when there is some.
    #[error("{file}: the disk is full")]
    Full {
        /// The file.
        file: String,
    },
    /// Written in another version of the format.
    #[error("{file} has format {found} and this build reads formats 1 and 2: start the version that wrote it")]
    Version {
        /// The file.
        file: String,
        /// The version found.
        found: u32,
    },
    /// What was durable is not there or does not check.
    #[error("{file} is damaged: {reason}. Restore the data directory from a backup, or replace this replica")]
    Damaged {
        /// The file.
        file: String,
        /// What does not check.
        reason: String,
    },
    /// Entries that do not follow those there.
    #[error("entry {first} cannot follow {len} entries")]
    Gap {
        /// The first index given.
        first: u64,
        /// How many entries there are.
        len: u64,
    },
    /// An entry other than the one already there: the log would fork.
    #[error("entry {0} already exists with different content")]
    Conflict(u64),
    /// An index or range beyond the end, or a level that has none.
    #[error("entries up to {end} were requested, but there are {len}")]
    Range {
        /// The end asked for.
        end: u64,
        /// How many there are.
        len: u64,
    },
    /// A side record longer than the one that it replaces.
    #[error("the side record of entry {0} cannot be replaced by a longer one")]
    TooLong(u64),
    /// Archived entries cannot be read.
    #[error("the ledger's archive cannot be read: {0}")]
    Archive(String),
    /// An operator has accepted the loss of these entries.
    #[error("ledger entries {} to {} are lost", .0.start, .0.end - 1)]
    Lost(Range<u64>),
    /// The files cannot be rewritten now.
    #[error("the ledger's files are not ready to be rewritten")]
    NotReady,
    /// A flush failed: nothing is known of what it left. The node must start again.
    #[error("an earlier flush of the ledger's files failed: the node must be restarted")]
    Poisoned,
}

/// The files of one log. Reads take no lock that a writer holds for long.
pub struct LogFiles {
    disk: Arc<dyn Disk>,
    /// Replaced by a rewrite. A reader loads `len` first, so that the files it gets have that many entries.
    rows: RwLock<Arc<RowFiles>>,
    /// `hash-1` and on.
    levels: RwLock<Vec<Named>>,
    len: AtomicU64,
    /// The length in the mark. It is copied here because a flush holds `writer` for as long as the disk takes.
    durable_len: AtomicU64,
    writer: Mutex<WriterState>,
    /// Held by a rewrite and by a replacement of side records, which the rewrite would otherwise undo. Taken before `writer`.
    maintenance: Mutex<()>,
    archive: RwLock<Option<Arc<dyn Archive>>>,
    digests: Mutex<TileDigests>,
    is_suspect: AtomicBool,
}

/// A file and its name.
#[derive(Clone)]
struct Named {
    file: Arc<dyn DiskFile>,
    name: String,
}

/// What only one caller at a time may touch.
struct WriterState {
    mark: MarkFile,
    side_len: u64,
    has_new_names: bool,
    poisoned: bool,
}

/// The files, and the parts of a range below and above their floor.
type Split = (Arc<RowFiles>, Range<u64>, Range<u64>);

impl LogFiles {
    /// Number of entries.
    #[must_use]
    pub fn len(&self) -> u64 {
        self.len.load(Ordering::Acquire)
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The first entry that the files hold, a multiple of 256. Those below are read from the archive.
    #[must_use]
    pub fn floor(&self) -> u64 {
        self.rows.read().floor
    }

    /// Number of entries that are there and durable.
    #[must_use]
    pub fn synced_len(&self) -> u64 {
        self.durable_len().min(self.len())
    }

    /// Number of entries that ever were made durable, those set back by [`LogFiles::truncate`] among them. It never
    /// shrinks: a log that does not come back to it was made from an older copy.
    #[must_use]
    pub fn durable_len(&self) -> u64 {
        self.durable_len.load(Ordering::Acquire)
    }

    /// Whether one of the two slots of the mark did not check at the opening: a crash cut its write short, or it was
    /// damaged. The other one counts.
    #[must_use]
    pub fn has_torn_mark(&self) -> bool {
        self.writer.lock().mark.is_torn
    }

    /// Records that something read from the files was wrong.
    pub fn suspect(&self) {
        self.is_suspect.store(true, Ordering::Relaxed);
    }

    /// Whether a read has found damage since the last call.
    pub fn take_suspicion(&self) -> bool {
        self.is_suspect.swap(false, Ordering::Relaxed)
    }

    /// Appends entries from index `first` on. Those already there, or durable, are compared and passed over.
    pub fn append(&self, first: u64, rows: &[LogRow]) -> Result<(), LogError> {
        self.append_with_roots(first, rows, &[])
    }

    /// Like [`LogFiles::append`]. `roots` are hashes above level 0 that the caller has computed already. Any others are
    /// computed from the files.
    pub fn append_with_roots(&self, first: u64, rows: &[LogRow], roots: &[StoredHash]) -> Result<(), LogError> {
        let mut writer = self.writer()?;
        let (len, files) = (self.len(), self.row_files());
        if first > len {
            return Err(LogError::Gap { first, len });
        }
        let stored = len.max(writer.mark.current.len);
        let known = usize::try_from(stored - first).map_or(rows.len(), |known| known.min(rows.len()));
        let (known, rows) = rows.split_at(known);
        let end = first + known.len() as u64;
        let there = files.entries(first..end)?;
        for ((index, row), entry) in (first..).zip(known).zip(there.as_chunks::<ENTRY_LEN>().0) {
            if row.entry != *entry {
                return Err(LogError::Conflict(index));
            }
        }
        let len = len.max(end);
        self.len.store(len, Ordering::Release);
        if rows.is_empty() {
            return Ok(());
        }
        let (side_len, end) = (files.append(len, writer.side_len, rows)?, len + rows.len() as u64);
        let root = |tile| match roots.iter().find(|root| root.level == 1 && root.index == tile) {
            Some(known) => Ok(known.hash),
            None => files.tile_root(tile),
        };
        let tiles = (len / TILE..end / TILE).map(root).collect::<Result<Vec<_>, _>>()?;
        self.write_tile_roots(&mut writer, len / TILE, tiles, roots)?;
        writer.side_len = side_len;
        self.len.store(end, Ordering::Release);
        Ok(())
    }

    /// Writes hashes of level 1 from index `first` on, and the roots of what they complete.
    fn write_tile_roots(
        &self,
        writer: &mut WriterState,
        mut first: u64,
        mut hashes: Vec<Hash>,
        known: &[StoredHash],
    ) -> Result<(), LogError> {
        for level in 1.. {
            if hashes.is_empty() {
                break;
            }
            if self.levels.read().len() < level {
                let named = Named::create_or_open(self.disk.as_ref(), &level_name(level))?;
                self.levels.write().push(named);
                writer.has_new_names = true;
            }
            let file = self.level(level)?;
            file.write(hashes.as_flattened(), first * HASH_LEN as u64)?;
            let completed = first / TILE..(first + hashes.len() as u64) / TILE;
            let root = |index: u64| match known
                .iter()
                .find(|root| usize::from(root.level) == level + 1 && root.index == index)
            {
                Some(known) => Ok(known.hash),
                None => file.read_range(index * TILE..(index + 1) * TILE, HASH_LEN).map(|tile| root_of(&tile)),
            };
            (first, hashes) = (completed.start, completed.map(root).collect::<Result<_, _>>()?);
        }
        Ok(())
    }

    /// The entries of a range, one behind the other. Each is compared with its leaf hash: what was changed on the disk is not given to
    /// anybody.
    pub fn entries(&self, range: Range<u64>) -> Result<Vec<u8>, LogError> {
        let (files, archived, local) = self.split(range)?;
        let mut entries = Vec::new();
        self.each_archived(archived, |row| entries.extend_from_slice(&row.entry))?;
        let read = self.watch(files.checked_entries(local))?;
        Ok(if entries.is_empty() { read } else { [entries, read].concat() })
    }

    /// The rows of a range. Entries are compared with their leaf hashes; side records are not checked.
    pub fn rows(&self, range: Range<u64>) -> Result<Vec<LogRow>, LogError> {
        let (files, archived, local) = self.split(range)?;
        let mut rows = Vec::new();
        self.each_archived(archived, |row| rows.push(row.clone()))?;
        rows.extend(self.watch(files.rows(local))?);
        Ok(rows)
    }

    /// The entries of a range above the floor as they are stored, without any check. For a repair.
    pub fn stored_entries(&self, range: Range<u64>) -> Result<Vec<u8>, LogError> {
        self.check(range.end, self.len())?;
        self.row_files().entries(range)
    }

    /// The hashes of a range of a level, one behind the other: a tile is 256 of them.
    pub fn hashes(&self, level: u8, range: Range<u64>) -> Result<Vec<u8>, LogError> {
        let len = self.len().checked_shr(8 * u32::from(level)).unwrap_or(0);
        self.check(range.end, len)?;
        if range.is_empty() {
            return Ok(Vec::new());
        }
        if level > 0 {
            return self.watch(self.level(usize::from(level))?.read_range(range, HASH_LEN));
        }
        let (files, archived, local) = self.split(range)?;
        let mut leaves = Vec::new();
        self.each_archived(archived, |row| leaves.extend_from_slice(&row.leaf))?;
        leaves.extend(self.watch(files.leaves(local))?);
        Ok(leaves)
    }

    /// Drops all entries from `len` on. Durable ones stay in the files, out of sight, until they are appended again:
    /// what was durable is evidence, and what comes in its place must be the same.
    pub fn truncate(&self, len: u64) -> Result<(), LogError> {
        let mut writer = self.writer()?;
        self.check(len, self.len())?;
        let (durable, files) = (writer.mark.current, self.row_files());
        files.local(len..len)?;
        let (kept, side_len) =
            if len < durable.len { (durable.len, durable.side_len) } else { (len, files.side_end(len)?) };
        self.len.store(len, Ordering::Release);
        writer.side_len = side_len;
        self.cut(kept, side_len)
    }

    /// Shows durable entries again that [`LogFiles::truncate`] has put out of sight, up to `len` in all. Gives how many are in sight.
    pub fn recall(&self, len: u64) -> Result<u64, LogError> {
        let writer = self.writer()?;
        let len = len.min(writer.mark.current.len).max(self.len());
        self.len.store(len, Ordering::Release);
        Ok(len)
    }

    /// Makes everything appended durable.
    pub fn sync(&self) -> Result<(), LogError> {
        let mut writer = self.writer()?;
        let (len, side_len) = (self.len(), writer.side_len);
        if len <= writer.mark.current.len {
            return Ok(());
        }
        let synced = self.sync_files(&mut writer, len, side_len);
        synced.inspect_err(|_| writer.poisoned = true)
    }

    fn sync_files(&self, writer: &mut WriterState, len: u64, side_len: u64) -> Result<(), LogError> {
        self.row_files().sync()?;
        self.sync_levels(writer)?;
        let current = writer.mark.current;
        writer.mark.write(Mark { generation: current.generation + 1, len, side_len, ..current })?;
        self.durable_len.store(len, Ordering::Release);
        Ok(())
    }

    fn sync_levels(&self, writer: &mut WriterState) -> Result<(), LogError> {
        let levels = self.levels.read().clone();
        levels.iter().try_for_each(Named::sync)?;
        if writer.has_new_names {
            sync_names(self.disk.as_ref())?;
            writer.has_new_names = false;
        }
        Ok(())
    }

    fn writer(&self) -> Result<parking_lot::MutexGuard<'_, WriterState>, LogError> {
        let writer = self.writer.lock();
        if writer.poisoned { Err(LogError::Poisoned) } else { Ok(writer) }
    }

    fn row_files(&self) -> Arc<RowFiles> {
        self.rows.read().clone()
    }

    fn split(&self, range: Range<u64>) -> Result<Split, LogError> {
        self.check(range.end, self.len())?;
        let files = self.row_files();
        let (floor, Range { start, end }) = (files.floor, range);
        Ok((files, start.min(floor)..end.min(floor), start.max(floor)..end.max(floor)))
    }

    /// Notes damage that a read has found.
    fn watch<T>(&self, read: Result<T, LogError>) -> Result<T, LogError> {
        if matches!(read, Err(LogError::Damaged { .. } | LogError::Io { .. })) {
            self.suspect();
        }
        read
    }

    /// The file of a level above 0.
    fn level(&self, level: usize) -> Result<Named, LogError> {
        self.levels.read().get(level - 1).cloned().ok_or(LogError::Range { end: 1, len: 0 })
    }

    fn check(&self, end: u64, len: u64) -> Result<(), LogError> {
        if end <= len { Ok(()) } else { Err(LogError::Range { end, len }) }
    }
}

impl HashReader for LogFiles {
    fn read_hashes(&self, level: u8, first: u64, out: &mut [Hash]) -> Result<(), HashReadError> {
        let range = first..first.saturating_add(out.len() as u64);
        let bytes = self.hashes(level, range).map_err(|error| HashReadError(error.to_string()))?;
        out.copy_from_slice(bytes.as_chunks::<HASH_LEN>().0);
        Ok(())
    }
}

/// The name of the file of a level.
fn level_name(level: usize) -> String {
    format!("hash-{level}")
}

/// The root over concatenated hashes.
fn root_of(hashes: &[u8]) -> Hash {
    root_of_hashes(hashes.as_chunks::<HASH_LEN>().0.iter().copied())
}

fn sync_names(disk: &dyn Disk) -> Result<(), LogError> {
    disk.sync_dir().map_err(|source| failed(&disk.locate(""), source))
}

impl Named {
    fn create_or_open(disk: &dyn Disk, name: &str) -> Result<Self, LogError> {
        let file = match disk.create(name) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => disk.open(name),
            made => made,
        };
        let place = disk.locate(name);
        match file {
            Ok(file) => Ok(Self { file, name: place }),
            Err(source) => Err(failed(&place, source)),
        }
    }

    /// An empty file, in place of any that has the name.
    fn create(disk: &dyn Disk, name: &str) -> Result<Self, LogError> {
        let named = Self::create_or_open(disk, name)?;
        named.file.set_len(0).map_err(|source| failed(&named.name, source))?;
        Ok(named)
    }

    fn write(&self, bytes: &[u8], offset: u64) -> Result<(), LogError> {
        self.file.write_at(bytes, offset).map_err(|source| failed(&self.name, source))
    }

    fn sync(&self) -> Result<(), LogError> {
        self.file.sync().map_err(|source| failed(&self.name, source))
    }

    fn len(&self) -> Result<u64, LogError> {
        self.file.len().map_err(|source| failed(&self.name, source))
    }

    fn read(&self, offset: u64, len: usize) -> Result<Vec<u8>, LogError> {
        let mut bytes = vec![0; len];
        match self.file.read_at(&mut bytes, offset) {
            Ok(read) if read == len => Ok(bytes),
            Ok(_) => Err(self.damaged("it is shorter than it was")),
            Err(source) => Err(failed(&self.name, source)),
        }
    }

    /// Items of `width` bytes.
    fn read_range(&self, range: Range<u64>, width: usize) -> Result<Vec<u8>, LogError> {
        let count = usize::try_from(range.end.saturating_sub(range.start)).unwrap_or(usize::MAX);
        self.read(range.start * width as u64, count.saturating_mul(width))
    }

    fn damaged(&self, reason: &str) -> LogError {
        LogError::Damaged { file: self.name.clone(), reason: reason.to_owned() }
    }
}

fn failed(name: &str, source: io::Error) -> LogError {
    let file = name.to_owned();
    if is_full(&source) { LogError::Full { file } } else { LogError::Io { file, source } }
}
