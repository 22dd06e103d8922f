//! Collection: which bodies nothing can refer to any more, and their removal.

use std::collections::{BTreeMap, BTreeSet};

use types::Timestamp;
use types::limits::COLLECT_AFTER_NS;
use types::object::{Placement, PlacementId};

use super::name::Name;
use super::{ChunkName, Vault, VaultError, listing};
use crate::external::{PieceName, Shape};

/// Whether a body may be removed: nothing refers to it, and it was placed so long below the executed watermark
/// that no command that is still to be executed may name it (such a command is refused after an hour).
#[must_use]
pub fn collectable(placed_at: Timestamp, watermark: Timestamp, is_referenced: bool) -> bool {
    !is_referenced && placed_at < watermark.minus_ns(COLLECT_AFTER_NS)
}

/// What a sweep did.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Swept {
    /// Bodies that stay.
    pub kept: u64,
    /// Bodies that nothing refers to and that are not old enough: dead bytes to be.
    pub waiting: u64,
    /// When the oldest of them was placed.
    pub oldest_waiting: Option<Timestamp>,
    /// Bodies removed.
    pub removed: u64,
    /// Chunks and shards of those.
    pub chunks_removed: u64,
    /// A disk was out of service or refused a removal, so more garbage may exist.
    pub is_partial: bool,
}

/// The files of one body.
#[derive(Clone)]
pub struct StoredBody {
    /// Its ID.
    pub placement: PlacementId,
    /// When it was placed.
    pub placed_at: Timestamp,
    /// Bytes of its chunks and shards here.
    pub len: u64,
    /// Sorted by name.
    files: Vec<(Name, u64)>,
}

impl StoredBody {
    /// The number of its chunks and shards here.
    #[must_use]
    pub fn file_count(&self) -> usize {
        self.files.len()
    }

    /// Adds further files of the same body.
    pub fn merge(&mut self, other: Self) {
        self.files.extend(other.files);
        self.files.sort();
        self.files.dedup_by_key(|(name, _)| *name);
        self.len = self.files.iter().map(|(_, len)| len).sum();
    }
}

impl Swept {
    /// Counts an unreferenced body that stays for now.
    pub fn wait_for(&mut self, body: &StoredBody) {
        self.waiting += 1;
        self.oldest_waiting = Some(self.oldest_waiting.map_or(body.placed_at, |oldest| oldest.min(body.placed_at)));
    }
}

impl Vault {
    /// Removes these bodies, however young: nothing refers to them, and nothing will. What is not there is no error.
    /// Fails while a disk is out of service.
    pub async fn remove_bodies(&self, placements: &BTreeSet<PlacementId>) -> Result<(), VaultError> {
        let mut is_complete = true;
        for prefix in placements.iter().map(|placement| placement.0[0]).collect::<BTreeSet<u8>>() {
            let listing = self.list_names(prefix).await?;
            let names = listing.files.into_keys().filter(|name| placements.contains(&name.chunk().0));
            is_complete &= self.remove_names(names.collect()).await? && listing.is_complete;
        }
        if !is_complete {
            let reason = self.outage().unwrap_or_else(|| "a disk is failing".to_owned());
            return Err(VaultError::Offline(format!("{reason}; it may still hold the removed bodies")));
        }
        Ok(())
    }

    /// The bodies whose ID begins with this byte. Notes in `swept` if a disk could not be listed.
    pub async fn list_bodies(&self, prefix: u8, swept: &mut Swept) -> Result<Vec<StoredBody>, VaultError> {
        let listing = self.list_names(prefix).await?;
        swept.is_partial |= !listing.is_complete;
        Ok(by_body(listing.files.into_iter().map(|(name, file)| (name, file.len)).collect()).into_values().collect())
    }

    /// Looks for the copies of these bodies, and for their shards under each of `codes`, without a listing. Returns one entry
    /// for each body, and whether every disk has responded.
    pub async fn find_bodies(
        &self,
        bodies: &[Placement],
        codes: &[(u8, u8)],
    ) -> Result<(Vec<StoredBody>, bool), VaultError> {
        let shapes = |&(data, parity): &(u8, u8)| {
            (0..data.saturating_add(parity)).map(move |shard| Shape { data, parity, shard })
        };
        let (shapes, mut names): (Vec<Shape>, _) = (codes.iter().flat_map(shapes).collect(), Vec::new());
        for &Placement { id: placement, placed_at, ref chunks } in bodies {
            for (index, chunk) in (0..).zip(chunks) {
                names.push(Name::Chunk(ChunkName { placement, placed_at, index, digest: chunk.digest }));
                names.extend(shapes.iter().map(|&shape| Name::Shard(PieceName { placement, placed_at, index, shape })));
            }
        }
        let (files, is_complete) = listing::find(&self.volumes, &names).await?;
        let mut found = by_body(files);
        let of_body = |&Placement { id: placement, placed_at, .. }: &Placement| {
            found.remove(&(placement, placed_at)).unwrap_or(StoredBody {
                placement,
                placed_at,
                len: 0,
                files: Vec::new(),
            })
        };
        Ok((bodies.iter().map(of_body).collect(), is_complete))
    }

    /// The files that were written since the last call, and the prefixes of those that were too many to remember.
    #[must_use]
    pub fn take_written(&self) -> (Vec<StoredBody>, BTreeSet<u8>) {
        let (mut files, mut prefixes) = (BTreeMap::new(), BTreeSet::new());
        for recent in self.volumes.all().iter().map(|volume| volume.slots.written.take()) {
            files.extend(recent.files);
            prefixes.extend(recent.prefixes);
        }
        (by_body(files).into_values().collect(), prefixes)
    }

    /// Removes the known files of these bodies, and counts that in `swept`.
    pub async fn remove_stored(&self, bodies: &[StoredBody], swept: &mut Swept) -> Result<(), VaultError> {
        let names: Vec<Name> = bodies.iter().flat_map(|body| &body.files).map(|(name, _)| *name).collect();
        for batch in names.chunks(listing::BATCH_FILES) {
            swept.is_partial |= !self.remove_names(batch.to_vec()).await?;
        }
        swept.removed += bodies.len() as u64;
        swept.chunks_removed += names.len() as u64;
        Ok(())
    }

    /// Makes the removals so far durable, and returns whether every disk has done so. Call it once, before [`Vault::close`]: a
    /// directory whose flush has failed is not tried again.
    pub async fn flush_removals(&self) -> bool {
        listing::flush_removals(&self.volumes).await
    }
}

fn by_body(files: BTreeMap<Name, u64>) -> BTreeMap<(PlacementId, Timestamp), StoredBody> {
    let mut bodies = BTreeMap::new();
    for (name, len) in files {
        let (placement, placed_at, _) = name.chunk();
        let new = || StoredBody { placement, placed_at, len: 0, files: Vec::new() };
        let body = bodies.entry((placement, placed_at)).or_insert_with(new);
        body.len += len;
        body.files.push((name, len));
    }
    bodies
}
