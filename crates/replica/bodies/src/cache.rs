//! A bounded disk cache of chunks and ranges that came from other members or from external vaults.
//!
//! The cache never counts as a copy. Its index is in memory, so its files are removed at every start.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::PathBuf;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use types::object::PlacementId;

/// Bounds the memory of the index.
const ENTRIES_MAX: usize = 100_000;

/// Body, chunk index, and the start and end of the bytes in the chunk.
type Key = (PlacementId, u32, usize, usize);

/// All methods block.
pub struct ChunkCache {
    folder: PathBuf,
    capacity: u64,
    index: Mutex<Index>,
    /// Counts calls of `clear`; read-locked while a file is written.
    round: RwLock<u64>,
}

#[derive(Default)]
struct Index {
    /// The digest of each entry, and its last use.
    entries: BTreeMap<Key, (blake3::Hash, u64)>,
    by_use: BTreeMap<u64, Key>,
    clock: u64,
    len: u64,
}

impl Index {
    fn touch(&mut self, key: Key, digest: blake3::Hash) {
        self.remove(key);
        self.clock += 1;
        self.entries.insert(key, (digest, self.clock));
        self.by_use.insert(self.clock, key);
        self.len += (key.3 - key.2) as u64;
    }

    fn remove(&mut self, key: Key) {
        if let Some((_, used)) = self.entries.remove(&key) {
            self.by_use.remove(&used);
            self.len -= (key.3 - key.2) as u64;
        }
    }
}

impl ChunkCache {
    /// An empty cache of at most `capacity` bytes.
    pub fn new(folder: PathBuf, capacity: u64) -> Self {
        let cache = Self { folder, capacity, index: Mutex::default(), round: RwLock::default() };
        if let Err(error) = cache.clear() {
            tracing::warn!(%error, "the chunk cache of the last run could not be removed");
        }
        cache
    }

    /// Bytes in the cache.
    pub fn used_len(&self) -> u64 {
        self.index.lock().len
    }

    /// Taken before a fetch and passed to `insert`, so that a read that overlaps an erasure caches nothing.
    pub fn round(&self) -> Option<u64> {
        self.round.try_read().map(|round| *round)
    }

    /// The verified bytes, if one entry has all of them.
    pub fn get(&self, id: PlacementId, index: u32, wanted: &Range<usize>) -> Option<Bytes> {
        let (key, digest) = {
            let mut known = self.index.lock();
            let mut candidates = known.entries.range((id, index, 0, 0)..=(id, index, wanted.start, usize::MAX));
            let (&key, &(digest, _)) = candidates.find(|(key, _)| key.3 >= wanted.end)?;
            known.touch(key, digest);
            (key, digest)
        };
        let Some(bytes) = fs::read(self.file(key)).ok().filter(|bytes| blake3::hash(bytes) == digest) else {
            self.index.lock().remove(key);
            let _ = fs::remove_file(self.file(key));
            return None;
        };
        Some(Bytes::from(bytes).slice(wanted.start - key.2..wanted.end - key.2))
    }

    /// Adds bytes that begin at `start` in their chunk, and evicts the least recently used entries.
    pub fn insert(&self, round: u64, (id, index, start): (PlacementId, u32, usize), bytes: &[u8]) {
        let (key, current) = ((id, index, start, start + bytes.len()), self.round.read());
        if *current != round || bytes.len() as u64 > self.capacity || self.index.lock().entries.contains_key(&key) {
            return;
        }
        if fs::create_dir_all(&self.folder).and_then(|()| fs::write(self.file(key), bytes)).is_err() {
            let _ = fs::remove_file(self.file(key));
            return;
        }
        let (digest, mut evicted) = (blake3::hash(bytes), Vec::new());
        let mut known = self.index.lock();
        known.touch(key, digest);
        while (known.len > self.capacity || known.entries.len() > ENTRIES_MAX)
            && let Some((_, &oldest)) = known.by_use.first_key_value()
        {
            known.remove(oldest);
            evicted.push(oldest);
        }
        drop(known);
        for key in evicted {
            let _ = fs::remove_file(self.file(key));
        }
    }

    /// Removes all entries and their files.
    pub fn clear(&self) -> std::io::Result<()> {
        let mut round = self.round.write();
        *round += 1;
        *self.index.lock() = Index::default();
        match fs::remove_dir_all(&self.folder) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    fn file(&self, (id, index, start, end): Key) -> PathBuf {
        self.folder.join(format!("{}-{index:x}-{start:x}-{end:x}", hex::encode(id.0)))
    }
}
