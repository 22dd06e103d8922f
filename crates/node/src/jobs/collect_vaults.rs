//! Garbage collection of external vaults. Other members may still be reading a body that has just lost its last
//! reference, so a body is deleted only when a later sweep finds it unreferenced again.

use std::collections::{BTreeSet, HashMap};
use std::time::Instant;

use catalog::query;
use store::external::Listing;
use store::vault::collectable;
use types::Timestamp;
use types::object::PlacementId;
use types::state::ReadError;

use crate::blobs::vaults::VaultFailure;
use crate::group::handle::Group;

/// Bodies that wait for their second sighting, and pieces that one sweep deletes in one vault. The rest waits.
const GARBAGE_MAX: usize = 200_000;
/// The time between the two sightings, in grace periods.
const GRACE_PERIODS: u32 = 6;

#[derive(Debug, thiserror::Error)]
pub(super) enum SweepError {
    #[error(transparent)]
    Vault(#[from] VaultFailure),
    #[error(transparent)]
    Read(#[from] ReadError),
}

/// Returns when the oldest unreferenced body that is left was placed.
pub(super) async fn sweep(group: &Group, watermark: Timestamp) -> Result<Option<Timestamp>, SweepError> {
    let vaults = group.blobs.vaults()?;
    if vaults.own().next().is_none() {
        return Ok(None);
    }
    // Taken after the watermark: a body that is old enough and unreferenced here stays unreferenced.
    let view = group.state.view();
    // Checked after the view: a backup that begins later needs no body that is unreferenced in the view.
    let is_paused = group.blobs.pauses.is_paused();
    let before = group.blobs.health.garbage.lock().clone();
    let delay = group.host.config.storage.grace * GRACE_PERIODS;
    let (mut sighted, mut oldest, mut failed) = (HashMap::new(), None::<Timestamp>, None);
    for vault in vaults.own() {
        let mut doomed = Vec::new();
        let listed = vault.list(Listing::All, |name, _| {
            match query::body_referenced(&view, name.placement) {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => return failed = Some(error.into()),
            }
            if collectable(name.placed_at, watermark, false) {
                let since = before.get(&name.placement).copied().unwrap_or_else(Instant::now);
                if sighted.len() < GARBAGE_MAX {
                    sighted.insert(name.placement, since);
                }
                if !is_paused && since.elapsed() >= delay && doomed.len() < GARBAGE_MAX {
                    return doomed.push(name);
                }
            }
            oldest = Some(oldest.map_or(name.placed_at, |oldest| oldest.min(name.placed_at)));
        });
        if let Err(failure) = listed.await.and(vault.delete(&doomed).await) {
            failed = Some(failure.into());
        }
    }
    *group.blobs.health.garbage.lock() = sighted;
    failed.map_or(Ok(oldest), Err)
}

/// The inherited vaults that hold unreferenced bodies, or cannot be listed. This cluster never deletes in them, because its
/// source may still use them, so an erasure has to wait for the operator.
pub(super) async fn inherited_garbage(group: &Group) -> Result<Vec<String>, SweepError> {
    let (vaults, mut names) = (group.blobs.vaults()?, Vec::new());
    for vault in vaults.handles.iter().filter(|vault| !vault.is_own()) {
        let mut has_garbage = false;
        let is_referenced = |body| group.state.read(|rows| query::body_referenced(rows, body)).unwrap_or(false);
        let listed = vault.list(Listing::All, |name, _| has_garbage = has_garbage || !is_referenced(name.placement));
        if listed.await.is_err() || has_garbage {
            names.push(vault.name().to_owned());
        }
    }
    Ok(names)
}

/// Deletes erased bodies at once.
pub(super) async fn remove(group: &Group, bodies: &BTreeSet<PlacementId>) -> Result<(), SweepError> {
    let vaults = group.blobs.vaults()?;
    for vault in vaults.own() {
        let mut names = Vec::new();
        for body in bodies {
            vault.list(Listing::Body(*body), |name, _| names.push(name)).await?;
        }
        vault.delete(&names).await?;
    }
    Ok(())
}
