//! Collection: which bodies nothing can refer to any more, and their removal.

use std::collections::{BTreeMap, BTreeSet};

use types::Timestamp;
use types::limits::COLLECT_AFTER_NS;
use types::object::PlacementId;

use super::name::Name;
use super::{Vault, VaultError};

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
pub struct StoredBody {
    /// Its ID.
    pub placement: PlacementId,
    /// When it was placed.
    pub placed_at: Timestamp,
    /// Bytes of its chunks and shards here.
    pub len: u64,
    names: Vec<Name>,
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
        let mut bodies: BTreeMap<(PlacementId, Timestamp), StoredBody> = BTreeMap::new();
        let listing = self.list_names(prefix).await?;
        swept.is_partial |= !listing.is_complete;
        for (name, file) in listing.files {
            let (placement, placed_at, _) = name.chunk();
            let new = || StoredBody { placement, placed_at, len: 0, names: Vec::new() };
            let body = bodies.entry((placement, placed_at)).or_insert_with(new);
            body.len += file.len;
            body.names.push(name);
        }
        Ok(bodies.into_values().collect())
    }

    /// Removes a listed body, and counts that in `swept`.
    pub async fn remove_body(&self, body: StoredBody, swept: &mut Swept) -> Result<(), VaultError> {
        swept.removed += 1;
        swept.chunks_removed += body.names.len() as u64;
        swept.is_partial |= !self.remove_names(body.names).await?;
        Ok(())
    }
}
