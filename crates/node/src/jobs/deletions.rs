//! In the root: cancels the deletions of buckets that a group has not decided in time, so that their other shards serve again.
//!
//! The request of a deletion does that too, but it ends early if its client disconnects or its node fails.

use std::time::Duration;

use types::groups::GroupOp;

use super::background::Background;
use crate::error::WriteError;
use crate::group::handle::Group;
use crate::host::clock::poll_pause;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A little longer than a request waits for the groups, so that a client that is still connected learns which group is down.
const CANCEL_AFTER_NS: u64 = 12_000_000_000;

pub(super) async fn run(background: Background) -> Option<()> {
    loop {
        poll_pause(CHECK_INTERVAL).await;
        let group = background.begin()?;
        if group.cluster.is_root()
            && group.duty.is_mine()
            && let Err(error) = group.host.lifetime.unless_stopped(Box::pin(cancel_overdue(&group))).await.ok()?
        {
            tracing::warn!(%error, "an abandoned deletion of a bucket was not cancelled; trying again");
        }
    }
}

async fn cancel_overdue(group: &Group) -> Result<(), WriteError> {
    let pending = group.state.read_shared(|rows| catalog::groups::pending_closes(rows));
    for task in pending.map_err(WriteError::unreadable)? {
        if task.timestamp.plus_ns(CANCEL_AFTER_NS) <= group.host.cluster_clock.now() {
            group.writes.execute("", GroupOp::Cancel(task).into()).await?;
        }
    }
    Ok(())
}
