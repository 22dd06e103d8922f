//! Garbage collection of external vaults. It lists only the bodies that may be garbage (`blobs::garbage`), and everything
//! only for an erasure. Other members may still be reading a body that has just lost its last reference, so a body is
//! deleted only when it has been unreferenced for a while.

use std::collections::{BTreeSet, HashSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Instant;

use bodies::upkeep::deletion::{Readers, Rules};
use bodies::upkeep::garbage::CANDIDATES_MAX;
use bodies::upkeep::listings;
use bodies::upkeep::listings::BodySet;
use catalog::query;
use store::external::Listing;
use types::object::PlacementId;
use types::state::{ReadError, StateRead};
use types::{OrderKey, Timestamp};

use super::job::{JobError, Next, Schedule};
use super::runner;
use crate::blobs::vaults::{Handle, VaultFailure, Vaults};
use crate::group::handle::Group;
use crate::group::repair::peers;
use crate::host::lifetime::blocking_here;
use crate::host::progress;

/// Pieces that one sweep deletes in one vault. The rest waits.
const DELETIONS_MAX: usize = 200_000;
/// How long a body must have been unreferenced, in grace periods. One is enough for a body that is known to be released.
const GRACE_PERIODS: u32 = 6;

#[derive(Debug, thiserror::Error)]
pub(super) enum SweepError {
    #[error(transparent)]
    Vault(#[from] VaultFailure),
    #[error(transparent)]
    Read(#[from] ReadError),
}

/// What a sweep has left.
#[derive(Default)]
pub(super) struct Left {
    /// When the oldest unreferenced body that a listing has shown was placed.
    pub(super) oldest: Option<Timestamp>,
    /// The inherited vaults that hold unreferenced bodies, or cannot be listed. This cluster never deletes in them, because
    /// its source may still use them, so an erasure has to wait for the operator.
    pub(super) inherited: Vec<String>,
    /// This member has listed all vaults since its start and its last erasure. Otherwise more may be left.
    pub(super) is_listed: bool,
}

/// Deletes garbage as it becomes due. A sweep with nothing due sends no request.
pub(super) fn spawn(group: &Arc<Group>) {
    let schedule = Schedule::every(group.host.config.storage.repair_every).cancellable();
    runner::repeat(group, "collect-vaults", schedule, |group| async move {
        let _turn = await_turn(&group.blobs.health.sweeping).await;
        let swept = sweep_own(&group, &*group.blobs.vaults()?, false).await;
        swept.map(|()| Next::Done).map_err(|error| JobError::unless_outage(&group, error))
    });
}

pub(super) async fn await_turn(sweeping: &tokio::sync::Mutex<()>) -> tokio::sync::MutexGuard<'_, ()> {
    progress::waiting("another job is sweeping the vaults", sweeping.lock()).await
}

/// Makes the next sweep of the member on duty list everything: earlier bodies of an erased object are not known by name.
pub(super) async fn note_erasure(group: &Group) {
    let _turn = await_turn(&group.blobs.health.sweeping).await;
    group.blobs.health.garbage.lock().is_listed = false;
}

/// Sweeps, and reports what erasures still wait for. `inherited` is the list of the last report. The caller holds
/// `health.sweeping`.
pub(super) async fn sweep(group: &Group, inherited: Vec<String>) -> Result<Left, SweepError> {
    let health = &group.blobs.health;
    let vaults = group.blobs.vaults()?;
    let is_listed = health.garbage.lock().is_listed;
    // The first full member lists even off duty. Otherwise each member could sweep while another is on duty, and an erasure would
    // become final without any listing.
    let is_first = group.duty.is_first_choice();
    let lists_all = !is_listed && (is_first || group.duty.is_mine()) && group.state.read(|rows| has_erasures(rows))?;
    if let Some(failure) = vaults.own().find_map(|vault| vault.outage()).filter(|_| lists_all) {
        return Err(failure.into());
    }
    if lists_all {
        // Another member may have deleted them since.
        health.garbage.lock().candidates.values_mut().for_each(|candidate| candidate.placed_at = None);
    }
    sweep_own(group, &vaults, lists_all).await?;
    let mut left = Left::default();
    for vault in vaults.handles.iter().filter(|vault| !vault.is_own()) {
        let is_suspect = lists_all || inherited.iter().any(|name| name == vault.name());
        if is_suspect && has_garbage(group, vault).await {
            left.inherited.push(vault.name().to_owned());
        }
    }
    let mut garbage = health.garbage.lock();
    garbage.is_listed |= lists_all;
    (left.oldest, left.is_listed) = (garbage.oldest(), garbage.is_listed);
    Ok(left)
}

/// Deletes erased bodies at once. They become new candidates, so that a sweep looks for pieces that have arrived late.
pub(super) async fn remove(group: &Group, bodies: &BTreeSet<PlacementId>) -> Result<(), SweepError> {
    let (vaults, plan): (_, Vec<_>) = (group.blobs.vaults()?, bodies.iter().copied().map(Listing::Body).collect());
    for vault in vaults.own() {
        let mut names = Vec::new();
        vault.list(&plan, |name, _| names.push(name)).await?;
        vault.delete(&names).await?;
    }
    // A sweep may have listed them before, and the erasure would wait until it looks again.
    let _turn = await_turn(&group.blobs.health.sweeping).await;
    let mut garbage = group.blobs.health.garbage.lock();
    for body in bodies {
        garbage.candidates.remove(body);
        garbage.note(*body, None);
    }
    Ok(())
}

async fn sweep_own(group: &Group, vaults: &Vaults, lists_all: bool) -> Result<(), SweepError> {
    let (garbage, storage, watermark) =
        (&group.blobs.health.garbage, &group.host.config.storage, group.ledger.head().cut);
    let (release_delay, silence_max) = (storage.grace, storage.repair_after);
    let rules = Rules { watermark, release_delay, orphan_delay: release_delay * GRACE_PERIODS, silence_max };
    let removed = group.duty.is_mine().then(|| group.state.overlay.references().take_removed());
    if vaults.own().next().is_none() {
        let mut garbage = garbage.lock();
        garbage.candidates.clear();
        garbage.overflow.clear();
        return Ok(());
    }
    // Taken after the watermark: a body that is old enough and unreferenced here stays unreferenced.
    let view = group.state.view();
    let due = blocking_here(|| due(group, &view, removed.unwrap_or_default(), &rules))?;
    let readers = peers::readers(group, &due, &rules).await;
    let works = vaults.own().all(|vault| vault.trouble().is_none());
    let overflow = {
        let mut garbage = garbage.lock();
        let has_room = works && garbage.candidates.len() < CANDIDATES_MAX / 2;
        if has_room || lists_all { std::mem::take(&mut garbage.overflow) } else { Default::default() }
    };
    let prefixes = if lists_all { (0..=u8::MAX).collect() } else { overflow.keys().copied().collect() };
    let wanted = BodySet { bodies: readers.unused.iter().copied().collect(), prefixes };
    let plan = listings::plan(&wanted, group.blobs.health.pieces_max(), true);
    let (mut kept, mut failed) = (HashSet::new(), None);
    for vault in vaults.own().filter(|_| !plan.is_empty()) {
        let swept = sweep_vault(group, vault, (&view, &plan), (&rules, &readers), &mut kept).await;
        failed = failed.or(swept.err());
    }
    let mut garbage = garbage.lock();
    for body in wanted.bodies.iter().filter(|body| !kept.contains(*body)) {
        // The prefix is listed when all vaults work again. Until then, the others are not asked for this body any more.
        if let Some(candidate) = garbage.candidates.remove(body).filter(|_| failed.is_some()) {
            garbage.note_prefix(body.0[0], candidate.placed_at);
        }
    }
    for (prefix, placed_at) in overflow.into_iter().filter(|_| failed.is_some()) {
        garbage.note_prefix(prefix, placed_at);
    }
    failed.map_or(Ok(()), Err)
}

/// Brings the candidates up to date, and returns those that are due.
fn due(group: &Group, view: &dyn StateRead, removed: BodySet, rules: &Rules) -> Result<Vec<PlacementId>, ReadError> {
    let health = &group.blobs.health;
    // Older builds do not say what they are reading.
    let knows_readers = group.cluster.logic() >= catalog::LOGIC_WITH_ARCHIVE;
    removed.prefixes.into_iter().for_each(|prefix| health.garbage.lock().note_prefix(prefix, None));
    for body in removed.bodies {
        if query::body_referenced(view, body)? {
            // A copy remains, and its bucket may need fewer pieces.
            health.survey.lock().unsettled.insert(body);
            continue;
        }
        let mut garbage = health.garbage.lock();
        garbage.note(body, None);
        // A listing may have made it a candidate while it was being uploaded.
        garbage
            .candidates
            .entry(body)
            .and_modify(|candidate| (candidate.since, candidate.is_released) = (Instant::now(), knows_readers));
    }
    if knows_readers {
        release_erased(group, view)?;
    }
    let (candidates, mut due) = (health.garbage.lock().candidates.clone(), Vec::new());
    for (body, candidate) in candidates {
        if query::body_referenced(view, body)? {
            health.garbage.lock().candidates.remove(&body);
        } else if rules.is_due(candidate.facts(candidate.placed_at.unwrap_or(Timestamp::ZERO))) {
            // An unknown time of placement is checked when the listing shows it.
            due.push(body);
        }
    }
    Ok(due)
}

/// Marks the candidates that an erasure names as released. As orphans, they would wait for hours for a command that cannot come.
fn release_erased(group: &Group, view: &dyn StateRead) -> Result<(), ReadError> {
    let garbage = &group.blobs.health.garbage;
    if garbage.lock().candidates.values().all(|candidate| candidate.is_released) {
        return Ok(());
    }
    query::erasures(view, OrderKey::default(), |row| {
        let mut garbage = garbage.lock();
        for body in &row.placements {
            if let Some(candidate) = garbage.candidates.get_mut(body).filter(|candidate| !candidate.is_released) {
                (candidate.since, candidate.is_released) = (Instant::now(), true);
            }
        }
        ControlFlow::Continue(())
    })?;
    Ok(())
}

/// Deletes the old enough pieces of the unused bodies, and adds to `kept` those that have others. Every other unreferenced
/// body in the listing becomes a candidate.
async fn sweep_vault(
    group: &Group,
    vault: &Handle,
    (view, plan): (&(impl StateRead + Sync), &[Listing]),
    (rules, readers): (&Rules, &Readers),
    kept: &mut HashSet<PlacementId>,
) -> Result<(), SweepError> {
    if let Some(failure) = vault.outage() {
        return Err(failure.into());
    }
    let (mut doomed, mut failed) = (Vec::new(), None::<ReadError>);
    let listed = vault.list(plan, |name, _| {
        match query::body_referenced(view, name.placement) {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => return failed = Some(error),
        }
        let mut garbage = group.blobs.health.garbage.lock();
        garbage.note(name.placement, Some(name.placed_at));
        let body = garbage.candidates.get(&name.placement).map(|candidate| candidate.facts(name.placed_at));
        if body.is_some_and(|body| rules.may_delete(name.placement, body, readers)) && doomed.len() < DELETIONS_MAX {
            doomed.push(name);
        } else if readers.unused.contains(&name.placement) {
            kept.insert(name.placement);
        }
    });
    listed.await?;
    vault.delete(&doomed).await?;
    failed.map_or(Ok(()), |error| Err(error.into()))
}

async fn has_garbage(group: &Group, vault: &Handle) -> bool {
    let mut has_garbage = false;
    let is_referenced = |body| group.state.read(|rows| query::body_referenced(rows, body)).unwrap_or(false);
    let listed = vault.list(&[Listing::All], |name, _| has_garbage = has_garbage || !is_referenced(name.placement));
    listed.await.is_err() || has_garbage
}

fn has_erasures(rows: &dyn StateRead) -> Result<bool, ReadError> {
    let mut has_erasures = false;
    query::erasures(rows, OrderKey::default(), |_| {
        has_erasures = true;
        ControlFlow::Break(())
    })?;
    Ok(has_erasures)
}
