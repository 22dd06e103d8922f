//! Adds, drains, replaces and removes disks while the vault is in use, and reports on them. The changes block.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::calls::Call;
use super::disk::{Disk, IN_USE, VAULT, with_advice};
use super::registry::{DiskId, Entry, Registry, Role};
use super::status::{DiskStatus, DrainStatus};
use super::volume::Volume;
use super::{Vault, VaultError, directory, io_failed, prepare};
use crate::marker::Marker;

/// The most disks of one node.
pub const DISKS_MAX: usize = 64;
/// Removed paths that are remembered.
const REMOVED_MAX: usize = 256;
const PATH_LEN_MAX: usize = 1024;
const MARKER_LEN_MAX: u64 = 256;

/// Why the set of disks was not changed.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// The node has no disk at this path.
    #[error("this node has no disk {}", .0.display())]
    Unknown(PathBuf),
    /// The directory cannot serve as a disk.
    #[error("{} cannot be used as a disk: {reason}", path.display())]
    Unusable {
        /// The directory.
        path: PathBuf,
        /// Why not.
        reason: String,
    },
    /// The disk may hold files that no other disk has.
    #[error("the disk {} has not been drained; drain it first, or force the removal if it is lost", .0.display())]
    NotDrained(PathBuf),
    /// A disk that works is not replaced in place.
    #[error("the disk {} still has its marker; mount the new, empty disk there first", .0.display())]
    InService(PathBuf),
    /// The list of disks could not be written.
    #[error(transparent)]
    Vault(#[from] VaultError),
}

impl Vault {
    /// The status of each disk. Does no IO on them.
    #[must_use]
    pub fn disks(&self) -> Vec<DiskStatus> {
        let volumes = self.volumes.disks.read().clone();
        if volumes.is_empty() {
            return Vec::new();
        }
        let folder = self.volumes.folder();
        let data = (fs::metadata(folder).ok().map(|metadata| metadata.dev()), folder.parent().unwrap_or(folder));
        let mut devices = vec![data];
        let mut statuses = Vec::new();
        for (volume, disk) in volumes.iter().filter_map(|volume| Some((volume, volume.disk.as_ref()?))) {
            let status = disk.status(self.limit());
            let device = disk.device().filter(|_| status.condition.is_readable());
            let shared = devices.iter().find(|(other, _)| device.is_some() && *other == device);
            let shares_file_system_with = shared.map(|(_, path)| path.to_path_buf());
            statuses.push(DiskStatus { drain: volume.drain.lock().clone(), shares_file_system_with, ..status });
            devices.push((device, &disk.path));
        }
        statuses
    }

    /// Disks that take writes now, full ones included. Without disks, the data directory counts as one.
    #[must_use]
    pub fn healthy_disks(&self) -> usize {
        self.volumes.writable().len()
    }

    /// Disks that are not draining, whatever their health. Without any, the data directory counts as one.
    #[must_use]
    pub fn configured_disks(&self) -> usize {
        self.volumes.active().len()
    }

    /// A number that rises whenever a disk is added, drained, replaced or removed.
    #[must_use]
    pub fn disk_changes(&self) -> u64 {
        self.volumes.changes.load(Ordering::SeqCst)
    }

    /// Names the disks that are out of service, if any. A missing file may be on one of them.
    #[must_use]
    pub fn outage(&self) -> Option<String> {
        self.volumes.outage()
    }

    /// Starts a health check of each disk, frees the buffers of an idle vault, and returns at once. Call it about once a second.
    pub fn check_disks(&self) {
        self.volumes.buffers.release_if_idle();
        let disks: Vec<_> = self.volumes.disks.read().iter().filter_map(|volume| volume.disk.clone()).collect();
        for disk in disks {
            disk.start_check();
        }
    }

    /// Ends all writes and removals, and unlocks the disks for the next process. Blocks for up to five seconds.
    pub fn close(&self) {
        let deadline = Instant::now() + Duration::from_secs(5);
        self.volumes.all().iter().for_each(|volume| volume.close(deadline));
    }

    /// Empties the disks of a vault that is about to be deleted, so that another one can use them.
    pub fn release_disks(folder: &Path) -> Result<(), VaultError> {
        let Some(registry) = Registry::load(folder)? else { return Ok(()) };
        for Entry { path, id, .. } in &registry.disks {
            if let Ok(Ok(())) = registry.marker(*id).check_directory(path) {
                let removed =
                    fs::remove_dir_all(path.join(VAULT)).and_then(|()| fs::remove_file(path.join(Marker::NAME)));
                removed.map_err(|error| io_failed(path, &error))?;
            }
        }
        Ok(())
    }

    /// Adds a disk that the node's settings name, and creates its directory, unless the path is or was one of its disks.
    /// Returns `false` if that disk has been removed.
    pub fn configure_disk(&self, path: &Path) -> Result<bool, DiskError> {
        let path = normalize(path)?;
        let role = self.volumes.registry.lock().as_ref().and_then(|registry| registry.role(&path));
        match role {
            Some(role) => Ok(role != Role::Removed),
            None => self.add(&path, true).map(|()| true),
        }
    }

    /// Adds an empty directory, or an earlier disk of this node. For a disk that it has, this ends the drain.
    pub fn add_disk(&self, path: &Path) -> Result<(), DiskError> {
        self.add(&normalize(path)?, false)
    }

    /// A path in the form that [`Vault::disks`] reports.
    pub fn disk_path(path: &Path) -> Result<PathBuf, DiskError> {
        normalize(path)
    }

    /// Stops writes to a disk. [`Vault::move_files`] then empties it.
    pub fn drain_disk(&self, path: &Path) -> Result<(), DiskError> {
        let path = normalize(path)?;
        let mut registry = self.volumes.registry.lock();
        let volume = self.find(&path)?;
        self.record(&mut registry, &path, Role::Draining, None)?;
        volume.drain.lock().get_or_insert_with(DrainStatus::default);
        self.volumes.changes.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    /// Forgets a disk. Without `force`, it must have been drained. Nothing on it is deleted.
    pub fn remove_disk(&self, path: &Path, force: bool) -> Result<(), DiskError> {
        let path = normalize(path)?;
        let mut registry = self.volumes.registry.lock();
        let volume = self.find(&path)?;
        if !force && !volume.drain.lock().as_ref().is_some_and(|drain| drain.is_done) {
            return Err(DiskError::NotDrained(path));
        }
        self.record(&mut registry, &path, Role::Removed, None)?;
        self.swap(Some(&volume), None);
        Ok(())
    }

    /// Takes the directory at the path of a lost disk into service in its place. It is empty, or another disk of this node.
    pub fn replace_disk(&self, path: &Path) -> Result<(), DiskError> {
        let path = normalize(path)?;
        let mut registry = self.volumes.registry.lock();
        let (old, known) = (self.find(&path)?, registry.clone().unwrap_or_else(Registry::new));
        let (id, data) = (rand::random(), self.volumes.folder().to_owned());
        let present = old.disk.as_ref().map(|disk| disk.marker.clone());
        let disk = self.volumes.new_disk(&path, &known, id);
        run(&disk, move |disk, call| match present.map(|marker| marker.check_directory(&disk.path)) {
            Some(Ok(Ok(()))) => Err(DiskError::InService(disk.path.clone())),
            _ => initialize(disk, &known, &data, call),
        })?;
        self.record(&mut registry, &path, Role::Active, Some(id)).inspect_err(|_| disk.close())?;
        self.swap(Some(&old), Some(Volume::on_disk(disk, false)));
        Ok(())
    }

    fn add(&self, path: &Path, creates: bool) -> Result<(), DiskError> {
        let mut registry = self.volumes.registry.lock();
        if let Ok(volume) = self.find(path) {
            self.record(&mut registry, path, Role::Active, None)?;
            // A new volume, so that a pass that began during the drain cannot declare a later drain done.
            let resumed = volume.disk.clone().filter(|_| volume.is_draining()).map(|disk| Volume::on_disk(disk, false));
            let mut disks = self.volumes.disks.write();
            if let Some((known, resumed)) = disks.iter_mut().find(|known| Arc::ptr_eq(known, &volume)).zip(resumed) {
                *known = resumed;
                self.volumes.changes.fetch_add(1, Ordering::SeqCst);
            }
            return Ok(());
        }
        self.check_new(path)?;
        let known = registry.clone().unwrap_or_else(Registry::new);
        // The owner is durable before any marker names it.
        known.save(self.volumes.folder())?;
        *registry = Some(known.clone());
        let (id, data) = (rand::random(), self.volumes.folder().to_owned());
        let disk = self.volumes.new_disk(path, &known, id);
        run(&disk, move |disk, call| {
            if creates {
                fs::create_dir_all(&disk.path).map_err(|error| unusable(&disk.path, &with_advice(&error)))?;
                disk.path.parent().map_or(Ok(()), prepare::sync).map_err(|error| unusable(&disk.path, &error))?;
            }
            check_no_foreign_bodies(&disk.path, &data, call)?;
            initialize(disk, &known, &data, call)
        })?;
        self.record(&mut registry, path, Role::Active, Some(id)).inspect_err(|_| disk.close())?;
        self.swap(None, Some(Volume::on_disk(disk, false)));
        Ok(())
    }

    fn check_new(&self, path: &Path) -> Result<(), DiskError> {
        let disks = self.volumes.disks.read().clone();
        if disks.len() >= DISKS_MAX {
            return Err(unusable(path, &format_args!("a node has at most {DISKS_MAX} disks")));
        }
        let data = std::path::absolute(self.volumes.folder()).ok();
        let others = disks.iter().map(|volume| &*volume.folder).chain(data.as_deref()).filter_map(Path::parent);
        match others.into_iter().find(|other| other.starts_with(path) || path.starts_with(other)) {
            Some(other) => Err(unusable(path, &format_args!("it overlaps {}, which is in use", other.display()))),
            None => Ok(()),
        }
    }

    fn find(&self, path: &Path) -> Result<Arc<Volume>, DiskError> {
        let is_it = |volume: &&Arc<Volume>| volume.disk.as_ref().is_some_and(|disk| disk.path == path);
        self.volumes.disks.read().iter().find(is_it).cloned().ok_or_else(|| DiskError::Unknown(path.to_owned()))
    }

    fn record(
        &self,
        registry: &mut Option<Registry>,
        path: &Path,
        role: Role,
        id: Option<DiskId>,
    ) -> Result<(), DiskError> {
        let mut next = registry.clone().unwrap_or_else(Registry::new);
        let removed: Vec<_> = (0..next.disks.len()).filter(|index| next.disks[*index].role == Role::Removed).collect();
        if removed.len() >= REMOVED_MAX {
            next.disks.remove(removed[0]);
        }
        next.set(path, role, id);
        next.save(self.volumes.folder())?;
        *registry = Some(next);
        Ok(())
    }

    fn swap(&self, old: Option<&Arc<Volume>>, new: Option<Arc<Volume>>) {
        {
            let mut disks = self.volumes.disks.write();
            match old.and_then(|old| disks.iter().position(|known| Arc::ptr_eq(known, old))) {
                Some(position) => drop(disks.splice(position..=position, new)),
                None => disks.extend(new),
            }
        }
        self.volumes.changes.fetch_add(1, Ordering::SeqCst);
        if let Some(disk) = old.and_then(|old| old.disk.as_ref()) {
            disk.close();
            disk.slots.discard();
            // The tokens would otherwise be those from before the disk was added, although its files are gone.
            self.volumes.data_directory.slots.renew_tokens();
        }
    }
}

/// Runs `act` on a thread of the disk, so that a hung directory fails the change.
fn run(
    disk: &Arc<Disk>,
    act: impl FnOnce(&Disk, &Call) -> Result<(), DiskError> + Send + 'static,
) -> Result<(), DiskError> {
    let shared = disk.clone();
    let result = disk.calls.wait(&disk.calls.start_check(move |call| act(&shared, call)));
    result.unwrap_or_else(|error| Err(unusable(&disk.path, &error))).inspect_err(|_| disk.close())
}

/// Marks a directory as a disk of this node, and checks it. The marker is written last.
fn initialize(disk: &Disk, registry: &Registry, data_vault: &Path, call: &Call) -> Result<(), DiskError> {
    let (path, folder) = (&disk.path, disk.path.join(VAULT));
    let failed = |error: io::Error| unusable(path, &with_advice(&error));
    if !fs::metadata(path).map_err(failed)?.is_dir() {
        return Err(unusable(path, &"it is not a directory"));
    }
    check_not_alias(path, data_vault)?;
    match File::open(path.join(Marker::NAME)) {
        Ok(marker) => {
            let mut found = Vec::new();
            (&marker).take(MARKER_LEN_MAX).read_to_end(&mut found).map_err(failed)?;
            if !registry.owns(&found) {
                let reason = "its marker is damaged or belongs to another data directory; it may hold the last \
                              copies of objects, so name a new directory, which may be on the same disk";
                return Err(unusable(path, &reason));
            }
            if crate::disk::try_lock(marker, &path.join(Marker::NAME)).is_err() {
                return Err(unusable(path, &IN_USE));
            }
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            if !files::is_empty(path, &[VAULT]).map_err(failed)? {
                return Err(unusable(path, &"it is not empty"));
            }
            DirBuilder::new().recursive(true).mode(0o700).create(&folder).map_err(failed)?;
            prepare::make(&folder).map_err(failed)?;
        }
        Err(error) => return Err(failed(error)),
    }
    call.progress();
    disk.marker.write_directory(path).map_err(failed)?;
    call.progress();
    disk.check(call);
    disk.fault().map_or(Ok(()), |(_, reason)| Err(unusable(path, &reason)))
}

/// Through a link or a bind mount, every file would seem to be there twice, and one "duplicate" would be removed.
fn check_not_alias(path: &Path, data_vault: &Path) -> Result<(), DiskError> {
    match (directory::identity(&path.join(VAULT)), directory::identity(data_vault)) {
        (Ok(one), Ok(other)) if one == other => {
            Err(unusable(path, &"its `vault` is that of the data directory, through a link or a mount"))
        }
        _ => Ok(()),
    }
}

/// Without a marker, the bodies may be another node's, and garbage collection would delete them.
fn check_no_foreign_bodies(path: &Path, data_vault: &Path, call: &Call) -> Result<(), DiskError> {
    check_not_alias(path, data_vault)?;
    let folder = path.join(VAULT);
    if path.join(Marker::NAME).exists() || !folder.exists() {
        return Ok(());
    }
    for prefix in 0..=u8::MAX {
        if !directory::list(&folder, prefix, None, call)?.is_empty() {
            return Err(unusable(
                path,
                &"it holds bodies and has no marker; name a new directory, which may be on the same disk",
            ));
        }
    }
    Ok(())
}

/// The absolute form of a path. Symbolic links are not resolved: that would hang on a hung disk.
fn normalize(path: &Path) -> Result<PathBuf, DiskError> {
    let absolute = std::path::absolute(path).map_err(|error| unusable(path, &error))?;
    let mut normal = PathBuf::new();
    for component in absolute.components() {
        if component == Component::ParentDir {
            normal.pop();
        } else {
            normal.push(component);
        }
    }
    match normal.to_str() {
        Some(text) if text.len() <= PATH_LEN_MAX && !text.contains(char::is_control) => Ok(normal),
        _ => Err(unusable(path, &format_args!("a path is at most {PATH_LEN_MAX} bytes of printable UTF-8"))),
    }
}

fn unusable(path: &Path, reason: &dyn std::fmt::Display) -> DiskError {
    DiskError::Unusable { path: path.to_owned(), reason: reason.to_string() }
}
