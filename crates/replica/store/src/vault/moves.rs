//! Moves files off draining disks and the data directory, copies them off failing disks, and removes the duplicates that a
//! disk brings back after an outage. On a single node it also spreads the shards of a chunk that share a disk.
//! A file is removed only after a verified copy is durable on another volume.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use placement::space::Class;
use types::object::PlacementId;

use super::directory::ReadOptions;
use super::name::Name;
use super::pairs::PAIR;
use super::status::DrainStatus;
use super::volume::Volume;
use super::{Contents, Vault, VaultError, write};
use crate::external::PieceName;

/// Damaged files that one pass names.
const DAMAGED_MAX: usize = 1000;

/// The failures that the files of a vault are placed to survive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FailureDomain {
    /// Those of members, or none. Shards may share a disk, and a second copy of a chunk is a duplicate.
    Member,
    /// Those of disks. Each shard has its own, and the two copies of [`Vault::put_pair`] stay two.
    Disk,
}

/// What a pass did.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Moved {
    /// Files that were written to another volume.
    pub files: u64,
    /// Their bytes.
    pub len: u64,
    /// Files that should move and could not.
    pub stuck: u64,
    /// Why the last of them could not.
    pub obstacle: Option<String>,
    /// The body and chunk index of some that are damaged. They move once repair has rewritten them.
    pub damaged: Vec<(PlacementId, u32)>,
}

impl Vault {
    /// Whether the data directory holds files although the node has disks for them. Does no IO.
    #[must_use]
    pub fn has_stray_files(&self) -> bool {
        let directory = &self.volumes.data_directory;
        !self.volumes.is_active(directory) && directory.slots.total().is_some_and(|(files, _)| files > 0)
    }

    /// Runs one pass over all files. Only one pass may run at a time.
    ///
    /// `pace` limits the rate. It is awaited with the length of each moved file, and with 0 before each listing and each attempt.
    pub async fn move_files<F: Future<Output = ()>>(
        &self,
        pace: impl Fn(u64) -> F,
        domain: FailureDomain,
    ) -> Result<Moved, VaultError> {
        let may_share = domain == FailureDomain::Member;
        let mut drains: Vec<(Arc<Volume>, Option<String>)> =
            self.volumes.all().into_iter().filter(|volume| volume.is_draining()).map(|disk| (disk, None)).collect();
        let mut moved = Moved::default();
        for prefix in 0..=u8::MAX {
            pace(0).await;
            let listing = self.list_names(prefix).await?;
            for (disk, obstacle) in &mut drains {
                if !listing.volumes.iter().any(|listed| Arc::ptr_eq(listed, disk)) {
                    *obstacle = Some("the disk cannot be listed".to_owned());
                }
            }
            let writable = self.volumes.writable();
            let is_writable = |volume: &Arc<Volume>| writable.iter().any(|known| Arc::ptr_eq(known, volume));
            let keeps_pairs = domain == FailureDomain::Disk && self.configured_disks() >= PAIR;
            let mut stripes = BTreeMap::new();
            for (name, file) in listing.files {
                let holders = (0..).zip(&listing.volumes).filter(|(index, _)| file.holders >> index & 1 == 1);
                let (mut staying, mut leaving): (Vec<_>, Vec<_>) =
                    holders.map(|(_, volume)| volume.clone()).partition(is_writable);
                if !may_share && let Name::Shard(shard) = name {
                    let taken = stripes.entry((name.chunk(), shard.shape.code())).or_default();
                    leaving.extend(Box::pin(self.take_crowded(shard, &mut staying, taken)).await);
                }
                let is_only_on_failing = leaving.iter().all(|volume| !volume.is_healthy() && !volume.is_draining());
                // The copy that was taken from a failing disk does not make a pair with its original.
                let on_disks = staying.iter().chain(&leaving).filter(|it| it.disk.is_some() && it.is_healthy()).count();
                let count = if keeps_pairs && matches!(name, Name::Chunk(_)) { on_disks.clamp(1, PAIR) } else { 1 };
                if staying.len() == count && is_only_on_failing {
                    continue;
                }
                pace(0).await;
                match Box::pin(self.move_file(name, &staying, &leaving, (count, may_share), &mut moved)).await {
                    Ok(()) => pace(file.len).await,
                    Err(error) => {
                        let held = drains.iter_mut().filter(|(disk, _)| leaving.iter().any(|it| Arc::ptr_eq(it, disk)));
                        held.for_each(|(_, obstacle)| *obstacle = Some(error.to_string()));
                        moved.note_stuck(name, &error);
                    }
                }
            }
        }
        for (disk, obstacle) in drains {
            // A drain that was done stays so when the operator unmounts the disk.
            if let Some(drain) = disk.drain.lock().as_mut().filter(|drain| !drain.is_done) {
                *drain = DrainStatus { is_done: obstacle.is_none(), obstacle };
            }
        }
        Ok(moved)
    }

    /// Takes the volumes that keep an earlier shard of the stripe out of `staying`, if this shard can have a disk of its own.
    /// `taken` collects the volumes of the stripe.
    async fn take_crowded(
        &self,
        shard: PieceName,
        staying: &mut Vec<Arc<Volume>>,
        taken: &mut Vec<Arc<Volume>>,
    ) -> Vec<Arc<Volume>> {
        let mut crowded = staying.clone();
        crowded.retain(|volume| write::contains(taken, volume));
        if !crowded.is_empty() && write::check_stripe(&self.volumes, shard, false).await.is_err() {
            crowded.clear();
        }
        staying.retain(|volume| !write::contains(&crowded, volume));
        taken.extend_from_slice(staying);
        crowded
    }

    async fn move_file(
        &self,
        name: Name,
        staying: &[Arc<Volume>],
        leaving: &[Arc<Volume>],
        (count, may_share): (usize, bool),
        moved: &mut Moved,
    ) -> Result<(), VaultError> {
        let _moving = self.volumes.moving.write().await;
        if count == PAIR && staying.len() < PAIR {
            self.check_pair()?;
        }
        let (first, bytes) = match first_good(name, staying).await {
            Ok(Some(good)) => good,
            unusable => {
                // Checked first, so that a drain that cannot proceed does not read the whole disk on every pass.
                self.check_target(name, may_share).await?;
                let Some((_, bytes)) = first_good(name, leaving).await? else { return unusable.map(|_| ()) };
                let len = bytes.len() as u64;
                self.write_moved(name, bytes, may_share).await?;
                (moved.files, moved.len) = (moved.files + 1, moved.len + len);
                // The write may have replaced a damaged copy on one of `staying`, which must then be kept. A crowded disk
                // is writable too, and comes last so that the new copy is the one that stays.
                let mut writable = self.volumes.writable();
                writable.sort_by_key(|volume| write::contains(leaving, volume));
                let written = first_good(name, &writable).await?;
                written.ok_or_else(|| VaultError::Missing(format!("the new copy of {}", name.path())))?
            }
        };
        let mut kept = vec![first];
        if count == PAIR {
            let others: Vec<_> = staying.iter().filter(|volume| !write::contains(&kept, volume)).cloned().collect();
            kept.extend(first_good(name, &others).await.ok().flatten().map(|(volume, _)| volume));
        }
        if kept.len() < count {
            let len = bytes.len() as u64;
            kept = write::copies(&self.volumes, name, bytes, (kept, count), self.for_move().limit()).await?;
            (moved.files, moved.len) = (moved.files + 1, moved.len + len);
        }
        self.volumes.moves.fetch_add(1, Ordering::SeqCst);
        // By path: a disk whose drain was ended during this pass has a new `Volume`, and may have taken the copy itself.
        let others = staying.iter().chain(leaving).filter(|volume| !write::contains(&kept, volume));
        for volume in others.cloned().collect::<Vec<_>>() {
            if volume.is_healthy() {
                for kept in &kept {
                    if volume.identity().await? == kept.identity().await? {
                        let reason = format!("it is the same directory as {}", kept.folder.display());
                        return Err(VaultError::Io { file: volume.folder.display().to_string(), reason });
                    }
                }
                volume.remove([name].into()).await?;
            }
        }
        Ok(())
    }

    async fn check_target(&self, name: Name, may_share: bool) -> Result<(), VaultError> {
        self.for_move().admit(types::limits::CHUNK_LEN as u64)?;
        match name {
            Name::Chunk(_) => Ok(()),
            Name::Shard(name) => write::check_stripe(&self.volumes, name, may_share).await,
        }
    }

    async fn write_moved(&self, name: Name, bytes: Bytes, may_share: bool) -> Result<(), VaultError> {
        let limit = self.for_move().limit();
        match name {
            Name::Chunk(name) => write::chunk(&self.volumes, name, bytes, limit).await,
            Name::Shard(name) => {
                let shards = vec![(name, Contents::from(bytes))];
                write::shards(&self.volumes, shards, may_share, limit).await.into_iter().collect()
            }
        }
    }

    /// Files that are moved into the data directory must not crowd out the journal. Drains of other disks restore redundancy.
    fn for_move(&self) -> Self {
        self.for_class(if self.volumes.is_active(&self.volumes.data_directory) { Class::Move } else { Class::Repair })
    }
}

impl Moved {
    fn note_stuck(&mut self, name: Name, error: &VaultError) {
        (self.stuck, self.obstacle) = (self.stuck + 1, Some(error.to_string()));
        if matches!(error, VaultError::Damaged(_) | VaultError::Io { .. }) && self.damaged.len() < DAMAGED_MAX {
            let (placement, _, index) = name.chunk();
            self.damaged.push((placement, index));
        }
    }
}

/// The first of these volumes that has a good copy. `None` if the file has been removed from all of them.
pub(super) async fn first_good(
    name: Name,
    volumes: &[Arc<Volume>],
) -> Result<Option<(Arc<Volume>, Bytes)>, VaultError> {
    let mut failure = None;
    for volume in volumes {
        match volume.read(name, ReadOptions::default()).await {
            Ok(verified) => return Ok(Some((volume.clone(), verified.into_contents()))),
            // The file is also missing from a mount point whose disk has just gone.
            Err(VaultError::Missing(_)) => failure = failure.or(volume.check_mounted().await.err()),
            Err(error) => failure = Some(error),
        }
    }
    failure.map_or(Ok(None), Err)
}
