//! Decides whether a member may be stopped: the others must keep a quorum, read every object, and take writes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use parking_lot::Mutex;
use placement::guard::{self, Loss};
use placement::holders::{self, Holders, State};
use placement::policy::faults_for;
use types::state::ReadError;
use types::versions::LOGIC_WITH_MEASURES;
use types::{Epoch, ReplicaId};

use super::relays;
use super::verdict::Facts;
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
    #[error("{0} has no working disk with free space, so writes would fail; correct that first, or use --force")]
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
        let spare = facts.membership.f.saturating_sub(1);
        match check_disks(group, &facts, Some(member), waited, spare)
            .and_then(|()| decide(group, &facts, member, force))
        {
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
            Err(_) if facts.has_suspects() => None,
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
        if pulses.values().all(|pulse| !pulse.is_changing_members && pulse.epoch <= epoch.0) {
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
        match check_disks(group, &facts, leaving, waited, spare) {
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

/// A disk that has just begun to hang is not reported as stalled yet. So a member counts only once it has finished the
/// operations that were running when the request arrived, `waited` ago. Besides `leaving`, a quorum can do without `spare` more.
fn check_disks(
    group: &Group,
    facts: &Facts,
    leaving: Option<ReplicaId>,
    waited: Duration,
    spare: u32,
) -> Result<(), StopRefusal> {
    let (mut lacking, mut refusal) = (0, None);
    for &other in facts.membership.members.iter().filter(|other| Some(**other) != leaving) {
        match facts.pulses.get(&other) {
            Some(pulse) if pulse.stalled_disk.is_some() || pulse.disk_wait() >= waited => {
                let path = pulse.stalled_disk.as_ref().map(|path| format!(" ({path})")).unwrap_or_default();
                refusal = Some(StopRefusal::Stalled(facts.label(other) + &path));
            }
            Some(pulse) if pulse.behind.cannot_vote() && !pulse.is_disabled() => {
                refusal = Some(StopRefusal::Behind(facts.label(other)));
            }
            None if !group.links.is_up(other) => {}
            // The stall may be what keeps the member from reporting.
            None if group.links.measure_of(other).is_stalled() => {
                refusal = Some(StopRefusal::Stalled(facts.label(other)));
            }
            _ => continue,
        }
        lacking += 1;
    }
    refusal.filter(|_| lacking > spare).map_or(Ok(()), Err)
}

fn decide(group: &Group, facts: &Facts, member: ReplicaId, force: bool) -> Result<(), StopRefusal> {
    if facts.pulses.values().any(|pulse| pulse.is_changing_members) {
        return Err(StopRefusal::Changing);
    }
    let is_reachable = |member: ReplicaId| member == group.identity.replica || group.links.is_up(member);
    let mut down = facts.down();
    let is_disabled = |member: &ReplicaId| facts.pulses.get(member).is_some_and(|pulse| pulse.is_disabled());
    let is_behind = |member: &ReplicaId| facts.pulses.get(member).is_some_and(|pulse| pulse.behind.may_not_vote());
    down.retain(|other| {
        *other != member && (!force || !is_reachable(*other) || is_disabled(other) || is_behind(other))
    });
    // A cluster that tolerates no failure still has to be upgraded.
    let states = down.iter().chain([&member]).map(|other| (*other, State::Down)).collect();
    let voters = Holders { states, ..Holders::new(facts.holders.sites.clone()) };
    if let Some(first) = down.first().filter(|_| voters.quorum().is_none()) {
        let refusal = if is_behind(first) && !is_disabled(first) { StopRefusal::Behind } else { StopRefusal::Quorum };
        return Err(refusal(facts.label(*first)));
    }
    if !force && facts.pulses.get(&member).is_some_and(|pulse| pulse.seal == SealState::Blocked) {
        return Err(StopRefusal::Sealed(facts.label(member)));
    }
    if force || facts.membership.f == 0 {
        return Ok(());
    }
    // A new detour counts too: in a rolling restart, the links of the previous member have only just come up.
    if let Some(path) = relays::present(facts).find(|path| path.needs(facts, member)) {
        return Err(StopRefusal::Relay(path.describe(facts)));
    }
    check_reads(facts, member)?;
    // Stopping a member without free space costs no write, and may be the only way to give it more.
    if facts.membership.is_arbiter(member) || facts.pulses.get(&member).is_none_or(|pulse| !pulse.takes_writes()) {
        return Ok(());
    }
    let rules: Vec<_> = facts.promise.rules.iter().map(|rule| (rule.clone(), String::new())).collect();
    match guard::check(&facts.holders, holders::Change::Stop(member), &rules) {
        None => Ok(()),
        Some(Loss::FullMember(other)) => Err(StopRefusal::Unwritable(facts.label(other))),
        Some(Loss::DownMember(other)) => Err(StopRefusal::Quorum(facts.label(other))),
        Some(Loss::TooFewHolders(left)) => Err(StopRefusal::TooFewHolders(facts.label(member), left.max(1))),
        Some(_) => Err(StopRefusal::Indispensable(facts.label(member))),
    }
}

/// Every object must be readable without the member.
fn check_reads(facts: &Facts, member: ReplicaId) -> Result<(), StopRefusal> {
    if let Some(bucket) = facts.promise.unprotected_bucket.as_ref().filter(|_| !facts.membership.is_arbiter(member)) {
        return Err(match facts.membership.holders().len() {
            1 => StopRefusal::Indispensable(facts.label(member)),
            _ => StopRefusal::WeakCode(bucket.clone()),
        });
    }
    // Such members may be unable to list their files. They store only full copies, on a quorum.
    if facts.membership.logic < catalog::LOGIC_WITH_VAULTS {
        return Ok(());
    }
    match facts.exact_census() {
        None => Err(StopRefusal::Unknown(facts.label(member))),
        // A member that is only suspected for a moment was not listed, and its objects then look unavailable.
        Some(census) if census.indispensable.contains(&member) || facts.may_hold_unavailable(member) => {
            Err(StopRefusal::Indispensable(facts.label(member)))
        }
        Some(_) => Ok(()),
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
            .is_ok_and(|facts| facts.exact_census().is_some())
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
