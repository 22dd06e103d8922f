//! Keeps long inline bodies in pack files beside the rows, once for all keys that have the same bytes.
//!
//! Packs are local to a member: the table of bodies reads the same with or without them. Their index is part of the
//! database, so it changes atomically with the other rows. Layout: `docs/internals/formats/state.md`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use types::state::{ReadError, Table, Write};

use super::StateError;
use super::rows::{Change, RowStore, Rows, Space};
use crate::disk::Disk;

mod collector;
mod files;
mod index;
mod migration;
mod readers;
mod rebuild;
#[cfg(test)]
mod tests;
mod view;
mod write;

use collector::Collector;
use files::{Appender, PackFiles};
pub(super) use index::link_to_nothing;
use migration::Migration;
use readers::{Pin, Readers};
pub use rebuild::NamedBodies;
pub(super) use view::View;
use write::Batch;

/// Inline bodies of at least this length are packed.
pub const PACKED_LEN_MIN: usize = 4096;
/// Compaction and migration leave this much free for the batch that ends them.
const SPARE_LEN: u64 = 1 << 20;

/// The result of one step of background work.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Progress {
    /// Nothing was due.
    Idle,
    /// More may be due.
    Worked,
    /// An old view, such as that of a backup, still needs the space that the work would free.
    WaitsForReaders,
}

/// The size of the pack files.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PackStats {
    /// The number of files.
    pub files: u64,
    /// Their bytes.
    pub len: u64,
    /// Those of them that belong to no object.
    pub dead_len: u64,
}

/// A database of rows together with its pack files.
pub(super) struct Packs<S: RowStore> {
    shared: Shared<S>,
    /// Whether long bodies go into packs. Changes only under `writing`.
    is_enabled: AtomicBool,
    is_migrated: AtomicBool,
    collector: Mutex<Collector<S>>,
    migration: Mutex<Migration>,
}

/// What writes, collection and migration all use.
struct Shared<S> {
    rows: S,
    files: Arc<PackFiles>,
    readers: Readers,
    /// Held from the first read of the index until the commit that changes it. New bodies go to its appender.
    writing: Mutex<Appender>,
}

impl<S> Shared<S> {
    /// Background work may use the reserve, because it frees more than it writes.
    fn admit(&self, len: u64) -> Result<(), StateError> {
        let free_len = self.files.disk.free_len().map_err(|error| self.files.failed_directory(error))?;
        if free_len < len + SPARE_LEN { Err(StateError::Full(self.files.disk.locate(""))) } else { Ok(()) }
    }
}

impl<S: RowStore> Packs<S> {
    /// Changes no file.
    pub(super) fn open(rows: S, disk: Arc<dyn Disk>, pack_len: u64, is_enabled: bool) -> Result<Self, StateError> {
        let files = Arc::new(PackFiles::new(disk, pack_len));

        let packs = Self {
            shared: Shared { rows, files, readers: Readers::default(), writing: Mutex::default() },
            is_enabled: AtomicBool::new(is_enabled),
            is_migrated: AtomicBool::new(false),
            collector: Mutex::new(Collector::new()),
            migration: Mutex::default(),
        };
        packs.reload().map(|()| packs)
    }

    /// Reads the usage of all packs and the position of the migration, at the start or after the files and the index of another state were added.
    pub(super) fn reload(&self) -> Result<(), StateError> {
        let files = &self.shared.files;
        let migration = Migration::load(&self.shared.rows);
        self.is_migrated.store(migration.is_done(), Ordering::Relaxed);
        *self.migration.lock() = migration;
        files.load(rebuild::usages(&self.shared.rows, files)?)
    }

    /// See [`rebuild::rebuild`].
    pub(super) fn rebuild(
        &self,
        old: &dyn Rows,
        bodies: &NamedBodies<'_>,
        goes_on: &dyn Fn() -> bool,
    ) -> Result<Result<usize, ReadError>, StateError> {
        self.reload()?;
        rebuild::rebuild(&self.shared, old, bodies, goes_on)
    }

    pub(super) fn rows(&self) -> &S {
        &self.shared.rows
    }

    pub(super) fn view(&self) -> View<S::View> {
        View::new(self.shared.readers.pin(), self.shared.rows.view(), self.shared.files.clone())
    }

    /// A view that keeps no pack, so it must not be asked for packed bytes.
    pub(super) fn view_of_rows(&self) -> View<S::View> {
        View::new(Pin::default(), self.shared.rows.view(), self.shared.files.clone())
    }

    pub(super) fn enable(&self) {
        let _writing = self.shared.writing.lock();
        self.is_enabled.store(true, Ordering::Relaxed);
    }

    /// Whether all long bodies are in packs.
    pub(super) fn is_migrated(&self) -> bool {
        self.is_migrated.load(Ordering::Relaxed)
    }

    pub(super) fn stats(&self) -> PackStats {
        self.shared.files.usage.lock().values().fold(PackStats::default(), |all, pack| PackStats {
            files: all.files + 1,
            len: all.len + pack.len,
            dead_len: all.dead_len + pack.dead_len(),
        })
    }

    pub(super) fn apply(&self, writes: Vec<Write>, applied: Vec<u8>) -> Result<(), StateError> {
        let Shared { rows, files, writing, .. } = &self.shared;
        let mut appender = writing.lock();
        let is_long = |write: &Write| {
            write.table == Table::Bodies && write.value.as_ref().is_some_and(|bytes| bytes.len() >= PACKED_LEN_MIN)
        };
        // Without any pack, a short body needs no lookup in the index.
        let uses_index =
            self.is_enabled.load(Ordering::Relaxed) && (!files.usage.lock().is_empty() || writes.iter().any(is_long));
        let (mut batch, mut changes) = (Batch::new(rows, files, &mut appender), Vec::with_capacity(writes.len()));
        let links = writes.iter().filter(|write| write.table == Table::Links);
        let links: BTreeMap<Bytes, Bytes> =
            links.filter_map(|link| Some((link.key.clone(), link.value.clone()?))).collect();
        // Links come first, because the same batch may delete the last other key of their body.
        let (linked, writes): (Vec<Write>, Vec<Write>) = writes.into_iter().partition(|write| {
            write.table == Table::Bodies
                && write.value.as_ref().is_some_and(Bytes::is_empty)
                && links.contains_key(&write.key)
        });
        linked.into_iter().try_for_each(|write| batch.link(write.key.clone(), &links[&write.key]))?;
        for Write { table, key, value } in writes.into_iter().filter(|write| write.table != Table::Links) {
            if uses_index && table == Table::Bodies {
                batch.write(key, value)?;
            } else {
                changes.push(Change { space: Space::Table(table), key, value });
            }
        }
        batch.commit(changes, Some(applied))
    }

    /// See [`Batch::repair`].
    pub(super) fn repair(&self, bytes: &[u8]) -> Result<bool, StateError> {
        let mut appender = self.shared.writing.lock();
        let mut batch = Batch::new(&self.shared.rows, &self.shared.files, &mut appender);
        if batch.repair(bytes)? { batch.commit(Vec::new(), None).map(|()| true) } else { Ok(false) }
    }

    /// See [`Collector::step`].
    pub(super) fn collect(&self, is_urgent: bool) -> Result<Progress, StateError> {
        self.collector.lock().step(&self.shared, is_urgent)
    }

    /// See [`Collector::wipe`].
    pub(super) fn wipe(&self, timeout: Duration, goes_on: &dyn Fn() -> bool) -> Result<bool, StateError> {
        self.collector.lock().wipe(&self.shared, timeout, goes_on)
    }

    /// See [`Migration::step`].
    pub(super) fn migrate(&self) -> Result<(Progress, u64), StateError> {
        if !self.is_enabled.load(Ordering::Relaxed) {
            return Ok((Progress::Idle, 0));
        }
        let mut migration = self.migration.lock();
        let step = migration.step(&self.shared)?;
        self.is_migrated.store(migration.is_done(), Ordering::Relaxed);
        Ok(step)
    }

    /// Drops the packs from the page cache.
    pub(super) fn evict(&self) {
        let packs: Vec<u64> = self.shared.files.usage.lock().keys().copied().collect();
        packs.into_iter().for_each(|pack| self.shared.files.evict(pack));
    }

    /// Calls `capture` while no batch runs, and then `keep` with the name of each pack that the captured rows may refer to.
    /// Those packs never grow again, so another state can share them.
    pub(super) fn share<T>(
        &self,
        capture: impl FnOnce(&S) -> Result<T, StateError>,
        mut keep: impl FnMut(&str) -> Result<(), StateError>,
    ) -> Result<T, StateError> {
        let mut collector = self.collector.lock();
        collector.close();
        let mut appender = self.shared.writing.lock();
        appender.close();
        let captured = capture(&self.shared.rows)?;
        let usage = self.shared.files.usage.lock().clone();
        drop(appender);
        usage.into_iter().filter(|(_, usage)| usage.live_len > 0).try_for_each(|(pack, _)| keep(&files::name(pack)))?;
        Ok(captured)
    }
}
