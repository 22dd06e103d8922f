//! Views of the database at one instant, whose cost does not grow with their age.
//!
//! A fjall snapshot keeps every later write buffer in memory and every later file on the disk. A scrub or a backup reads for
//! hours, so a view that has fallen behind is *detached*: it gives up its snapshot, and keeps only the buffers and files of its
//! own instant. lsm-tree reads those only through a tree, so a private empty tree, the reader, is lent them for each read.

use std::ops::Bound;
use std::path::Path;
use std::sync::{Arc, Weak};

use fjall::{Database, Keyspace, SeqNo, Snapshot};
use lsm_tree::{AbstractTree as _, AnyTree, Guard as _, InternalValue, SequenceNumberCounter, Slice, Tree};
use parking_lot::Mutex;

/// The directory in which the reader is created. It is removed at once, and never read.
const SCRATCH: &str = "reader";

pub(super) type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);
pub(super) type Pairs = Box<dyn Iterator<Item = lsm_tree::Result<(Slice, Slice)>>>;

/// The state after the last complete batch, and the earlier states that are still being read.
pub(super) struct Moments {
    keyspaces: Arc<[Keyspace]>,
    /// A snapshot taken at any other time than right after a batch can see half of one, because a flush or compaction that ends
    /// during a commit advances fjall's visible sequence number past that commit.
    newest: Mutex<Arc<Moment>>,
    older: Mutex<Older>,
    /// `None` if the disk had no space to create it. Views then keep their snapshots.
    reader: Option<Arc<Reader>>,
    /// A view is detached once this many bytes have been written after it.
    lag_len_max: u64,
}

struct Older {
    /// Each with the value of `written_len` when it was replaced.
    attached: Vec<(u64, Weak<Moment>)>,
    written_len: u64,
    /// No view from this one on has a row whose value lies in a value file.
    unseparated_since: SeqNo,
}

impl Moments {
    /// Reads name a keyspace by its position in `keyspaces`.
    pub(super) fn new(database: &Database, keyspaces: Arc<[Keyspace]>, directory: &Path, lag_len_max: u64) -> Self {
        Self {
            newest: Mutex::new(Moment::new(database, &keyspaces)),
            older: Mutex::new(Older { attached: Vec::new(), written_len: 0, unseparated_since: SeqNo::MAX }),
            reader: Reader::new(&directory.join(SCRATCH)).ok().map(Arc::new),
            keyspaces,
            lag_len_max,
        }
    }

    pub(super) fn newest(&self) -> Arc<Moment> {
        self.newest.lock().clone()
    }

    /// Must follow each batch, before the next one begins. `len` is the size of its rows.
    pub(super) fn publish(&self, database: &Database, len: u64) {
        let next = Moment::new(database, &self.keyspaces);
        let replaced = std::mem::replace(&mut *self.newest.lock(), next);
        let older = &mut *self.older.lock();
        if Arc::strong_count(&replaced) > 1 {
            older.attached.push((older.written_len, Arc::downgrade(&replaced)));
        }
        older.written_len += len;
        older.attached.retain(|(since, moment)| {
            if older.written_len - since < self.lag_len_max {
                return moment.strong_count() > 0;
            }
            if let (Some(moment), Some(reader)) = (moment.upgrade(), &self.reader) {
                moment.detach(reader, moment.seqno >= older.unseparated_since);
            }
            false
        });
    }

    /// Records that no present or future row has its value in a value file, although such files may remain.
    pub(super) fn note_unseparated(&self) {
        let (seqno, mut older) = (self.newest().seqno, self.older.lock());
        older.unseparated_since = older.unseparated_since.min(seqno);
    }
}

/// The rows after one batch.
pub(super) struct Moment {
    pub(super) seqno: SeqNo,
    keyspaces: Arc<[Keyspace]>,
    source: Mutex<Arc<Source>>,
}

enum Source {
    Attached { _snapshot: Snapshot },
    Detached { reader: Arc<Reader>, versions: Vec<Version> },
}

impl Moment {
    fn new(database: &Database, keyspaces: &Arc<[Keyspace]>) -> Arc<Self> {
        let snapshot = database.snapshot();
        Arc::new(Self {
            seqno: snapshot.seqno(),
            keyspaces: keyspaces.clone(),
            source: Mutex::new(Arc::new(Source::Attached { _snapshot: snapshot })),
        })
    }

    pub(super) fn get(&self, keyspace: usize, key: &[u8]) -> lsm_tree::Result<Option<Slice>> {
        let source = self.source.lock().clone();
        match &*source {
            Source::Attached { .. } => self.keyspaces[keyspace].tree.get(key, self.seqno),
            Source::Detached { reader, versions } => {
                let entry = reader.with(&versions[keyspace], |tree| tree.get_internal_entry(key, self.seqno))?;
                entry.map(|entry| pair(entry).map(|(_, value)| value)).transpose()
            }
        }
    }

    /// The iterator keeps only the buffers and files that it reads.
    pub(super) fn range(&self, keyspace: usize, bounds: Bounds<'_>) -> Pairs {
        let source = self.source.lock().clone();
        match &*source {
            Source::Attached { .. } => {
                let rows = self.keyspaces[keyspace].tree.range::<&[u8], _>(bounds, self.seqno, None);
                Box::new(rows.map(|row| row.into_inner()))
            }
            Source::Detached { reader, versions } => {
                let version = reader.with(&versions[keyspace], |tree| tree.get_version_history_lock().latest_version());
                let rows = Tree::create_internal_range::<&[u8], _>(version, &bounds, self.seqno, None);
                Box::new(rows.map(|entry| pair(entry?)))
            }
        }
    }

    /// The reader cannot open value files, so a view that may need one stays attached.
    fn detach(&self, reader: &Arc<Reader>, is_unseparated: bool) {
        let versions: Vec<Version> = self.keyspaces.iter().map(|each| Version::of(&each.tree, self.seqno)).collect();
        let has_value_files = |version| reader.with(version, |tree| tree.current_version().blob_file_count() > 0);
        if is_unseparated || !versions.iter().any(has_value_files) {
            *self.source.lock() = Arc::new(Source::Detached { reader: reader.clone(), versions });
        }
    }
}

fn pair(entry: InternalValue) -> lsm_tree::Result<(Slice, Slice)> {
    if entry.key.value_type == lsm_tree::ValueType::Indirection {
        return Err(std::io::Error::other("a row refers to a value file after the migration to pack files").into());
    }
    Ok((entry.key.user_key, entry.value))
}

/// The write buffers and files of a tree at one instant. lsm-tree does not export their type, so a closure holds them.
struct Version(Box<dyn Fn(&AnyTree) + Send + Sync>);

impl Version {
    fn of(tree: &AnyTree, seqno: SeqNo) -> Self {
        let version = tree.get_version_history_lock().get_version_for_snapshot(seqno);
        Self(Box::new(move |reader| reader.get_version_history_lock().replace_latest_version(version.clone())))
    }
}

struct Reader {
    tree: Mutex<AnyTree>,
    empty: Version,
}

impl Reader {
    fn new(scratch: &Path) -> lsm_tree::Result<Self> {
        let _ = std::fs::remove_dir_all(scratch);
        let tree = lsm_tree::Config::new(scratch, SequenceNumberCounter::default(), SequenceNumberCounter::default())
            .use_cache(Arc::new(lsm_tree::Cache::with_capacity_bytes(0)))
            .open();
        let _ = std::fs::remove_dir_all(scratch);
        tree.map(|tree| Self { empty: Version::of(&tree, 0), tree: Mutex::new(tree) })
    }

    fn with<T>(&self, version: &Version, read: impl FnOnce(&AnyTree) -> T) -> T {
        let tree = self.tree.lock();
        (version.0)(&tree);
        let found = read(&tree);
        (self.empty.0)(&tree);
        found
    }
}
