//! Runs the autopilot's rounds. The pilot polls every member, decides, records its decisions in the ledger, and only then
//! sends the new plan. It also leaves what it has learned with other members, where the next pilot finds it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use autopilot::{Change, LESSONS_MAX, Pilot, Plan, ROUND_MS, Report, Round};
use catalog::query::{ListVersions, list_versions};
use futures::future::join_all;
use types::command::{Autopilot as Command, PutZone};
use types::state::ReadError;
use types::{Op, Outcome, Refusal, ReplicaId};

use super::background::AtWork;
use super::job::{Job, JobError, Next, Schedule, Step};
use super::runner;
use crate::error::WriteError;
use crate::group::autopilot::{Autopilot, Piloting};
use crate::group::handle::Group;
use crate::group::state::StateStore;
use crate::host::clock;
use crate::host::keys::random;
use crate::host::lifetime::{Stopping, blocking};
use crate::net::requests::{Ask, Request, Response};

/// How long the pilot waits for a member.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(ROUND_MS * 9 / 10);
/// How long it waits for its decisions to be recorded.
const RECORD_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a new pilot waits for a member's lessons.
const RECALL_TIMEOUT: Duration = Duration::from_secs(3);
/// The members that keep the lessons. They are the next in line to be the pilot.
const SUCCESSORS: usize = 2;
/// Rounds in which a new pilot asks for lessons. The other members may take a moment to accept it as the pilot.
const RECALL_ROUNDS: [u32; 2] = [1, 5];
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

impl From<RoundError> for JobError {
    fn from(error: RoundError) -> Self {
        if let RoundError::Write(error) = error { error.into() } else { Self::failed(error) }
    }
}

pub(super) fn spawn(group: &Arc<Group>) {
    let schedule = Schedule::every(Duration::from_millis(ROUND_MS)).fixed_rate().unscaled();
    runner::start(group, "autopilot", schedule, Rounds::default);
}

/// Rounds in a row in which this member was the pilot.
#[derive(Default)]
struct Rounds {
    unready: u32,
    piloted: u32,
}

impl Job for Rounds {
    async fn step(&mut self, group: &AtWork) -> Step {
        let autopilot = &group.autopilot;
        let mut step = Ok(if group.duty.is_mine() { Next::Done } else { Next::OffDuty });
        let (is_pilot, is_ready) =
            (autopilot.pilot_id() == Some(group.identity.replica), group.readiness.check().is_ok());
        if is_pilot && is_ready {
            step = Box::pin(round(group)).await.map(|()| Next::Done).map_err(JobError::from);
            self.piloted = self.piloted.saturating_add(1);
            if let Err(error) = Box::pin(exchange_lessons(group, RECALL_ROUNDS.contains(&self.piloted))).await {
                tracing::debug!(%error, "the autopilot's lessons were not exchanged");
            }
        } else if autopilot.piloting.lock().take().is_some() {
            self.piloted = 0;
            let autopilot = autopilot.clone();
            let _ = blocking(move || *autopilot.pilot.lock() = None).await;
        }
        if is_ready {
            self.unready = 0;
        } else if is_pilot && self.unready < UNREADY_ROUNDS_MAX {
            self.unready += 1;
            keep_plan_alive(group).await;
        }
        autopilot.tick();
        step
    }
}

/// Before cluster version 7, or if none is fitter, the members take this one for the pilot while it catches up. They would drop
/// their plan if they heard nothing from it.
async fn keep_plan_alive(group: &Group) {
    let (membership, poll) = (group.members.current(), Request::observe(None));
    let others = membership.members.iter().copied().filter(|member| *member != group.identity.replica);
    let polls: Vec<_> = others.map(|member| ask(group, member, &poll)).collect();
    join_all(polls).await;
}

async fn round(group: &Group) -> Result<(), RoundError> {
    let (autopilot, own, membership) = (&group.autopilot, group.identity.replica, group.members.current());
    let plan = with_pilot(autopilot, |pilot, _| pilot.plan()).await?;
    let poll = Request::observe(plan.clone());
    let others = || membership.members.iter().copied().filter(|member| *member != own);
    let polls = others().map(async |member| Some((member, ask(group, member, &poll).await??)));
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
    let follow = Request::follow(plan);
    // A member that misses this gets the plan with the next poll.
    join_all(others().map(|member| ask(group, member, &follow))).await;
    Ok(())
}

/// Continues from the lessons of earlier pilots if `recalls`, and otherwise sends the lesson that is due.
async fn exchange_lessons(group: &Group, recalls: bool) -> Result<(), RoundError> {
    let (autopilot, own, membership) = (&group.autopilot, group.identity.replica, group.members.current());
    if !autopilot.has_lessons() {
        return Ok(());
    }
    let others = membership.members.iter().filter(|member| **member != own && !group.members.is_suspected(**member));
    let links: Vec<_> = others.filter_map(|member| group.links.link_to(*member)).take(SUCCESSORS).collect();
    if !recalls {
        let Some(lesson) = with_pilot(autopilot, |pilot, _| pilot.lesson()).await? else { return Ok(()) };
        // A pilot that is unready for a moment starts over, and then finds its own copy.
        autopilot.remember(own, lesson.clone());
        let request = Request::remember(Box::new(lesson));
        // A lost lesson is replaced by the next one.
        join_all(links.iter().map(|link| request.send(link.as_ref(), REQUEST_TIMEOUT / 2))).await;
        return Ok(());
    }
    let recall = Request::recall();
    let asked = links.iter().map(|link| recall.send(link.as_ref(), RECALL_TIMEOUT));
    let mut lessons = autopilot.lessons(own);
    lessons.extend(join_all(asked).await.into_iter().flatten().flat_map(|kept| kept.into_iter().take(LESSONS_MAX)));
    let state = group.state.clone();
    let resumed = with_pilot(autopilot, move |pilot, autopilot| {
        for lesson in &lessons {
            // A member that was cut off may have missed an erasure.
            if exists(&state, &lesson.prefix)? && !autopilot.follower.lock().is_erased(&lesson.prefix) {
                pilot.resume(lesson);
            }
        }
        Ok(())
    });
    resumed.await?
}

/// Works on the pilot outside the async runtime, after it has forgotten the prefixes of erased keys.
async fn with_pilot<T: Send + 'static>(
    autopilot: &Arc<Autopilot>,
    work: impl FnOnce(&mut Pilot, &Autopilot) -> T + Send + 'static,
) -> Result<T, Stopping> {
    let autopilot = autopilot.clone();
    blocking(move || {
        let mut pilot = autopilot.pilot.lock();
        let new = || Pilot::new(u64::from_be_bytes(random()));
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
        has_exceptions: membership.logic >= catalog::LOGIC_WITH_RANGE_SETS,
        members: &membership.members,
        faults: membership.f,
        reports,
        manual,
        time_ms: began.wall_ns / 1_000_000,
    };
    let changes = pilot.decide(round, || clock::now().mono_ns);
    let statistics = pilot.statistics();
    let now = Piloting {
        ranges: statistics.ranges,
        fallback: statistics.is_suspended.then_some("slow"),
        off_ms: statistics.off_ms,
        optimizer_ms: statistics.learned_ms,
        learned_ms: statistics.learned_ms,
        measured_ms: statistics.measured_ms,
        periodic_ranges: statistics.periodic_ranges,
        barred_ranges: statistics.barred_ranges,
        round_us: clock::now().mono_ns.saturating_sub(began.mono_ns) / 1000,
    };
    let before = autopilot.piloting.lock().replace(now).and_then(|before| before.fallback);
    if let Some(reason) = now.fallback.filter(|_| before != now.fallback) {
        tracing::warn!(
            reason,
            "the autopilot suspends its forecasts for an hour, and keeps each key range at its best fixed choice"
        );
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
        *exists = bucket.is_empty() || group.state.read(|rows| catalog::query::bucket(rows, bucket))?.is_some();
    }
    for (_, report) in reports {
        report.prefixes.retain(|counts| exists.get(&bucket_of(&counts.prefix)) == Some(&true));
    }
    Ok(())
}

/// Whether a prefix is the empty one, or names a bucket that exists or a directory with objects.
fn exists(state: &StateStore, prefix: &str) -> Result<bool, ReadError> {
    let Some((bucket, directory)) = prefix.split_once('/') else { return Ok(prefix.is_empty()) };
    let has_bucket = state.read(|rows| catalog::query::bucket(rows, bucket))?.is_some();
    Ok(has_bucket && (directory.is_empty() || has_objects(state, bucket, directory)?))
}

/// Whether a directory has a version or a delete marker. A listing of objects would scan past every delete marker.
fn has_objects(state: &StateStore, bucket: &str, prefix: &str) -> Result<bool, ReadError> {
    let list = ListVersions { bucket, prefix, max: 1, ..ListVersions::default() };
    Ok(!state.read(|rows| list_versions(rows, &list))?.versions.is_empty())
}

/// The response of a member, if it comes in time. The request does not queue behind transfers of bodies if it can.
async fn ask<T: Response>(group: &Group, member: ReplicaId, request: &Ask<T>) -> Option<T> {
    let link = group.links.link_to(member).filter(|_| !group.members.is_suspected(member))?;
    let response = async {
        match request.send_briefly(link.as_ref()).await? {
            Some(response) => Ok(response),
            None => request.send_untimed(link.as_ref()).await,
        }
    };
    tokio::time::timeout(REQUEST_TIMEOUT, response).await.ok()?.ok()
}
