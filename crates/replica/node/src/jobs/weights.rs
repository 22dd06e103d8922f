//! Keeps the weights of the members in line with their capacities (`docs/storage.md`).

use std::time::Duration;

use store::vault::DiskCondition;
use types::ReplicaId;

use super::background::AtWork;
use super::job::{JobError, Next, Schedule, Step};
use super::runner;
use crate::group::handle::Group;
use crate::group::reconfig::policy;
use crate::group::repair::pulse;

const INTERVAL: Duration = Duration::from_secs(5);

pub(super) fn spawn(group: &std::sync::Arc<Group>) {
    runner::repeat(group, "member-weights", Schedule::every(INTERVAL).on_duty().cancellable(), reweigh);
}

async fn reweigh(group: AtWork) -> Step {
    let (membership, pulses) = (group.members.current(), pulse::recent(&group));
    // A member with a faulty disk reports less than it will have again, and new weights would move shards twice.
    let capacity = |member: ReplicaId| {
        let pulse = pulses.get(&member).filter(|pulse| !pulse.is_down())?;
        let is_whole = pulse.disk_states.values().all(|state| state == DiskCondition::Full.name());
        Some((member, pulse.capacity.filter(|len| is_whole && *len > 0)?))
    };
    if let Some(capacities) = membership.holders().into_iter().map(capacity).collect::<Option<Vec<_>>>() {
        let recorded = Box::pin(policy::reweigh(&group, &membership, &capacities)).await;
        recorded.map_err(|error| JobError::unless_outage(&group, error))?;
    }
    Ok(Next::Done)
}
