//! Moves of buckets (`docs/formats/moves.md`). `catalog::groups::moves` decides each step. A cluster of one group runs none of it.
//!
//! | file | purpose |
//! | --- | --- |
//! | `mod.rs` | starts a task for each bucket that has work |
//! | `target.rs` | pulls pages and bodies, and chooses the moment of the freeze |
//! | `source.rs` | serves those calls |
//! | `kept.rs` | gives up spare copies, and adopts copies |
//! | `report.rs` | describes the group's moves |

pub(crate) mod kept;
pub(crate) mod report;
pub(crate) mod source;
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

use super::background::Background;
use crate::error::WriteError;
use crate::group::cluster::CALL_TIMEOUT;
use crate::group::handle::Group;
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

/// Runs until the node stops.
pub(super) async fn run(background: Background) -> Option<()> {
    let group = background.begin()?;
    group.host.lifetime.unless_stopped(Box::pin(supervise(&group, &background))).await.ok()
}

async fn supervise(group: &Group, background: &Background) {
    let (overlay, copies) = (&group.state.overlay, Arc::new(Semaphore::new(COPIES_MAX)));
    let mut tasks: BTreeMap<String, JoinHandle<Option<()>>> = BTreeMap::new();
    loop {
        let (seen, began) = (overlay.shared_generation(), Instant::now());
        if !group.cluster.has_groups() {
            overlay.shared_changed(seen).await;
            continue;
        }
        group.cluster.moves.note_ledger_size(group.ledger.head().size);
        tasks.retain(|_, task| !task.is_finished());
        // Other readers report a state that cannot be read.
        let holdings = group.state.read_shared(moves::holdings).unwrap_or_default();
        let mut interval = IDLE_INTERVAL;
        for (bucket, holding) in holdings {
            if holding.outgoing.as_ref().is_some_and(|outgoing| outgoing.frozen.is_some()) {
                interval = FROZEN_INTERVAL;
            }
            if moves::next(&bucket, &holding, group.host.cluster_clock.now()).is_some_and(|work| is_mine(group, &work))
                || (kept::expired_spare(group, &holding).is_some() && group.duty.is_mine())
            {
                let start = || tokio::spawn(drive(background.clone(), bucket.clone(), copies.clone()));
                tasks.entry(bucket.clone()).or_insert_with(start);
            }
        }
        let pause = LOOK_PAUSE.max(began.elapsed() * 10);
        let _ = tokio::join!(sleep(pause), timeout(interval, overlay.shared_changed(seen)));
    }
}

/// Any member ends a freeze, so that clients do not depend on the choice of a new member on duty.
fn is_mine(group: &Group, work: &Work) -> bool {
    group.readiness.check().is_ok() && (group.duty.is_mine() || matches!(work, Work::Step(MoveStep::Thaw(_))))
}

/// Works on one bucket until nothing is left for this member.
async fn drive(background: Background, bucket: String, copies: Arc<Semaphore>) -> Option<()> {
    let group = background.begin()?;
    let work = async {
        let (mut target, mut failing_since) = (Target::new(&group, &bucket, copies), None);
        loop {
            match Box::pin(step(&group, &bucket, &mut target)).await {
                Ok(false) => break,
                Ok(true) if failing_since.take().is_some() => group.cluster.moves.set_trouble(&bucket, None),
                Ok(true) => {}
                Err(error) => {
                    target.pause();
                    if failing_since.get_or_insert_with(Instant::now).elapsed() >= TROUBLE_AFTER {
                        if group.cluster.moves.trouble(&bucket).is_none() {
                            tracing::warn!(bucket, %error, "the move of a bucket makes no progress; trying again");
                        }
                        group.cluster.moves.set_trouble(&bucket, Some(error.to_string()));
                    }
                    sleep(RETRY_DELAY).await;
                }
            }
        }
        group.cluster.moves.set_trouble(&bucket, None);
    };
    group.host.lifetime.unless_stopped(Box::pin(work)).await.ok()
}

/// Does the next piece of work. Returns whether there was one.
async fn step(group: &Arc<Group>, bucket: &str, target: &mut Target<'_>) -> Result<bool, MoveError> {
    let Some(holding) = group.state.read_shared(|rows| moves::holding(rows, bucket))? else { return Ok(false) };
    // The copy stays if a group does not respond, and the next look asks again.
    if let Some(since) = kept::expired_spare(group, &holding).filter(|_| !holding.is_busy() && group.duty.is_mine())
        && Box::pin(kept::may_discard(group, bucket, &holding)).await == Ok(true)
    {
        return execute(group, bucket, MoveStep::Discard(since)).await.map(|()| true);
    }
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
