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

    /// Removes every body that is [`collectable`]. `is_referenced` is asked once per body that is old enough,
    /// after the listing; what it cannot answer ends the sweep. One 256th of the names is in memory at a time.
    pub async fn sweep(
        &self,
        watermark: Timestamp,
        mut is_referenced: impl FnMut(PlacementId) -> Result<bool, String> + Send,
    ) -> Result<Swept, VaultError> {
        let mut swept = Swept::default();
        for prefix in 0..=u8::MAX {
            self.sweep_prefix(prefix, watermark, &mut is_referenced, &mut swept).await?;
        }
        Ok(swept)
    }

    /// [`Vault::sweep`] for the bodies whose ID begins with this byte. Adds what it did to `swept`.
    pub async fn sweep_prefix(
        &self,
        prefix: u8,
        watermark: Timestamp,
        is_referenced: &mut (impl FnMut(PlacementId) -> Result<bool, String> + Send),
        swept: &mut Swept,
    ) -> Result<(), VaultError> {
        let mut bodies: BTreeMap<(PlacementId, Timestamp), Vec<Name>> = BTreeMap::new();
        let listing = self.list_names(prefix).await?;
        swept.is_partial |= !listing.is_complete;
        for name in listing.files.into_keys() {
            let (placement, placed_at, _) = name.chunk();
            bodies.entry((placement, placed_at)).or_default().push(name);
        }
        for ((placement, placed_at), chunks) in bodies {
            let is_referenced = is_referenced(placement).map_err(VaultError::Reference)?;
            if collectable(placed_at, watermark, is_referenced) {
                swept.removed += 1;
                swept.chunks_removed += chunks.len() as u64;
                swept.is_partial |= !self.remove_names(chunks).await?;
            } else if is_referenced {
                swept.kept += 1;
            } else {
                swept.waiting += 1;
                swept.oldest_waiting = Some(swept.oldest_waiting.map_or(placed_at, |oldest| oldest.min(placed_at)));
            }
        }
        Ok(())
    }
}
