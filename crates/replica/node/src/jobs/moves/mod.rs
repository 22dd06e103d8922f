//! Moves of buckets (`docs/internals/formats/moves.md`). `catalog::groups::moves` decides each step. A cluster of one group runs none of it.
//!
//! | file | purpose |
//! | --- | --- |
//! | `mod.rs` | starts a task for each bucket that has work |
//! | `target.rs` | pulls pages and bodies, and chooses the moment of the freeze |
//! | `source.rs` | serves those calls |
//! | `kept.rs` | adopts and purges copies |
//! | `spares.rs` | deletes the spare copies that the root has released |
//! | `report.rs` | describes the group's moves |

pub(crate) mod kept;
pub(crate) mod report;
pub(crate) mod source;
pub(crate) mod spares;
mod target;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::groups::moves::{self, Work};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use types::groups::{GroupOp, GroupRefusal, MoveStep};
use types::state::ReadError;
use types::{GroupId, OrderKey, Outcome, Refusal};

use super::background::AtWork;
use super::job::{Job, JobError, Next, Schedule, Step};
use super::runner;
use crate::error::WriteError;
use crate::group::cluster::CALL_TIMEOUT;
use crate::group::handle::Group;
use crate::host::progress;
use crate::net::groups::{Call, Failure};
use target::Target;

/// Buckets that a group copies at once.
const COPIES_MAX: usize = 2;
/// The longest time between two looks for work, while a span is frozen and otherwise.
const FROZEN_INTERVAL: Duration = Duration::from_millis(50);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest.
const LOOK_PAUSE: Duration = Duration::from_millis(10);
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// A failure is logged and reported once it has lasted this long.
const TROUBLE_AFTER: Duration = Duration::from_secs(3);

#[derive(Debug, thiserror::Error)]
enum MoveError {
    #[error("the source does not respond: {0}")]
    Call(#[from] Failure),
    #[error("{0}")]
    Waiting(String),
    #[error("a step was refused: {0:?}")]
    Refused(Refusal),
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl From<MoveError> for JobError {
    fn from(error: MoveError) -> Self {
        match error {
            MoveError::Read(_) | MoveError::Refused(_) => Self::failed(error),
            MoveError::Write(error) => error.into(),
            MoveError::Call(_) | MoveError::Waiting(_) => Self::waiting(error),
        }
    }
}

pub(super) fn spawn(group: &Arc<Group>) {
    let copies = Arc::new(Semaphore::new(COPIES_MAX));
    let new = move || Supervisor { copies: copies.clone(), tasks: BTreeMap::new() };
    runner::start(group, "move-watch", Schedule::every(IDLE_INTERVAL).at_start().cancellable(), new);
    let schedule = Schedule::every(IDLE_INTERVAL).on_duty().deletes_data().cancellable().unscaled();
    runner::repeat(group, "move-spares", schedule, |group| async move { spares::discard_released(&group).await });
}

struct Supervisor {
    copies: Arc<Semaphore>,
    tasks: BTreeMap<String, JoinHandle<Option<()>>>,
}

impl Job for Supervisor {
    async fn step(&mut self, group: &AtWork) -> Step {
        let (overlay, Self { copies, tasks }) = (&group.state.overlay, self);
        let (seen, began) = (overlay.shared_generation(), Instant::now());
        if !group.cluster.has_groups() {
            progress::waiting("the cluster has one group", overlay.shared_changed(seen)).await;
            return Ok(Next::AT_ONCE);
        }
        group.cluster.moves.note_ledger_size(group.ledger.head().size);
        tasks.retain(|_, task| !task.is_finished());
        let holdings = group.state.read_shared(moves::holdings)?;
        let mut interval = IDLE_INTERVAL;
        for (bucket, holding) in holdings {
            if holding.outgoing.as_ref().is_some_and(|outgoing| outgoing.frozen.is_some()) {
                interval = FROZEN_INTERVAL;
            }
            if moves::next(&bucket, &holding, group.host.cluster_clock.now()).is_some_and(|work| is_mine(group, &work))
            {
                let start = || runner::once(group, "move", |group| drive(group, bucket.clone(), copies.clone()));
                tasks.entry(bucket.clone()).or_insert_with(start);
            }
        }
        let pause = LOOK_PAUSE.max(began.elapsed() * 10);
        let _ = tokio::join!(sleep(pause), timeout(interval, overlay.shared_changed(seen)));
        Ok(Next::AT_ONCE)
    }
}

/// Any member ends a freeze, so that clients do not depend on the choice of a new member on duty.
fn is_mine(group: &Group, work: &Work) -> bool {
    group.readiness.check().is_ok() && (group.duty.is_mine() || matches!(work, Work::Step(MoveStep::Thaw(_))))
}

/// Works on one bucket until nothing is left for this member.
async fn drive(group: AtWork, bucket: String, copies: Arc<Semaphore>) {
    let new = || Mover { bucket: &bucket, target: Target::new(&group, &bucket, copies.clone()), failing_since: None };
    runner::run(&group, Schedule::every(RETRY_DELAY).at_start(), new).await;
    group.cluster.moves.set_trouble(&bucket, None);
}

struct Mover<'a> {
    bucket: &'a str,
    target: Target<'a>,
    failing_since: Option<Instant>,
}

impl Job for Mover<'_> {
    async fn step(&mut self, group: &AtWork) -> Step {
        let bucket = self.bucket;
        let error = match Box::pin(step(group, bucket, &mut self.target)).await {
            Ok(false) => return Ok(Next::Finished),
            Ok(true) => {
                if self.failing_since.take().is_some() {
                    group.cluster.moves.set_trouble(bucket, None);
                }
                return Ok(Next::AT_ONCE);
            }
            Err(error) => error,
        };
        self.target.pause();
        if self.failing_since.get_or_insert_with(Instant::now).elapsed() >= TROUBLE_AFTER {
            if group.cluster.moves.trouble(bucket).is_none() {
                tracing::warn!(bucket, %error, "the move of a bucket makes no progress; trying again");
            }
            group.cluster.moves.set_trouble(bucket, Some(error.to_string()));
        }
        Err(error.into())
    }
}

/// Does the next piece of work. Returns whether there was one.
async fn step(group: &Arc<Group>, bucket: &str, target: &mut Target<'_>) -> Result<bool, MoveError> {
    let Some(holding) = group.state.read_shared(|rows| moves::holding(rows, bucket))? else { return Ok(false) };
    let now = group.host.cluster_clock.now();
    let Some(work) = moves::next(bucket, &holding, now).filter(|work| is_mine(group, work)) else { return Ok(false) };
    if !matches!(work, Work::Pull(_)) {
        target.pause();
    }
    match work {
        Work::Pull(pull) => Box::pin(target.round(&holding, *pull)).await?,
        Work::Step(step) => execute(group, bucket, step).await?,
        Work::AwaitClock(time) => {
            sleep(Duration::from_nanos(time.0.saturating_sub(now.0) + 1).min(IDLE_INTERVAL)).await;
        }
        Work::AwaitEvents(source, freeze) => await_events(group, bucket, source, freeze).await?,
    }
    Ok(true)
}

async fn await_events(group: &Group, bucket: &str, source: GroupId, freeze: OrderKey) -> Result<(), MoveError> {
    let call = Call::EventsSent(bucket.to_owned(), freeze);
    if is_removed(group, source).await || group.cluster.call(source, &call, CALL_TIMEOUT).await? {
        return execute(group, bucket, MoveStep::Settle(freeze)).await;
    }
    Err(MoveError::Waiting("the former group has not sent all events of the bucket".to_owned()))
}

/// Whether the root says that a group is gone for good.
async fn is_removed(group: &Group, other: GroupId) -> bool {
    group.cluster.map().group(other).is_none()
        && group.cluster.refresh_map().await.is_ok_and(|map| map.group(other).is_none())
}

/// Executes a step, and waits until the local state has it. One that another member has made obsolete counts as done.
async fn execute(group: &Group, bucket: &str, step: MoveStep) -> Result<(), MoveError> {
    let outcome = group.writes.execute("", GroupOp::Move { bucket: bucket.to_owned(), step }.into()).await?;
    group.cluster.catch_up().await?;
    match outcome {
        Outcome::Refused(Refusal::Group(GroupRefusal::OutOfOrder)) => sleep(LOOK_PAUSE).await,
        Outcome::Refused(refusal) => return Err(MoveError::Refused(refusal)),
        _ => {}
    }
    Ok(())
}
