//! Looks up rows in a backup, and downloads only the segments that a binary search over their first keys visits.

use std::collections::HashMap;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bodies::task::blocking;
use bytes::Bytes;
use node::export::cipher::OVERHEAD_LEN;
use node::export::snapshot::Reference;
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use tokio::runtime::Handle;
use types::state::{ReadError, StateRead, Table, Visit};

use super::blobs::Repository;
use super::bodies::Rows;
use super::key::BackupKey;
use super::{RepositoryError, unverified};

/// Segments in memory. One has 256 KiB on average.
const CACHED_SEGMENTS: usize = 256;
/// Bytes that the spool file may take whatever its disk has free.
const SPOOL_LEN_GRANTED: u64 = 8 << 30;

/// One table of a backup.
pub(super) struct SegmentTable {
    cache: Arc<SegmentCache>,
    /// In key order, each with its first key once that is known.
    segments: Vec<(Reference, OnceLock<Vec<u8>>)>,
}

impl SegmentTable {
    pub(super) fn new(cache: Arc<SegmentCache>, segments: Vec<Reference>) -> Self {
        Self { cache, segments: segments.into_iter().map(|blob| (blob, OnceLock::new())).collect() }
    }

    pub(super) async fn get(&self, key: &[u8]) -> Result<Option<Bytes>, RepositoryError> {
        let Some((blob, _)) = self.segments.get(self.locate(key).await?) else { return Ok(None) };
        let rows = self.cache.get(*blob).await?;
        // A copy, so that a small value does not keep its segment in memory.
        Ok(rows.0.binary_search_by(|row| row.0[..].cmp(key)).ok().map(|at| Bytes::copy_from_slice(&rows.0[at].1)))
    }

    /// Runs a query of the catalog on a thread that may wait for downloads.
    pub(super) async fn query<T: Send + 'static>(
        self: &Arc<Self>,
        query: impl FnOnce(&dyn StateRead) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, RepositoryError> {
        let view = View { table: self.clone(), runtime: Handle::current(), failure: Mutex::new(None) };
        blocking(move || query(&view).map_err(|error| view.failure.lock().take().unwrap_or_else(|| error.into())))
            .await?
    }

    /// The last segment that begins at or before a key, or else the first one.
    async fn locate(&self, key: &[u8]) -> Result<usize, RepositoryError> {
        let (mut low, mut high) = (0, self.segments.len());
        while high - low > 1 {
            let middle = low.midpoint(high);
            if self.first_key(middle).await? <= key {
                low = middle;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }

    async fn first_key(&self, segment: usize) -> Result<&[u8], RepositoryError> {
        let (blob, known) = &self.segments[segment];
        if let Some(key) = known.get() {
            return Ok(key);
        }
        let rows = self.cache.get(*blob).await?;
        let (key, _) = rows.0.first().ok_or_else(|| unverified("a segment is empty"))?;
        Ok(known.get_or_init(|| key.to_vec()))
    }
}

/// A table as the catalog's queries read it.
struct View {
    table: Arc<SegmentTable>,
    runtime: Handle,
    /// The cause of a `ReadError`, which holds only text.
    failure: Mutex<Option<RepositoryError>>,
}

impl View {
    fn wait<T>(&self, read: impl Future<Output = Result<T, RepositoryError>>) -> Result<T, ReadError> {
        self.runtime.block_on(read).map_err(|error| ReadError(self.failure.lock().insert(error).to_string()))
    }
}

impl StateRead for View {
    fn get(&self, _: Table, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.wait(self.table.get(key))
    }

    fn scan(&self, _: Table, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), ReadError> {
        for (blob, _) in &self.table.segments[self.wait(self.table.locate(start))?..] {
            let rows = self.wait(self.table.cache.get(*blob))?;
            for (key, value) in &rows.0[rows.0.partition_point(|row| row.0[..] < *start)..] {
                if (!end.is_empty() && key[..] >= *end) || visit(key, value).is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

/// Keeps downloaded segments. Small bodies are stored in the order of their writes and restored in that of their keys, so a segment
/// is needed many times.
pub(super) struct SegmentCache {
    repository: Repository,
    memory: Cache<[u8; 32], Arc<Rows>>,
    spool: Arc<Spool>,
}

impl SegmentCache {
    pub(super) fn new(repository: Repository, file: File) -> Self {
        let spool = Spool { file, key: repository.key.clone(), len: AtomicU64::new(0), offsets: Mutex::default() };
        Self { repository, memory: Cache::new(CACHED_SEGMENTS), spool: Arc::new(spool) }
    }

    async fn get(&self, blob: Reference) -> Result<Arc<Rows>, RepositoryError> {
        self.memory.get_or_insert_async(&blob.digest, Box::pin(self.load(blob))).await
    }

    async fn load(&self, blob: Reference) -> Result<Arc<Rows>, RepositoryError> {
        let (reader, writer) = (self.spool.clone(), self.spool.clone());
        let bytes = match blocking(move || reader.read(blob)).await? {
            Some(bytes) => bytes,
            None => {
                let bytes = self.repository.get(blob).await?;
                let write = move || {
                    writer.write(blob, &bytes);
                    bytes
                };
                blocking(write).await?
            }
        };
        Ok(Arc::new(Rows::parse(bytes)?))
    }
}

/// Encrypted segments in a temporary file. It is only a cache, so its failures cost a download and nothing else.
struct Spool {
    file: File,
    key: BackupKey,
    len: AtomicU64,
    offsets: Mutex<HashMap<[u8; 32], u64>>,
}

impl Spool {
    fn read(&self, blob: Reference) -> Option<Vec<u8>> {
        let offset = *self.offsets.lock().get(&blob.digest)?;
        let mut sealed = vec![0; blob.len as usize + OVERHEAD_LEN];
        self.file.read_exact_at(&mut sealed, offset).ok()?;
        self.key.cipher.open(&Self::name(blob), &sealed)
    }

    fn write(&self, blob: Reference, bytes: &[u8]) {
        let len = (bytes.len() + OVERHEAD_LEN) as u64;
        let offset = self.len.fetch_add(len, Ordering::Relaxed);
        if may_grow(offset + len, || self.free_len())
            && self.file.write_all_at(&self.key.cipher.seal(&Self::name(blob), bytes), offset).is_ok()
        {
            self.offsets.lock().insert(blob.digest, offset);
        }
    }

    fn free_len(&self) -> u64 {
        rustix::fs::fstatvfs(&self.file).map_or(0, |volume| volume.f_bavail.saturating_mul(volume.f_frsize))
    }

    fn name(blob: Reference) -> String {
        format!("spool/{}", hex::encode(blob.digest))
    }
}

/// Whether a spool may grow to `len` bytes. A segment that it lacks is downloaded again for almost every body in it, so a large
/// spool takes up to half of the free space.
fn may_grow(len: u64, free_len: impl FnOnce() -> u64) -> bool {
    len <= SPOOL_LEN_GRANTED || len <= free_len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_spool_leaves_as_much_free_as_it_takes() {
        assert!(may_grow(SPOOL_LEN_GRANTED, || 0));
        assert!(may_grow(100 << 30, || 100 << 30));
        assert!(!may_grow(100 << 30, || 99 << 30));
    }
}
