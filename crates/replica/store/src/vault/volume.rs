//! One place that holds files: the data directory or a disk. Operations on a disk are limited, timed and counted.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use types::limits::CHUNK_LEN;
use types::object::Chunk;

use super::calls::{Call, Kind};
use super::contents::Contents;
use super::directory::{ReadOptions, Verified};
use super::disk::{Disk, VAULT};
use super::excerpt::Excerpt;
use super::flushes::SharedFlushes;
use super::name::Name;
use super::slots::Slots;
use super::space::{InFlight, Limit};
use super::status::DrainStatus;
use super::tag::TagKey;
use super::{VaultError, blocking, directory, io_failed, prepare};
use crate::disk::Outstanding;
use crate::external::PieceName;

pub(super) struct Volume {
    /// The vault directory.
    pub(super) folder: Arc<Path>,
    /// `None` for the data directory. The node cannot run without that, so it has no health of its own.
    pub(super) disk: Option<Arc<Disk>>,
    pub(super) drain: Mutex<Option<DrainStatus>>,
    /// The hash of the path, for ranking.
    pub(super) seed: u64,
    pub(super) running: Outstanding,
    pub(super) slots: Arc<Slots>,
    /// Whether listings remove what a crash left half written. Offline tools change nothing.
    is_served: bool,
    pub(super) in_flight: Arc<InFlight>,
    flushes: Arc<SharedFlushes>,
    changes: Arc<Changes>,
}

/// Writes and removals run on threads, and so outlive a caller that stops waiting.
#[derive(Default)]
struct Changes {
    is_closed: AtomicBool,
    /// Each change holds a read lock.
    running: RwLock<()>,
}

impl Volume {
    pub(super) fn data_directory(folder: &Path, slots: Slots, is_served: bool) -> Arc<Self> {
        Arc::new(Self {
            folder: folder.into(),
            disk: None,
            drain: Mutex::default(),
            seed: 0,
            running: Outstanding::default(),
            slots: Arc::new(slots),
            is_served,
            in_flight: Arc::default(),
            flushes: Arc::default(),
            changes: Arc::default(),
        })
    }

    pub(super) fn on_disk(disk: Arc<Disk>, is_draining: bool) -> Arc<Self> {
        Arc::new(Self {
            folder: disk.path.join(VAULT).into(),
            seed: xxhash_rust::xxh3::xxh3_64(disk.path.as_os_str().as_encoded_bytes()),
            running: disk.calls.running.clone(),
            slots: disk.slots.clone(),
            is_served: disk.is_served,
            disk: Some(disk),
            drain: Mutex::new(is_draining.then(DrainStatus::default)),
            in_flight: Arc::default(),
            flushes: Arc::default(),
            changes: Arc::default(),
        })
    }

    pub(super) fn is_draining(&self) -> bool {
        self.drain.lock().is_some()
    }

    pub(super) fn is_healthy(&self) -> bool {
        self.disk.as_ref().is_none_or(|disk| disk.fault().is_none())
    }

    pub(super) fn is_readable(&self) -> bool {
        self.disk.as_ref().and_then(|disk| disk.fault()).is_none_or(|(condition, _)| condition.is_readable())
    }

    /// The free bytes of a disk at its last write or check.
    pub(super) fn free_len(&self) -> Option<u64> {
        self.disk.as_ref().map(|disk| disk.usage.lock().usable_len())
    }

    pub(super) async fn write(
        &self,
        name: Name,
        contents: Contents,
        limit: Limit,
        key: Option<Arc<TagKey>>,
    ) -> Result<(), VaultError> {
        let (len, contents) = (contents.total_len() as u64, Arc::new(contents));
        let (borrowed, flushes, slots) = (Arc::downgrade(&contents), self.flushes.clone(), self.slots.clone());
        let in_flight = self.in_flight.clone();
        let written = self.change(Kind::Write(len.min(nominal_len(name))), move |folder, disk, call| {
            check_mounted(folder, disk)?;
            let measure = || disk.map_or_else(|| crate::disk::measure(folder), Disk::measure);
            let _claim = in_flight.claim(folder, (limit, len), measure)?;
            // The wait for the other writes of a shared flush must not add to this write's time.
            let write = || directory::write(folder, &slots, name, &borrowed, key.as_deref()).map(|()| call.progress());
            let written = flushes.run(name, write, || directory::flush_name(folder, name));
            if let (Some(disk), Err(VaultError::Full(_))) = (disk, &written) {
                disk.usage.lock().refused();
            }
            // The disk may have gone since the first check, and the file then lies under its mount point.
            check_mounted(folder, disk).and(written)
        });
        let written = written.await;
        drop(contents);
        match (&self.disk, &written) {
            (Some(disk), Ok(())) => disk.usage.lock().written_len += len,
            (Some(disk), Err(error @ VaultError::Io { .. })) => disk.note_failure(error),
            _ => {}
        }
        written
    }

    /// Flushes the directory of a file. Its contents were flushed before it got its name.
    pub(super) async fn flush_name(&self, name: Name) -> Result<(), VaultError> {
        let flushed = self.run(Kind::Write(0), move |folder, _, _| directory::flush_name(folder, name)).await;
        if let (Some(disk), Err(error @ VaultError::Io { .. })) = (&self.disk, &flushed) {
            disk.note_failure(error);
        }
        flushed
    }

    pub(super) async fn read(&self, name: Name, options: ReadOptions) -> Result<Verified, VaultError> {
        let expected_len = options.len.unwrap_or(u64::MAX).min(nominal_len(name));
        self.read_with(expected_len, move |folder| directory::read(folder, name, &options), |read| read.contents_len)
            .await
    }

    /// Reads a range of a file. It takes the permits of the whole file, which may have to be read.
    pub(super) async fn read_excerpt(
        &self,
        name: Name,
        read: impl FnOnce(&Path) -> Result<Excerpt, VaultError> + Send + 'static,
    ) -> Result<Excerpt, VaultError> {
        self.read_with(nominal_len(name), read, |excerpt| excerpt.read_len).await
    }

    async fn read_with<T: Send + 'static>(
        &self,
        expected_len: u64,
        read: impl FnOnce(&Path) -> Result<T, VaultError> + Send + 'static,
        len_of: fn(&T) -> usize,
    ) -> Result<T, VaultError> {
        let read = self.run(Kind::Read(expected_len), move |folder, _, _| read(folder)).await;
        match (&self.disk, &read) {
            (Some(disk), Ok(found)) => disk.usage.lock().read_len += len_of(found) as u64,
            (Some(disk), Err(VaultError::Io { .. } | VaultError::Damaged(_))) => disk.note_damage(),
            _ => {}
        }
        read
    }

    /// Tags a data shard whose file has these bytes. A failure only makes later reads slower.
    pub(super) async fn tag_shard(&self, name: PieceName, chunk: Chunk, file: Bytes, key: Arc<TagKey>) {
        let tagged = self.run(Kind::Read(nominal_len(Name::Shard(name))), move |folder, _, _| {
            directory::tag_shard(folder, name, chunk, &file, &key);
            Ok(())
        });
        let _ = tagged.await;
    }

    /// Those of the names that it holds.
    pub(super) async fn holds(&self, names: Vec<Name>) -> Result<Vec<Name>, VaultError> {
        self.run(Kind::Lookup, move |folder, _, _| {
            let found = |name| directory::contains(folder, name).map(|is_held| is_held.then_some(name)).transpose();
            names.into_iter().filter_map(found).collect()
        })
        .await
    }

    /// The lengths of those of the names that it holds.
    pub(super) async fn lengths(&self, names: Vec<Name>) -> Result<Vec<(Name, u64)>, VaultError> {
        self.run(Kind::Bulk, move |folder, disk, call| {
            let mut found = Vec::new();
            for name in names {
                call.progress();
                let file = folder.join(name.path());
                let len = directory::stored_len(&file, name).map_err(|error| io_failed(&file, &error))?;
                found.extend(len.map(|len| (name, len)));
            }
            check_mounted(folder, disk).map(|()| found)
        })
        .await
    }

    pub(super) async fn list(&self, prefix: u8) -> Result<Vec<(Name, u64)>, VaultError> {
        let (slots, is_served) = (self.slots.clone(), self.is_served);
        let listed = self.run(Kind::Bulk, move |folder, disk, call| {
            let comparison = slots.compare(folder, prefix);
            let listed = directory::list(folder, prefix, is_served.then_some(&slots), call);
            // An empty mount point must not pass for an empty disk.
            check_mounted(folder, disk).and(listed).inspect(|files| comparison.finish(files))
        });
        let listed = listed.await;
        if let (Some(disk), Err(error @ VaultError::Io { .. })) = (&self.disk, &listed) {
            disk.note_failure(error);
        }
        listed
    }

    /// The prefixes whose slots are unknown, or whose directories something else has changed.
    pub(super) async fn doubtful_prefixes(&self) -> Result<Vec<u8>, VaultError> {
        let slots = self.slots.clone();
        self.run(Kind::Lookup, move |folder, disk, call| {
            check_mounted(folder, disk)?;
            slots.resume();
            let prefixes = (0..=u8::MAX).inspect(|_| call.progress());
            Ok(prefixes.filter(|prefix| !slots.is_current(folder, *prefix)).collect())
        })
        .await
    }

    pub(super) async fn remove(&self, names: Arc<[Name]>) -> Result<(), VaultError> {
        let slots = self.slots.clone();
        let removed = self.change(Kind::Bulk, move |folder, disk, call| {
            check_mounted(folder, disk)?;
            for name in names.iter() {
                call.progress();
                if let (true, Some(disk)) = (directory::remove(folder, &slots, *name)?, disk) {
                    disk.usage.lock().removed();
                }
            }
            // The files are also missing from a mount point whose disk has gone since the first check.
            check_mounted(folder, disk)
        });
        let removed = removed.await;
        if let (Some(disk), Err(error @ VaultError::Io { .. })) = (&self.disk, &removed) {
            disk.note_failure(error);
        }
        removed
    }

    /// Flushes the directories from which files have been removed.
    pub(super) async fn flush_removals(&self) -> Result<(), VaultError> {
        let slots = self.slots.clone();
        self.run(Kind::Bulk, move |folder, disk, call| {
            for prefix in (0..=u8::MAX).filter(|prefix| slots.take_removals(*prefix)) {
                call.progress();
                directory::flush_prefix(folder, prefix)?;
            }
            check_mounted(folder, disk)
        })
        .await
    }

    pub(super) async fn check_mounted(&self) -> Result<(), VaultError> {
        self.run(Kind::Lookup, |folder, disk, _| check_mounted(folder, disk)).await
    }

    pub(super) async fn identity(&self) -> Result<(u64, u64), VaultError> {
        self.run(Kind::Lookup, |folder, _, _| directory::identity(folder).map_err(|error| io_failed(folder, &error)))
            .await
    }

    /// Refuses further changes, waits for the running ones unless the disk is faulty, and unlocks the disk. Blocks.
    pub(super) fn close(&self, deadline: Instant) {
        self.changes.is_closed.store(true, Ordering::SeqCst);
        if self.is_healthy() {
            drop(self.changes.running.try_write_until(deadline));
        }
        self.slots.close();
        if let Some(disk) = &self.disk {
            disk.close();
        }
    }

    fn change(
        &self,
        kind: Kind,
        act: impl FnOnce(&Path, Option<&Disk>, &Call) -> Result<(), VaultError> + Send + 'static,
    ) -> impl Future<Output = Result<(), VaultError>> {
        let changes = self.changes.clone();
        self.run(kind, move |folder, disk, call| {
            let _running = changes.running.read();
            if changes.is_closed.load(Ordering::SeqCst) {
                return Err(VaultError::Offline(format!("{} has been closed", folder.display())));
            }
            act(folder, disk, call)
        })
    }

    async fn run<T: Send + 'static>(
        &self,
        kind: Kind,
        act: impl FnOnce(&Path, Option<&Disk>, &Call) -> Result<T, VaultError> + Send + 'static,
    ) -> Result<T, VaultError> {
        let folder = self.folder.clone();
        let Some(disk) = &self.disk else {
            let running = self.running.clone();
            return blocking(&self.folder, move || act(&folder, None, &running.begin())).await;
        };
        let shared = disk.clone();
        let result = Box::pin(disk.calls.run(kind, move |call| act(&folder, Some(&shared), call))).await;
        result.unwrap_or_else(|error| Err(disk.offline(&disk.fault().map_or(error.to_string(), |fault| fault.1))))
    }
}

/// The length of a full chunk, or of a shard's part of it. Counting the hashes that follow would cost a shard a further permit.
fn nominal_len(name: Name) -> u64 {
    match name {
        Name::Chunk(_) => CHUNK_LEN as u64,
        Name::Shard(name) => CHUNK_LEN as u64 / u64::from(name.shape.data.max(1)),
    }
}

fn check_mounted(folder: &Path, disk: Option<&Disk>) -> Result<(), VaultError> {
    disk.map_or_else(|| prepare::check_mounted(folder), Disk::check_mounted)
}
