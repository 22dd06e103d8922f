//! The copy that a group keeps of keys that it does not serve: when a spare one may go, and both sides of an adoption.

use std::time::Duration;

use catalog::groups::moves;
use catalog::rows::Holding;
use tokio::time::{Instant, sleep};
use types::groups::{GroupOp, GroupRefusal, MoveStep, Span};
use types::{GroupId, Outcome, Refusal, Timestamp};

use crate::error::WriteError;
use crate::group::cluster::{CALL_TIMEOUT, error_of};
use crate::group::handle::Group;
use crate::net::groups::{Call, Failure, GroupMoves};
use crate::net::health::ClusterHealth;

/// How long an adoption waits for the root to deliver the keys that an owner has ceded.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(20);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The handover of a spare copy that waits for no backup, by what this node has heard.
pub(super) fn expired_spare(group: &Group, holding: &Holding) -> Option<Timestamp> {
    holding.spare_since().filter(|since| group.host.last_backup.unix_ms().is_none_or(|taken| taken > since.unix_ms()))
}

/// Whether the root confirms that, and every owner responds and has its keys. This node may not have heard of any backup yet.
pub(super) async fn may_discard(group: &Group, bucket: &str, holding: &Holding) -> Result<bool, Failure> {
    if !group.cluster.is_root() {
        let health: ClusterHealth = group.cluster.call(GroupId::ROOT, &Call::Health, CALL_TIMEOUT).await?;
        group.host.last_backup.merge(health.last_backup_ms);
    }
    for (owner, _) in holding.kept_for_others() {
        let report: GroupMoves = group.cluster.call(owner, &Call::Moves(false), CALL_TIMEOUT).await?;
        if report.missing.iter().any(|name| name == bucket) {
            return Ok(false);
        }
    }
    Ok(expired_spare(group, holding).is_some())
}

/// Takes over the keys of the kept copy that their owners lack. Returns the outcome of the first refusal, if there is one.
pub(crate) async fn reclaim(group: &Group, bucket: &str) -> Result<Outcome, WriteError> {
    let read = || group.state.read_shared(|rows| moves::holding(rows, bucket)).map_err(WriteError::unreadable);
    group.cluster.catch_up().await?;
    let (mut served, deadline) = (Vec::new(), Instant::now() + ROUTE_TIMEOUT);
    loop {
        let wanted = read()?.unwrap_or_default().kept_for_others();
        let Some(&(owner, span)) = wanted.iter().find(|part| !served.contains(*part)) else { return Ok(Outcome::Done) };
        let called = group.cluster.call(owner, &Call::Cede(bucket.to_owned(), span), CALL_TIMEOUT).await;
        match called.map_err(|failure| error_of(owner, failure))? {
            Outcome::Refused(Refusal::Group(GroupRefusal::OutOfOrder)) => served.push((owner, span)),
            Outcome::Done => {
                while read()?.unwrap_or_default().kept_for_others() == wanted {
                    if Instant::now() >= deadline {
                        return Err(WriteError::TimedOut);
                    }
                    sleep(CHECK_INTERVAL).await;
                }
            }
            refused => return Ok(refused),
        }
    }
}

/// Serves [`Call::Cede`].
pub(crate) async fn cede(group: &Group, bucket: String, span: Span, to: GroupId) -> Result<Outcome, Failure> {
    let op = GroupOp::Move { bucket, step: MoveStep::Cede(span, to) };
    group.writes.execute("", op.into()).await.map_err(Failure::declined)
}
