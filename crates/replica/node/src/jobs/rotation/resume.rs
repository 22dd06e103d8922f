//! Finishes a key rotation whose node has failed, or has stopped waiting for a member.

use std::sync::Arc;
use std::time::Duration;

use catalog::query;
use tokio::time::sleep;
use types::identity::{Rotation, RotationStage};

use super::{RotationError, advance, confirm, groups, newest};
use crate::group::handle::Group;
use crate::jobs::job::{JobError, Next, Schedule};
use crate::jobs::runner;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A stage counts as abandoned if no next one follows this long after all members have applied it.
const ABANDONED_AFTER: Duration = Duration::from_secs(10);
/// An older rotation is left to the operator. Finishing it disconnects all gateways, which nobody expects by then.
const STAGE_AGE_NS_MAX: u64 = 3600 * 1_000_000_000;

pub(in crate::jobs) fn spawn(group: &Arc<Group>) {
    if group.cluster.is_root() {
        let schedule = Schedule::every(CHECK_INTERVAL).on_duty().cancellable();
        runner::repeat(group, "rotation-resume", schedule, |group| async move {
            Box::pin(resume(&group)).await.map(|()| Next::Done).map_err(|error| match error {
                RotationError::Read(_) | RotationError::Keys(_) => JobError::failed(error),
                _ => JobError::waiting(error),
            })
        });
    }
}

async fn resume(group: &Group) -> Result<(), RotationError> {
    let (Some(begun), Some(order)) = (newest(group)?, group.state.read(|rows| query::rotation_order(rows))?) else {
        return Ok(());
    };
    let remaining: &[RotationStage] = match begun.stage {
        RotationStage::Prepared => &[RotationStage::Active, RotationStage::Done],
        RotationStage::Active => &[RotationStage::Done],
        RotationStage::Done => return Ok(()),
    };
    // A restored copy must not continue a rotation of its source.
    if order.timestamp.plus_ns(STAGE_AGE_NS_MAX) < group.host.cluster_clock.now() || group.cluster.is_quarantined() {
        return Ok(());
    }
    let (epoch, others) = (group.members.current().epoch, groups::others(group)?);
    confirm(group, begun).await?;
    groups::confirm(group, &others, begun).await?;
    sleep(ABANDONED_AFTER).await;
    group.reads.catch_up_shared().await?;
    // A member that has joined meanwhile may lack the stage.
    if newest(group)? != Some(begun) || group.members.current().epoch != epoch || groups::others(group)? != others {
        return Ok(());
    }
    tracing::info!(stage = ?begun.stage, "finishing an interrupted key rotation");
    for &stage in remaining {
        advance(group, "", &others, Rotation { stage, ..begun }).await?;
    }
    Ok(())
}
