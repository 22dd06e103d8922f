//! Removes an erased object from this member: the readable parts of its ledger entries, the journal segments with its
//! commands, the state files that still hold its deleted rows, and its bodies in the vault.
//!
//! Every step is idempotent. Only the last fully completed erasure is recorded, and a restarted or new member resumes
//! after it.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bodies::upkeep::deletion::Rules;
use catalog::query;
use catalog::rows::ErasureRow;
use futures::future::join_all;
use parking_lot::Mutex;
use store::log::LogFiles;
use types::command::Told;
use types::object::PlacementId;
use types::state::StateRead;
use types::{OrderKey, Timestamp};

use super::Progress;
use super::batch::Batch;
use super::error::EraseError;
use super::journals::{JournalPurge, soon};
use crate::group::handle::Group;
use crate::group::inbox::Event;
use crate::group::repair::peers;
use crate::host::folder::{ERASED, write_durably};
use crate::host::lifetime::{blocking, blocking_here};
use crate::host::pacing::Backoff;
use crate::host::progress;
use crate::jobs::background::AtWork;
use crate::jobs::job::{Job, Next, Schedule, Step};
use crate::jobs::{archive, collect, collect_vaults, rewrite, runner};
use crate::replica::log::{Files, may_be_forgotten, without_readable};

/// How often it is looked whether something is to be forgotten.
const EVERY: Duration = Duration::from_millis(500);
const RETRY: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(60));
/// Time for every holder to execute an erasure, and for the grants of the leases that it drops to expire.
const LEASE_DRAIN: Duration = Duration::from_secs(4);
/// Side records that are replaced at a time: the sealer waits meanwhile.
const SIDES_AT_A_TIME: usize = 128;

pub(super) fn spawn(group: &Arc<Group>, erasure: Arc<Mutex<Progress>>) {
    let text = fs::read_to_string(group.host.config.data.join(ERASED)).unwrap_or_else(|error| {
        if error.kind() != ErrorKind::NotFound {
            tracing::warn!(%error, "cannot read this node's erasure progress; starting over");
        }
        String::new()
    });
    let line = |number| OrderKey::from_hex(text.lines().nth(number).unwrap_or_default()).unwrap_or_default();
    erasure.lock().done = line(0);
    erasure.lock().settled = Some(line(1));
    erasure.lock().has_listed.get_or_insert(false);
    let new = move || Purges { erasure: erasure.clone(), batch: Batch::default(), work: None, settling: None };
    runner::start(group, "erase-purge", Schedule::every(EVERY).retry(RETRY), new);
}

struct Purges {
    erasure: Arc<Mutex<Progress>>,
    batch: Batch,
    work: Option<Work>,
    settling: Option<(OrderKey, JournalPurge)>,
}

impl Job for Purges {
    async fn step(&mut self, group: &AtWork) -> Step {
        let purged = step(group, &self.erasure, &mut self.batch, &mut self.work).await;
        let done = purged.and(Box::pin(settle(group, &self.erasure, &mut self.settling)).await);
        self.erasure.lock().waits_for = done.as_ref().err().map(ToString::to_string);
        done.map(|()| Next::Done).map_err(|error| error.for_runner(group))
    }
}

/// What is forgotten together, and how far that is.
struct Work {
    /// The last command that has something forgotten.
    upto: OrderKey,
    /// Bodies in the vaults that are known by name.
    placements: Vec<PlacementId>,
    outcomes_until: Timestamp,
    /// It has waited for `outcomes_until`, so more erasures may have arrived.
    has_waited: bool,
    journals: JournalPurge,
    /// The number of the state's folder that was written anew.
    rewritten: Option<u32>,
    /// Whether the pack files of that state are wiped.
    is_wiped: bool,
}

/// Forgets what is to be forgotten next; else says what that waits for.
async fn step(
    group: &Arc<Group>,
    erasure: &Mutex<Progress>,
    batch: &mut Batch,
    work: &mut Option<Work>,
) -> Result<(), EraseError> {
    if work.is_none() && is_due(group, erasure, batch)? {
        *work = begin(group, erasure, None).await?;
    }
    let Some(begun) = work else { return Ok(()) };
    let now = group.host.cluster_clock.now();
    if now <= begun.outcomes_until {
        begun.has_waited = true;
        return Err(EraseError::RetryWindow);
    }
    if begun.has_waited && !begun.journals.has_begun() {
        // The erasures that arrived meanwhile join, unless they would make these wait again.
        if let Some(larger) = begin(group, erasure, Some(now)).await? {
            *begun = larger;
        }
    }
    if !begun.journals.has_begun() {
        // A lease of the autopilot on one of the key's directories would put that name into the new segments.
        // A member that missed the plan does not know of such a lease, so all wait while there is a pilot.
        if group.autopilot.pilot_id().is_some() || group.autopilot.follower.lock().is_draining() {
            tokio::time::sleep(LEASE_DRAIN).await;
        }
        soon(|| !group.autopilot.follower.lock().is_draining(), EraseError::JournalsNotTrimmed).await?;
    }
    begun.journals.run(group).await?;
    let current = group.state.folder().number();
    if begun.rewritten != Some(current) {
        begun.rewritten = Some(rewrite::rewrite(group, rewrite::all_rows).await?);
        begun.is_wiped = false;
    }
    rewrite::remove_others(group).await?;
    if !begun.is_wiped {
        rewrite::wipe_packs(group).await?;
        begun.is_wiped = true;
    }
    if begun.rewritten != Some(group.state.folder().number()) {
        return Err(EraseError::SnapshotInstalled);
    }
    // Before the sweep below, which then finds the replaced segments.
    let (state, done, upto) = (group.state.stored_owned(), erasure.lock().done, begun.upto);
    if blocking_here(|| archive::stale_segment(state.as_ref(), done, upto))?.is_break() {
        return Err(EraseError::Archived);
    }
    drop(state);
    // No search covers a gap, so this member's files must not hold what is left of one.
    if group.ledger.log.floor() < group.ledger.gaps_end()? {
        return Err(EraseError::Archived);
    }
    remove_bodies(group, erasure, &begun.placements).await?;
    let settled = erasure.lock().settled.unwrap_or_default();
    save(group, erasure, upto, settled)?;
    *work = None;
    tracing::info!(order = %upto.to_hex(), "erased data is purged from this node");
    Ok(())
}

/// Purges the journals again once every member has purged its own. A state transfer does not say which commands the state
/// contains, so this member journals an erased command anew if a late member still sends it.
async fn settle(
    group: &Arc<Group>,
    erasure: &Mutex<Progress>,
    settling: &mut Option<(OrderKey, JournalPurge)>,
) -> Result<(), EraseError> {
    let Progress { done, settled, .. } = erasure.lock().clone();
    let (settled, membership) = (settled.unwrap_or_default(), group.members.current());
    if settling.is_none() && settled < done && membership.members.len() > 1 && membership.has(group.identity.replica) {
        let asked: Vec<_> = membership.members.iter().map(|member| super::progress(group, erasure, *member)).collect();
        let all =
            group.host.lifetime.unless_stopped(Box::pin(join_all(asked))).await.map_err(|_| EraseError::Stopping)?;
        let everywhere = all.into_iter().map(|progress| progress.map_or(settled, |progress| progress.done)).min();
        *settling = everywhere.filter(|upto| *upto > settled).map(|upto| (upto, JournalPurge::default()));
    }
    let Some((upto, journals)) = settling else { return Ok(()) };
    journals.run(group).await?;
    save(group, erasure, done, *upto)?;
    *settling = None;
    Ok(())
}

fn save(group: &Group, erasure: &Mutex<Progress>, done: OrderKey, settled: OrderKey) -> Result<(), EraseError> {
    let (path, text) = (group.host.config.data.join(ERASED), format!("{}\n{}\n", done.to_hex(), settled.to_hex()));
    write_durably(&path, text.as_bytes()).map_err(|source| EraseError::Progress { path, source })?;
    let mut progress = erasure.lock();
    (progress.done, progress.settled) = (done, Some(settled));
    Ok(())
}

/// Whether there is something to purge, and no other erasure that it should wait for.
fn is_due(group: &Group, erasure: &Mutex<Progress>, batch: &mut Batch) -> Result<bool, EraseError> {
    let (done, state) = (erasure.lock().done, group.state.stored_owned());
    if last_complete(&state, done, None)?.is_none() {
        return Ok(false);
    }
    let searching: Vec<OrderKey> =
        query::erasing(state.as_ref(), usize::MAX)?.iter().map(|open| open.erasure).collect();
    Ok(batch.is_complete(&searching, Instant::now()))
}

/// Forgets all entries that the stored state says are to be forgotten. For `expired_by`, see [`last_complete`].
async fn begin(
    group: &Arc<Group>,
    erasure: &Mutex<Progress>,
    expired_by: Option<Timestamp>,
) -> Result<Option<Work>, EraseError> {
    let done = erasure.lock().done;
    let state = group.state.stored_owned();
    let Some(upto) = last_complete(&state, done, expired_by)? else { return Ok(None) };
    // Only what is durable is replaced in place.
    let size = group.ledger.log.len();
    let is_durable = || group.ledger.log.durable_len() >= size;
    if !is_durable() {
        group.inbox.tell(Event::Store);
        soon(is_durable, EraseError::LedgerNotDurable).await?;
    }
    let log = group.ledger.log.clone();
    let forgotten = blocking(move || {
        let mut work = Work {
            upto,
            placements: Vec::new(),
            outcomes_until: Timestamp::ZERO,
            has_waited: false,
            journals: JournalPurge::default(),
            rewritten: None,
            is_wiped: false,
        };
        visit(&state, done, |row| {
            if row.order > upto {
                return Ok(ControlFlow::Break(()));
            }
            forget_entries(&log, state.as_ref(), &row.told)?;
            work.placements.extend(row.placements);
            work.outcomes_until = work.outcomes_until.max(row.told.outcomes_until);
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(Some(work))
    });
    forgotten.await.map_err(|_| EraseError::Stopping)?
}

/// The last command up to which the entries of every erasure that is told of are known. With `expired_by`, it comes before
/// the first erasure whose outcomes are still kept for retries at that time.
fn last_complete(
    state: &store::state::FjallState,
    done: OrderKey,
    expired_by: Option<Timestamp>,
) -> Result<Option<OrderKey>, EraseError> {
    let (mut begun, mut last) = (BTreeSet::new(), None);
    visit(state, done, |row| {
        if expired_by.is_some_and(|time| time <= row.told.outcomes_until) {
            return Ok(ControlFlow::Break(()));
        }
        if row.told.is_last {
            begun.remove(&row.told.erasure);
        } else {
            begun.insert(row.told.erasure);
        }
        if begun.is_empty() {
            last = Some(row.order);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(last)
}

fn visit(
    state: &store::state::FjallState,
    done: OrderKey,
    mut look: impl FnMut(ErasureRow) -> Result<ControlFlow<()>, EraseError>,
) -> Result<(), EraseError> {
    let mut failed = None;
    let visited = query::erasures(state, done, |row| {
        look(row).unwrap_or_else(|error| {
            failed = Some(error);
            ControlFlow::Break(())
        })
    });
    visited?;
    failed.map_or(Ok(()), Err)
}

/// Takes the readable parts of entries away. What they say of the entry before stays, so that histories can be followed.
fn forget_entries(log: &LogFiles, state: &dyn StateRead, told: &Told) -> Result<(), EraseError> {
    for indexes in told.entries.chunks(SIDES_AT_A_TIME) {
        let mut sides = Vec::new();
        // The member on duty rewrites the archive.
        for &index in indexes.iter().filter(|index| (log.floor()..types::archive::LEDGER_ENTRIES_MAX).contains(*index))
        {
            for row in Files(log).rows(index..index + 1)? {
                let Some(side) = without_readable(&row) else { continue };
                if may_be_forgotten(state, &row, told.erasure)? {
                    sides.push((index, side.into()));
                } else {
                    tracing::error!(index, erasure = %told.erasure.to_hex(), "an erasure names an entry of an object that was not erased: it stays readable");
                }
            }
        }
        progress::advance();
        log.replace_sides(&sides)?;
    }
    Ok(())
}

/// Removes bodies that were the object's, and looks how old those are that nothing refers to: one of them may be, too.
async fn remove_bodies(
    group: &Arc<Group>,
    erasure: &Mutex<Progress>,
    placements: &[PlacementId],
) -> Result<(), EraseError> {
    let mut unused = BTreeSet::new();
    for placement in placements {
        let is_referenced = group.state.read(|rows| query::body_referenced(rows, *placement));
        // A copy shares it.
        if !is_referenced? {
            unused.insert(*placement);
        }
    }
    // A silent member is not waited for: the other members purge while one is down.
    let (named, none) = (Vec::from_iter(unused.iter().copied()), Duration::ZERO);
    let rules = Rules { watermark: Timestamp::ZERO, release_delay: none, orphan_delay: none, silence_max: none };
    let readers = Box::pin(peers::readers(group, &named, &rules));
    if crate::group::repair::while_running(&group.host, readers).await?.unused.len() < named.len() {
        return Err(EraseError::BodyInUse);
    }
    crate::group::repair::while_running(&group.host, group.blobs.await_writes(&unused)).await??;
    group.blobs.vault.remove_bodies(&unused).await?;
    let removed =
        crate::group::repair::while_running(&group.host, Box::pin(collect_vaults::remove(group, &unused))).await?;
    removed.map_err(|error| EraseError::External(error.to_string()))?;
    // Earlier bodies of the object are not known by name, so the whole cache goes.
    let blobs = group.blobs.clone();
    blocking(move || blobs.cache.clear()).await.map_err(|_| EraseError::Stopping)??;
    crate::group::repair::while_running(&group.host, collect_vaults::note_erasure(group)).await?;
    collect::sweep(group, erasure, collect::Pace::Urgent).await.map_err(|error| EraseError::NotSwept(error.text))
}
