//! The volumes of a vault, the order in which they are tried, and the locks that span them.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::VaultError;
use super::buffers::Buffers;
use super::calls::{Calls, Threads};
use super::disk::Disk;
use super::name::Name;
use super::registry::{DiskId, Registry, Role};
use super::slots::Slots;
use super::tag::TagKey;
use super::volume::Volume;

use crate::marker::Marker;

/// Damaged files whose disk is remembered.
const DAMAGED_MAX: usize = 256;
/// Stripes share this many locks.
const STRIPE_LOCKS: usize = 1024;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Serve,
    Inspect,
}

pub(super) struct Volumes {
    pub(super) data_directory: Arc<Volume>,
    pub(super) disks: RwLock<Vec<Arc<Volume>>>,
    /// Locked for the whole of a change to the set of disks.
    pub(super) registry: Mutex<Option<Registry>>,
    /// Changes of the registry since it was opened.
    pub(super) changes: AtomicU64,
    /// A move holds this exclusively and a removal shared, so that a move cannot bring back a removed file.
    pub(super) moving: tokio::sync::RwLock<()>,
    /// Raised between the copy and the removal of each move. A search that saw it change may have missed the file.
    pub(super) moves: AtomicU64,
    pub(super) tag_key: OnceLock<Arc<TagKey>>,
    pub(super) buffers: Buffers,
    /// Held while the slots are compared with the directories.
    pub(super) comparing: tokio::sync::Mutex<()>,
    /// The directory in which the slots are saved.
    holdings: Option<PathBuf>,
    stripes: Vec<tokio::sync::Mutex<()>>,
    /// The good copy is written over the damaged one, instead of to another disk.
    damaged: Mutex<VecDeque<(Name, u64)>>,
    threads: Threads,
    mode: Mode,
    timeout: Duration,
}

impl Volumes {
    /// Checks all disks at once. Blocks for at most the timeout of one system call, or of two if disks have moved.
    pub(super) fn open(
        folder: &Path,
        mode: Mode,
        timeout: Duration,
        holdings: Option<&Path>,
    ) -> Result<Self, VaultError> {
        let registry = Registry::load(folder)?;
        let volumes = Self {
            data_directory: Volume::data_directory(folder, open_slots(holdings, "data"), mode == Mode::Serve),
            disks: RwLock::default(),
            registry: Mutex::default(),
            moving: tokio::sync::RwLock::default(),
            changes: AtomicU64::new(0),
            moves: AtomicU64::new(0),
            tag_key: OnceLock::new(),
            buffers: Buffers::default(),
            comparing: tokio::sync::Mutex::default(),
            holdings: holdings.map(Path::to_owned),
            stripes: (0..STRIPE_LOCKS).map(|_| tokio::sync::Mutex::default()).collect(),
            damaged: Mutex::default(),
            threads: Threads::default(),
            mode,
            timeout,
        };
        let Some(mut registry) = registry else { return Ok(volumes) };
        if mode == Mode::Serve {
            registry.save_version(folder)?;
        }
        let disks = volumes.open_disks(&registry);
        if follow_markers(&mut registry, &disks) {
            disks.iter().for_each(|disk| disk.close());
            volumes.open_disks(&registry);
        }
        *volumes.registry.lock() = Some(registry);
        Ok(volumes)
    }

    fn open_disks(&self, registry: &Registry) -> Vec<Arc<Disk>> {
        let (mut disks, mut volumes, mut checks) = (Vec::new(), Vec::new(), Vec::new());
        for entry in registry.disks.iter().filter(|entry| entry.role != Role::Removed) {
            let disk = self.new_disk(&entry.path, registry, entry.id);
            checks.push(disk.start_check());
            volumes.push(Volume::on_disk(disk.clone(), entry.role == Role::Draining));
            disks.push(disk);
        }
        for (check, disk) in checks.iter().zip(&disks) {
            // The disk records the outcome.
            let _ = disk.calls.wait(check);
        }
        *self.disks.write() = volumes;
        disks
    }

    pub(super) fn new_disk(&self, path: &Path, registry: &Registry, id: DiskId) -> Arc<Disk> {
        let calls = Calls::new(self.threads.clone(), self.timeout);
        let slots = open_slots(self.holdings.as_deref(), &hex::encode(id));
        Disk::new(path.to_owned(), registry.marker(id), calls, slots, self.mode == Mode::Serve)
    }

    /// The vault directory in the data directory.
    pub(super) fn folder(&self) -> &Path {
        &self.data_directory.folder
    }

    pub(super) fn has_disks(&self) -> bool {
        !self.disks.read().is_empty()
    }

    /// The disks, and then the data directory.
    pub(super) fn all(&self) -> Vec<Arc<Volume>> {
        self.disks.read().iter().chain([&self.data_directory]).cloned().collect()
    }

    /// The volumes that are meant to hold the files, whatever their health: the disks that are not draining or, without
    /// any, the data directory. Failed disks never send bodies to the data directory, where they would crowd out the journal.
    pub(super) fn active(&self) -> Vec<Arc<Volume>> {
        let active: Vec<_> = self.disks.read().iter().filter(|disk| !disk.is_draining()).cloned().collect();
        if active.is_empty() { vec![self.data_directory.clone()] } else { active }
    }

    pub(super) fn is_active(&self, volume: &Arc<Volume>) -> bool {
        self.active().iter().any(|active| Arc::ptr_eq(active, volume))
    }

    /// The volumes that take writes.
    pub(super) fn writable(&self) -> Vec<Arc<Volume>> {
        self.active().into_iter().filter(|volume| volume.is_healthy()).collect()
    }

    /// Names the disks that are out of service.
    pub(super) fn outage(&self) -> Option<String> {
        let describe = |volume: &Arc<Volume>| {
            let disk = volume.disk.as_ref()?;
            let (condition, _) = disk.fault()?;
            Some(format!("the disk {} is out of service ({})", disk.path.display(), condition.name()))
        };
        let outages: Vec<String> = self.disks.read().iter().filter_map(describe).collect();
        (!outages.is_empty()).then(|| outages.join(", "))
    }

    /// Held while the disks for the shards of a chunk, or for its two copies, are chosen.
    pub(super) fn chunk_lock(&self, name: Name) -> &tokio::sync::Mutex<()> {
        let (placement, _, index) = name.chunk();
        let hash = xxh3_64_with_seed(&placement.0, index.into());
        &self.stripes[usize::try_from(hash % STRIPE_LOCKS as u64).unwrap_or(0)]
    }

    pub(super) fn note_damaged(&self, name: Name, volume: &Volume) {
        let mut damaged = self.damaged.lock();
        damaged.retain(|(known, _)| *known != name);
        damaged.truncate(DAMAGED_MAX - 1);
        damaged.push_front((name, volume.seed));
    }

    /// Sorts volumes from the best to the worst place for a file, by rendezvous hashing weighted with the free space above
    /// `reserve_len`. A disk comes first in proportion to that space, and a reader mostly finds the writer's order.
    pub(super) fn rank(&self, volumes: &mut [Arc<Volume>], name: Name, reserve_len: u64) {
        if volumes.len() < 2 {
            return;
        }
        let path = name.path();
        let damaged = self.damaged.lock().iter().find(|(known, _)| *known == name).map(|(_, seed)| *seed);
        volumes.sort_by_cached_key(|volume| {
            let weight = volume.free_len().map_or(0, |free| free.saturating_sub(reserve_len).max(1));
            let score = score(xxh3_64_with_seed(path.as_bytes(), volume.seed), weight);
            // The bits of non-negative floats sort like their values.
            std::cmp::Reverse((damaged == Some(volume.seed), score.to_bits()))
        });
    }
}

fn open_slots(holdings: Option<&Path>, volume: &str) -> Slots {
    Slots::open(holdings.map(|directory| directory.join(format!("{volume}.v1"))))
}

/// Gives each disk the path at which its marker was found, as after a reboot that swapped mount points. Returns whether any
/// has moved. The list is not saved, since the next start finds the same.
fn follow_markers(registry: &mut Registry, disks: &[Arc<Disk>]) -> bool {
    // A disk that is mounted twice keeps its first path.
    let is_in_place = |disk: &&Arc<Disk>| disk.fault().is_none_or(|(condition, _)| condition.is_readable());
    let mut placed: Vec<Marker> = disks.iter().filter(is_in_place).map(|disk| disk.marker.clone()).collect();
    let count = placed.len();
    for disk in disks {
        let Some(found) = disk.found_marker().filter(|found| !placed.contains(found)) else { continue };
        let entries = || registry.disks.iter().filter(|entry| entry.role != Role::Removed);
        let moved = entries().find(|entry| registry.marker(entry.id) == found).cloned();
        let expected = entries().find(|entry| entry.path == disk.path).cloned();
        if let Some((moved, expected)) = moved.zip(expected) {
            registry.set(&expected.path, moved.role, Some(moved.id));
            registry.set(&moved.path, expected.role, Some(expected.id));
            placed.push(found);
        }
    }
    placed.len() > count
}

fn score(hash: u64, weight: u64) -> f64 {
    let uniform = ((hash >> 12) as f64 + 0.5) / (1_u64 << 52) as f64;
    weight as f64 / -uniform.ln()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use types::Timestamp;
    use types::object::PlacementId;

    use super::*;
    use crate::vault::{ChunkName, Vault};

    #[test]
    fn disks_are_chosen_in_proportion_to_their_free_space_above_the_reserve() {
        let folder = tempfile::tempdir().unwrap();
        let volumes = Vault::local(folder.path()).unwrap().volumes;
        let disks = [("/a", 1100), ("/b", 3100), ("/c", 6100), ("/d", 100)].map(|(path, free_len)| {
            let disk = volumes.new_disk(Path::new(path), &Registry::new(), DiskId::default());
            disk.usage.lock().free_len = free_len << 20;
            Volume::on_disk(disk, false)
        });
        let mut chosen = [0_u32; 4];
        for index in 0..10_000 {
            let name = ChunkName { placement: PlacementId([1; 16]), placed_at: Timestamp(1), index, digest: [0; 32] };
            let mut ranked = disks.clone();
            volumes.rank(&mut ranked, Name::Chunk(name), 100 << 20);
            chosen[disks.iter().position(|disk| Arc::ptr_eq(disk, &ranked[0])).unwrap()] += 1;
        }
        assert!(chosen.iter().zip([1000, 3000, 6000, 0]).all(|(count, due)| count.abs_diff(due) < 150), "{chosen:?}");
    }
}
