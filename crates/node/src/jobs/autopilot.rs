//! Runs the autopilot's rounds. The pilot polls every member, decides, records its decisions in the ledger, and only then
//! sends the new plan.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use autopilot::{Change, Fallback, Pilot, Plan, ROUND_MS, Report, Round};
use catalog::query::{ListVersions, list_versions};
use futures::future::join_all;
use types::command::{Autopilot as Command, PutZone};
use types::state::ReadError;
use types::{Op, Outcome, Refusal, ReplicaId};

use super::background::Background;
use crate::error::WriteError;
use crate::group::autopilot::{Autopilot, Piloting};
use crate::group::handle::Group;
use crate::group::state::StateStore;
use crate::host::clock;
use crate::host::keys::random;
use crate::host::lifetime::{Stopping, blocking};
use crate::net::requests::{Request, decode};

/// How long the pilot waits for a member.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(ROUND_MS * 9 / 10);
/// How long it waits for its decisions to be recorded.
const RECORD_TIMEOUT: Duration = Duration::from_secs(3);
/// Bytes of a report: 512 prefixes with their sketches, and a plan.
const REPORT_LEN_MAX: usize = 512 << 10;
/// Rounds for which a pilot that is not ready keeps the members' plan alive. Nobody adapts the plan meanwhile.
const UNREADY_ROUNDS_MAX: u32 = 120;

/// Why a round changed nothing.
#[derive(Debug, thiserror::Error)]
enum RoundError {
    #[error(transparent)]
    Stopping(#[from] Stopping),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error("the decisions were refused: {0:?}")]
    Refused(Refusal),
}

pub(super) fn spawn(group: &Arc<Group>) {
    tokio::spawn(run(Background::of(group)));
}

async fn run(background: Background) {
    let mut rounds = tokio::time::interval(Duration::from_millis(ROUND_MS));
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut unready_rounds = 0;
    loop {
        rounds.tick().await;
        let Some(group) = background.begin() else { return };
        let autopilot = &group.autopilot;
        let (is_pilot, is_ready) =
            (autopilot.pilot_id() == Some(group.identity.replica), group.readiness.check().is_ok());
        if is_pilot && is_ready {
            if let Err(error) = Box::pin(round(&group)).await {
                tracing::debug!(%error, "an autopilot round failed; the next one decides again");
            }
        } else if autopilot.piloting.lock().take().is_some() {
            let autopilot = autopilot.clone();
            let _ = blocking(move || *autopilot.pilot.lock() = None).await;
        }
        if is_ready {
            unready_rounds = 0;
        } else if is_pilot && unready_rounds < UNREADY_ROUNDS_MAX {
            unready_rounds += 1;
            keep_plan_alive(&group).await;
        }
        autopilot.tick();
    }
}

/// The members take this one for the pilot while it catches up, and would drop their plan if they heard nothing from it.
async fn keep_plan_alive(group: &Group) {
    let (membership, poll) = (group.members.current(), Request::Observe(None));
    let others = membership.members.iter().copied().filter(|member| *member != group.identity.replica);
    let polls: Vec<_> = others.map(|member| ask(group, member, &poll)).collect();
    join_all(polls).await;
}

async fn round(group: &Group) -> Result<(), RoundError> {
    let (autopilot, own, membership) = (&group.autopilot, group.identity.replica, group.members.current());
    let plan = with_pilot(autopilot, |pilot, _| pilot.plan()).await?;
    let poll = Request::Observe(plan.clone());
    let others = || membership.members.iter().copied().filter(|member| *member != own);
    let polls =
        others().map(async |member| Some((member, decode::<Option<Report>>(&ask(group, member, &poll).await?).ok()??)));
    let mut reports: Vec<(ReplicaId, Report)> =
        autopilot.report(own, plan).map(|report| (own, report)).into_iter().collect();
    reports.extend(join_all(polls).await.into_iter().flatten());
    drop_missing_buckets(group, &mut reports)?;
    let manual: Vec<PutZone> =
        group.state.read(|rows| catalog::query::zones(rows))?.into_iter().map(|row| row.zone).collect();
    let (members, state) = (membership.clone(), group.state.clone());
    let decided = with_pilot(autopilot, move |pilot, autopilot| {
        let folded = pilot.fold_empty_directories(&mut reports, |bucket, prefix| has_objects(&state, bucket, prefix));
        folded.map(|()| decide(pilot, autopilot, &members, reports, &manual))
    });
    let changes = decided.await??;
    if changes.is_empty() {
        return Ok(());
    }
    let decisions = changes.iter().map(|change| change.decision.clone()).collect();
    let recorded = group.writes.execute("", Op::Autopilot(Command::Record(decisions)));
    if let Outcome::Refused(refusal) =
        tokio::time::timeout(RECORD_TIMEOUT, recorded).await.unwrap_or(Err(WriteError::TimedOut))?
    {
        return Err(RoundError::Refused(refusal));
    }
    autopilot.decisions.fetch_add(changes.len() as u64, Relaxed);
    let applied = with_pilot(autopilot, move |pilot, _| {
        pilot.apply(&changes);
        pilot.plan()
    });
    let plan: Plan = applied.await?.unwrap_or_default();
    autopilot.follow(own, Some(plan.clone()));
    let follow = Request::Follow(plan);
    // A member that misses this gets the plan with the next poll.
    join_all(others().map(|member| ask(group, member, &follow))).await;
    Ok(())
}

/// Works on the pilot outside the async runtime, after it has forgotten the prefixes of erased keys.
async fn with_pilot<T: Send + 'static>(
    autopilot: &Arc<Autopilot>,
    work: impl FnOnce(&mut Pilot, &Autopilot) -> T + Send + 'static,
) -> Result<T, Stopping> {
    let autopilot = autopilot.clone();
    blocking(move || {
        let mut pilot = autopilot.pilot.lock();
        let new = || Pilot::new(autopilot.model.as_ref().ok().cloned(), u64::from_be_bytes(random()));
        let pilot = pilot.get_or_insert_with(new);
        pilot.forget(|prefix| autopilot.follower.lock().is_erased(prefix));
        autopilot.piloting.lock().get_or_insert_default();
        work(pilot, &autopilot)
    })
    .await
}

fn decide(
    pilot: &mut Pilot,
    autopilot: &Autopilot,
    membership: &dace::Membership,
    mut reports: Vec<(ReplicaId, Report)>,
    manual: &[PutZone],
) -> Vec<Change> {
    for (_, report) in &mut reports {
        let follower = autopilot.follower.lock();
        report.forget(|prefix| follower.is_erased(prefix));
    }
    let began = clock::now();
    let round = Round {
        mode: autopilot.mode(),
        members: &membership.members,
        faults: membership.f,
        reports,
        manual,
        time_ms: began.wall_ns / 1_000_000,
    };
    let changes = pilot.decide(round, || clock::now().mono_ns);
    let autopilot::Statistics { ranges, fallback, off_ms, optimizer_ms, learned_ms } = pilot.statistics();
    let round_us = clock::now().mono_ns.saturating_sub(began.mono_ns) / 1000;
    let now = Piloting { ranges, fallback: fallback.map(Fallback::name), off_ms, optimizer_ms, learned_ms, round_us };
    let before = autopilot.piloting.lock().replace(now).and_then(|before| before.fallback);
    match fallback.filter(|_| before != now.fallback) {
        // This is the normal state of a cluster within one region, and comes and goes with the requests.
        Some(Fallback::OutOfRange) => tracing::debug!("the autopilot's model was not trained for this cluster"),
        Some(reason) => {
            tracing::warn!(reason = reason.name(), "the autopilot falls back from its model to the optimizer");
        }
        None => {}
    }
    changes
}

/// Requests for a bucket that does not exist must neither win a lease nor put its name into the ledger.
fn drop_missing_buckets(group: &Group, reports: &mut [(ReplicaId, Report)]) -> Result<(), ReadError> {
    let bucket_of = |prefix: &str| prefix.split('/').next().unwrap_or_default().to_owned();
    let mut exists = BTreeMap::new();
    for counts in reports.iter().flat_map(|(_, report)| &report.prefixes) {
        exists.insert(bucket_of(&counts.prefix), false);
    }
    for (bucket, exists) in &mut exists {
        *exists = group.state.read(|rows| catalog::query::bucket(rows, bucket))?.is_some();
    }
    for (_, report) in reports {
        report.prefixes.retain(|counts| exists.get(&bucket_of(&counts.prefix)) == Some(&true));
    }
    Ok(())
}

/// Whether a directory has a version or a delete marker. A listing of objects would scan past every delete marker.
fn has_objects(state: &StateStore, bucket: &str, prefix: &str) -> Result<bool, ReadError> {
    let list = ListVersions { bucket, prefix, max: 1, ..ListVersions::default() };
    Ok(!state.read(|rows| list_versions(rows, &list))?.versions.is_empty())
}

/// The response of a member, if it comes in time. The request does not queue behind transfers of bodies if it can.
async fn ask(group: &Group, member: ReplicaId, request: &Request) -> Option<bytes::Bytes> {
    let link = group.links.link_to(member).filter(|_| !group.members.is_suspected(member))?;
    let bytes = request.to_bytes();
    let response = async {
        match link.request_briefly(bytes.clone(), REPORT_LEN_MAX).await? {
            Some(response) => Ok(response),
            None => link.request(bytes, REPORT_LEN_MAX).await,
        }
    };
    tokio::time::timeout(REQUEST_TIMEOUT, response).await.ok()?.ok()
}
