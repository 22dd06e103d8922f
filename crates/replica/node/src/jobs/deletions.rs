//! In the root: cancels the deletions of buckets that a group has not decided in time, so that their other shards serve again.
//!
//! The request of a deletion does that too, but it ends early if its client disconnects or its node fails.

use std::sync::Arc;
use std::time::Duration;

use types::Timestamp;
use types::groups::GroupOp;

use super::job::{Next, Schedule, Step};
use super::runner;
use crate::group::handle::Group;
use crate::group::state::StateStore;
use crate::group::write::Writes;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A little longer than a request waits for the groups, so that a client that is still connected learns which group is down.
const CANCEL_AFTER_NS: u64 = 12_000_000_000;

pub(super) fn spawn(group: &Arc<Group>) {
    if group.cluster.is_root() {
        let schedule = Schedule::every(CHECK_INTERVAL).on_duty().cancellable();
        runner::repeat(group, "bucket-deletions", schedule, |group| async move {
            Box::pin(cancel_overdue(&group.state, &group.writes, group.host.cluster_clock.now())).await
        });
    }
}

async fn cancel_overdue(state: &StateStore, writes: &Writes, now: Timestamp) -> Step {
    for task in state.read_shared(|rows| catalog::groups::pending_closes(rows))? {
        if task.timestamp.plus_ns(CANCEL_AFTER_NS) <= now {
            writes.execute("", GroupOp::Cancel(task).into()).await?;
        }
    }
    Ok(Next::Done)
}
