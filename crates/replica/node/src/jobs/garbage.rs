//! Removes the garbage on this node's disks, at a cost that follows what was deleted.
//!
//! A command can refer to a body only within an hour of its upload (`PLACEMENT_AGE_NS_MAX`). A body that is
//! unreferenced two hours after its upload, in executed time, is therefore garbage. So is one that is known to have lost its last
//! reference (`blobs/released.rs`), after a short delay. Either stays while a download or a backup at any member may read it.
//!
//! The names of the files come from the rows that a deletion removed, and from the vault's record of its writes. A prefix is
//! listed only where those may be incomplete: after a crash, a state transfer or a change of disks, and in each slot of the scrub.

use std::time::{Duration, Instant};

use bodies::upkeep::deletion::{Rules, Unreferenced};
use catalog::query;
use store::vault::{StoredBody, Swept, VaultError};
use types::object::PlacementId;

use crate::group::handle::Group;
use crate::group::repair::{peers, while_running};
use crate::host::pacing::RateLimit;
use crate::host::progress;

/// A released body stays this long, or for `repair.grace`, so that a request which has just found it can pin it.
const RELEASE_DELAY: Duration = Duration::from_secs(60);
/// The same while a disk is full.
const RELEASE_DELAY_FULL: Duration = Duration::from_secs(5);
/// Bodies that are looked up or removed between two reports of progress.
const BATCH_BODIES: usize = 256;

/// Which orphans have their references looked up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Orphans {
    /// Those that are due, or were not looked up lately.
    Due,
    /// All of them, so that the result has the oldest.
    All,
}

/// Removes the known bodies that are due. Lists nothing.
pub(super) async fn sweep_known(group: &Group, orphans: Orphans) -> Result<Swept, VaultError> {
    learn_files(group).await?;
    let (rules, released) = (rules(group), &group.blobs.released);
    let (mut swept, mut unreferenced, is_partial) = (Swept::default(), Vec::new(), !has_all_disks(group));
    for (body, facts) in released.due(&rules, orphans == Orphans::All) {
        match (is_referenced(group, body.placement)?, facts) {
            (true, Unreferenced::Orphan(..)) => released.forget_orphan(body.placement),
            (true, Unreferenced::Released(_)) => released.forget(body.placement),
            (false, _) if body.file_count() == 0 => released.note_removed(&body, is_partial),
            (false, _) => unreferenced.push(body),
        }
    }
    for body in remove_unused(group, unreferenced, &rules, &mut swept).await? {
        // No erasure waits for a body within its delay (see `collect::sweep`). Some always would, and it would never be final.
        if !matches!(released.facts(&body), Unreferenced::Released(age) if age < rules.release_delay) {
            swept.wait_for(&body);
        }
    }
    swept.is_partial |= is_partial || released.is_partial();
    Ok(swept)
}

/// Lists the prefixes that may hold unknown garbage, removes what is due, and remembers the rest. `limit` counts bodies.
pub(super) async fn sweep_unlisted(group: &Group, limit: &RateLimit) -> Result<(), VaultError> {
    let (released, mut removed) = (&group.blobs.released, 0);
    released.resume_listings(has_all_disks(group));
    for prefix in 0..=u8::MAX {
        let turn = progress::waiting("another job is listing the disks", released.listing.lock()).await;
        if !released.take_unlisted(prefix) {
            continue;
        }
        let mut swept = Swept::default();
        let bodies = sweep_prefix(group, prefix, &mut swept).await.inspect_err(|_| released.list_soon([prefix]))?;
        drop(turn);
        removed += swept.removed;
        progress::reach_prefix(prefix);
        while_running(&group.host, limit.consume(bodies)).await.map_err(failed)?;
    }
    if removed > 0 {
        tracing::info!(bodies = removed, "removed bodies that nothing refers to");
    }
    Ok(())
}

/// Takes over the bodies whose last reference a command has removed since the last call.
pub(super) fn note_released(group: &Group) {
    let released = group.state.overlay.references().take_released();
    group.blobs.released.list_soon(released.prefixes);
    for body in released.bodies {
        // A consistent read is not needed: a copy gets its reference before the source can lose its own.
        match group.state.read(|rows| query::body_referenced(rows, body)) {
            Ok(true) => {}
            Ok(false) => group.blobs.released.insert(body, Some(Instant::now())),
            Err(_) => group.blobs.released.list_soon([body.0[0]]),
        }
    }
}

/// Call this before references are read: a body that is old enough or released, and unreferenced then, stays unreferenced.
fn rules(group: &Group) -> Rules {
    let (storage, is_full) = (&group.host.config.storage, group.blobs.lacks_space());
    let release_delay = if is_full { RELEASE_DELAY_FULL } else { RELEASE_DELAY }.min(storage.grace);
    // On a full disk, waiting for a silent member's download would fail every write.
    let silence_max = if is_full { release_delay } else { storage.repair_after };
    Rules { watermark: group.ledger.head().cut, release_delay, orphan_delay: Duration::ZERO, silence_max }
}

/// Records the files of the bodies that were released, and of those that were written and have no reference.
async fn learn_files(group: &Group) -> Result<(), VaultError> {
    let (vault, released) = (&group.blobs.vault, &group.blobs.released);
    // The layouts first, so that each of their bodies is then known as released.
    let mut layouts = group.state.overlay.references().take_layouts();
    note_released(group);
    let (written, overflow) = vault.take_written();
    released.list_soon(overflow);
    for body in written {
        if !is_referenced(group, body.placement).unwrap_or(false) {
            released.add_files(body, false);
        }
    }
    layouts.retain(|layout| released.lacks_files(layout.id));
    let vaults = group.blobs.vaults().map_err(failed)?;
    for batch in layouts.chunks(BATCH_BODIES) {
        group.host.advance().map_err(failed)?;
        let (found, is_complete) = vault.find_bodies(batch, vaults.row.codes()).await?;
        if !is_complete {
            released.list_after_outage(batch.iter().map(|layout| layout.id.0[0]));
        }
        found.into_iter().for_each(|body| released.add_files(body, true));
    }
    Ok(())
}

/// Returns the number of bodies in the listing.
async fn sweep_prefix(group: &Group, prefix: u8, swept: &mut Swept) -> Result<u64, VaultError> {
    let (rules, released) = (rules(group), &group.blobs.released);
    let (mut known, mut unreferenced) = (released.with_prefix(prefix), Vec::new());
    group.host.metrics.listed_prefix();
    let listed = group.blobs.vault.list_bodies(prefix, swept).await?;
    let (count, is_partial) = (listed.len() as u64, swept.is_partial);
    released.list_after_outage(is_partial.then_some(prefix));
    for body in listed {
        if !is_referenced(group, body.placement)? {
            known.remove(&body.placement);
            unreferenced.push(body);
        }
    }
    for body in remove_unused(group, unreferenced, &rules, swept).await? {
        released.add_files(body, true);
    }
    for (id, age) in known {
        match age {
            None => released.forget_orphan(id),
            // A late copy of it may still arrive.
            Some(age) if age < rules.release_delay => {}
            Some(_) if is_partial => released.await_disk(id),
            Some(_) => released.forget(id),
        }
    }
    Ok(count)
}

/// Removes those of the unreferenced bodies that are due and that no member reads. Returns the others.
async fn remove_unused(
    group: &Group,
    bodies: Vec<StoredBody>,
    rules: &Rules,
    swept: &mut Swept,
) -> Result<Vec<StoredBody>, VaultError> {
    // An old body that has lost its reference only just now must not pass for an orphan, which would be due at once.
    note_released(group);
    let bodies: Vec<_> = bodies.into_iter().map(|body| (group.blobs.released.facts(&body), body)).collect();
    let due: Vec<_> = bodies.iter().filter(|(facts, _)| rules.is_due(*facts)).map(|(_, body)| body.placement).collect();
    let readers = while_running(&group.host, Box::pin(peers::readers(group, &due, rules))).await.map_err(failed)?;
    let (unused, left): (Vec<_>, Vec<_>) =
        bodies.into_iter().partition(|(facts, body)| rules.may_delete(body.placement, *facts, &readers));
    let unused: Vec<StoredBody> = unused.into_iter().map(|(_, body)| body).collect();
    for batch in unused.chunks(BATCH_BODIES) {
        group.host.advance().map_err(failed)?;
        let mut removal = Swept::default();
        group.blobs.vault.remove_stored(batch, &mut removal).await?;
        batch.iter().for_each(|body| group.blobs.released.note_removed(body, removal.is_partial));
        group.host.metrics.collected(removal.removed);
        swept.removed += removal.removed;
        swept.is_partial |= removal.is_partial;
    }
    Ok(left.into_iter().map(|(_, body)| body).collect())
}

fn has_all_disks(group: &Group) -> bool {
    group.blobs.vault.disks().iter().all(|disk| disk.condition.is_readable())
}

fn is_referenced(group: &Group, body: PlacementId) -> Result<bool, VaultError> {
    group.host.advance().map_err(failed)?;
    group.state.read(|rows| query::body_referenced(rows, body)).map_err(failed)
}

#[expect(clippy::needless_pass_by_value, reason = "it is passed to `map_err`")]
fn failed(error: impl ToString) -> VaultError {
    VaultError::Reference(error.to_string())
}
