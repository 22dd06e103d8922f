//! Gathers fresh facts for the maintenance permit, and words the refusals. `placement::health::permit` decides.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use parking_lot::Mutex;
use placement::health::permit::{self, Refusal};
use placement::policy::faults_for;
use types::state::ReadError;
use types::versions::LOGIC_WITH_MEASURES;
use types::{Epoch, ReplicaId};

use super::facts::Facts;
use super::relays;
use crate::error::ChangeError;
use crate::group::handle::Group;
use crate::group::reconfig::{Change, policy};
use crate::group::repair::{self, Findings, Purpose, pulse};
use crate::host::key_seal::SealState;
use crate::jobs::background::AtWork;
use crate::jobs::{runner, stall};
use crate::net::repair::Report;
use crate::net::requests::Request;

/// How long a request waits for a listing of the members. The Kubernetes operator waits 10 s for the response.
const LISTING_WAIT: Duration = Duration::from_secs(5);
/// A listing that its request could not wait for serves later requests for ten times its duration, up to this long.
const REUSE_FOR: Duration = Duration::from_secs(300);
/// Between two listings, if a member or a disk has changed during the first.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// A test write that takes longer shows as an unfinished operation.
const PROBE_WAIT: Duration = Duration::from_secs(1);
/// A younger operation on a disk delays no permit.
const WAIT_MIN: Duration = Duration::from_millis(100);

/// Why a member may not be stopped.
#[derive(Debug, thiserror::Error)]
pub enum StopRefusal {
    /// The others would have no quorum, or too few full members for a write.
    #[error("{0} is unreachable or not ready; bring it back or replace it first")]
    Quorum(String),
    /// The others would have no quorum that votes in time.
    #[error("{0} is not ready, because it is behind the other members; wait until it has caught up")]
    Behind(String),
    /// The others would have no quorum with working disks.
    #[error("the data disk of {0} has stalled; repair the disk or replace that member first")]
    Stalled(String),
    /// Objects depend on the member.
    #[error("some objects cannot be read without {0}; run `entangle scrub` and correct what it shows, or use --force")]
    Indispensable(String),
    /// Too few of the others could store a write.
    #[error(
        "{0} has no working disk with free space, so writes would fail; correct that first (a member without space can \
         get the permit), or use --force"
    )]
    Unwritable(String),
    /// A placement needs every full member for a write.
    #[error(
        "large writes would fail without {0}; add a full member, allow fewer copies with `entangle bucket placement \
         s3://[BUCKET] --members --min-copies {1}`, or use --force"
    )]
    TooFewHolders(String, usize),
    /// A placement survives no failure.
    #[error(
        "s3://{0} has a forced erasure code, so its objects may need every member; give it a placement that does not \
         have to be forced, or use --force"
    )]
    WeakCode(String),
    /// The member would not come back.
    #[error("{0} could not open its sealed keys at its next start; see `entangle seal status`, or use --force")]
    Sealed(String),
    /// Other members would lose their link, or have none.
    #[error("{0}; restore the direct path (`entangle mesh status` shows it), or use --force")]
    Relay(String),
    /// No listing is recent enough.
    #[error("it is not known yet whether all objects can be read without {0}; try again, or use --force")]
    Unknown(String),
    /// The decision would be for an epoch that is about to end.
    #[error("a member's role or the tolerance is being changed; try again when that has ended")]
    Changing,
    /// The state could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
}

/// What a successful [`check`] has relied on.
pub(crate) struct Basis {
    epoch: Epoch,
    responders: Vec<ReplicaId>,
}

/// With `force`, only the quorum is checked.
pub(crate) async fn check(group: &Arc<Group>, member: ReplicaId, force: bool) -> Result<Basis, StopRefusal> {
    let (deadline, mut report) = (tokio::time::Instant::now() + LISTING_WAIT, None);
    probe_disks(group, Some(member)).await;
    let began = Instant::now();
    loop {
        let waited = began.elapsed().max(WAIT_MIN);
        let is_last = tokio::time::Instant::now() >= deadline;
        let facts = Facts::read(group, pulse::refresh(group).await, report.take())?;
        match decide(&facts, member, force, waited) {
            Err(StopRefusal::Stalled(_) | StopRefusal::Behind(_) | StopRefusal::Relay(_) | StopRefusal::Changing)
                if !is_last =>
            {
                tokio::time::sleep(RETRY_AFTER).await;
                continue;
            }
            Err(StopRefusal::Unknown(_)) if !is_last => {}
            Err(refusal) => return Err(refusal),
            Ok(()) => {
                return Ok(Basis { epoch: facts.membership.epoch, responders: facts.pulses.into_keys().collect() });
            }
        }
        // A task of its own, so that the listing of a large store outlives the request and serves the next one.
        let listing = async {
            let slot = group.blobs.health.observed.assessment.clone().lock_owned().await;
            runner::once(group, "permit-check", |group| assess(group, slot, deadline.into_std())).await.ok()?.flatten()
        };
        report = match tokio::time::timeout_at(deadline, listing).await {
            Ok(Some(report)) => Some(report),
            Ok(None) => {
                tokio::time::sleep(RETRY_AFTER).await;
                None
            }
            Err(_) if facts.evidence().has_suspects() => None,
            Err(_) => group.blobs.health.report.lock().clone(),
        };
    }
}

/// Runs after the permit is recorded. A change of members announces itself before it looks for a permit, so it has either
/// seen the permit, or shows here as an announcement or a new epoch.
pub(crate) async fn confirm(
    group: &Arc<Group>,
    member: ReplicaId,
    force: bool,
    basis: Basis,
) -> Result<(), StopRefusal> {
    let began = Instant::now();
    loop {
        let (pulses, epoch) = (pulse::refresh(group).await, group.members.current().epoch);
        if pulses.values().all(|pulse| !pulse.membership.is_changing_members && pulse.membership.epoch <= epoch.0) {
            let is_current = epoch == basis.epoch && basis.responders.iter().all(|other| pulses.contains_key(other));
            return if is_current { Ok(()) } else { Box::pin(check(group, member, force)).await.map(drop) };
        }
        if began.elapsed() >= LISTING_WAIT {
            return Err(StopRefusal::Changing);
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

/// After a change that leaves fewer members to spare, a quorum must have working disks and vote in time. Otherwise the new epoch
/// could not begin.
pub(crate) async fn check_change(group: &Arc<Group>, change: Change) -> Result<(), ChangeError> {
    let present = group.members.current();
    let count = present.members.len();
    let (leaving, spare) = match change {
        Change::Remove(leaving) if present.has(leaving) && count > 1 => {
            (Some(leaving), faults_for(count - 1, policy::chosen_faults(group, &present)?))
        }
        Change::Faults(faults) if faults < present.f => (None, faults),
        _ => return Ok(()),
    };
    probe_disks(group, leaving).await;
    let began = Instant::now();
    loop {
        let waited = began.elapsed().max(WAIT_MIN);
        let facts = Facts::read(group, pulse::refresh(group).await, None)?;
        match permit::check_votes(&facts.voters, leaving, waited, spare)
            .map_err(|refusal| describe(&facts, leaving, refusal))
        {
            Err(_) if waited < LISTING_WAIT => tokio::time::sleep(RETRY_AFTER).await,
            checked => return checked.map_err(|refusal| ChangeError::Consensus(refusal.to_string())),
        }
    }
}

/// The hung disk of an idle member shows only once that member writes.
async fn probe_disks(group: &Group, except: Option<ReplicaId>) {
    let (membership, mut probes) = (group.members.current(), Vec::new());
    let can_ask = membership.logic >= LOGIC_WITH_MEASURES;
    for member in membership.members.iter().copied().filter(|member| Some(*member) != except) {
        probes.push(async move {
            if member == group.identity.replica {
                let _ = stall::probe(group).await;
            } else if let Some(link) = group.links.link_to(member).filter(|_| can_ask) {
                let _ = Request::probe_disk().send_untimed(link.as_ref()).await;
            }
        });
    }
    let _ = tokio::time::timeout(PROBE_WAIT, join_all(probes)).await;
}

fn decide(facts: &Facts, member: ReplicaId, force: bool, waited: Duration) -> Result<(), StopRefusal> {
    let (evidence, word) = (facts.evidence(), |refusal| describe(facts, Some(member), refusal));
    permit::check_votes_for_stop(&facts.voters, member, waited, facts.membership.f).map_err(word)?;
    if facts.pulses.values().any(|pulse| pulse.membership.is_changing_members) {
        return Err(StopRefusal::Changing);
    }
    permit::check_quorum(&facts.holders, &facts.voters, member, force).map_err(word)?;
    if !force && facts.pulses.get(&member).is_some_and(|pulse| pulse.seal == SealState::Blocked) {
        return Err(StopRefusal::Sealed(facts.label(member)));
    }
    if force || !permit::protects_data(&facts.holders) {
        return Ok(());
    }
    // A new detour counts too: in a rolling restart, the links of the previous member have only just come up.
    if let Some(path) = relays::present(facts).find(|path| path.needs(facts, member)) {
        return Err(StopRefusal::Relay(path.describe(facts)));
    }
    permit::check_placements(&evidence, member).map_err(word)?;
    // Earlier members may be unable to list their files. They store only full copies, on a quorum.
    if facts.membership.logic >= catalog::LOGIC_WITH_VAULTS {
        permit::check_stored(&evidence, member, facts.report.unavailable > 0).map_err(word)?;
    }
    permit::check_writes(&evidence, member).map_err(word)
}

/// Puts the names of the members into a refusal.
fn describe(facts: &Facts, leaving: Option<ReplicaId>, refusal: Refusal) -> StopRefusal {
    let name = leaving.map(|member| facts.label(member)).unwrap_or_default();
    match refusal {
        Refusal::Down(other) => StopRefusal::Quorum(facts.label(other)),
        Refusal::Behind(other) => StopRefusal::Behind(facts.label(other)),
        Refusal::Stalled(other) => {
            let path = facts.pulses.get(&other).and_then(|pulse| pulse.stalled_disk.as_ref());
            StopRefusal::Stalled(facts.label(other) + &path.map(|path| format!(" ({path})")).unwrap_or_default())
        }
        Refusal::Full(other) => StopRefusal::Unwritable(facts.label(other)),
        Refusal::TooFewHolders(left) => StopRefusal::TooFewHolders(name, left),
        Refusal::Indispensable => StopRefusal::Indispensable(name),
        Refusal::WeakCode(bucket) => StopRefusal::WeakCode(bucket),
        Refusal::Unknown => StopRefusal::Unknown(name),
    }
}

/// Lists the members, without repairing anything. `None` if that fails, or if something changes meanwhile.
async fn assess(
    group: AtWork,
    mut slot: tokio::sync::OwnedMutexGuard<Option<(Instant, Report)>>,
    awaited_until: Instant,
) -> Option<Report> {
    let is_exact = |report: &Report| {
        Facts::read(&group, pulse::recent(&group), Some(report.clone()))
            .is_ok_and(|facts| facts.evidence().exact_census().is_some())
    };
    if let Some((_, report)) = slot.as_ref().filter(|(until, report)| Instant::now() < *until && is_exact(report)) {
        return Some(report.clone());
    }
    let (began, findings) = (Instant::now(), Mutex::new(Findings::default()));
    repair::run(&group, &Purpose::Assess(None), &findings).await.ok()?;
    let (report, now) = (findings.into_inner().report, Instant::now());
    *slot = (now >= awaited_until).then(|| (now + REUSE_FOR.min(began.elapsed() * 10), report.clone()));
    Some(report).filter(is_exact)
}
