//! Keeps the weights of the members in line with their capacities (`docs/storage.md`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use placement::policy::CapacityWatch;
use placement::space::Class;
use store::vault::DiskCondition;
use types::ReplicaId;

use super::background::AtWork;
use super::job::{Job, JobError, Next, Schedule, Step};
use super::runner;
use crate::group::handle::Group;
use crate::group::reconfig::policy;
use crate::group::repair::pulse;

const INTERVAL: Duration = Duration::from_secs(5);

pub(super) fn spawn(group: &Arc<Group>) {
    let schedule = Schedule::every(INTERVAL).on_duty().cancellable();
    runner::start(group, "member-weights", schedule, || Weights {
        watch: CapacityWatch::default(),
        began: Instant::now(),
    });
}

struct Weights {
    watch: CapacityWatch,
    began: Instant,
}

impl Job for Weights {
    async fn step(&mut self, group: &AtWork) -> Step {
        let (membership, pulses) = (group.members.current(), pulse::recent(group));
        // A member with a faulty or draining disk reports less than it will have again, and new weights would move shards twice.
        let capacity = |member: ReplicaId| {
            let pulse = pulses.get(&member).filter(|pulse| !pulse.is_down())?;
            let is_whole = pulse.disk_states.values().all(|state| state == DiskCondition::Full.name())
                && !pulse.space.is_some_and(|space| space.has_draining_disk);
            Some((member, pulse.capacity.filter(|len| is_whole && *len > 0)?))
        };
        let Some(capacities) = membership.holders().into_iter().map(capacity).collect::<Option<Vec<_>>>() else {
            return Ok(Next::Done);
        };
        let lacks_space =
            pulses.iter().any(|(member, pulse)| membership.is_holder(*member) && pulse.free_for(Class::Move) == 0);
        let now = group.host.cluster_clock.now();
        let epoch_age = Duration::from_nanos(membership.entry.map_or(0, |entry| now.0.saturating_sub(entry.at.0)));
        let sites = group.blobs.sites()?;
        if self.watch.is_due(&sites, &capacities, (self.began.elapsed(), epoch_age), lacks_space) {
            let recorded = Box::pin(policy::reweigh(group, &membership, &capacities)).await;
            recorded.map_err(|error| JobError::unless_outage(group, error))?;
        }
        Ok(Next::Done)
    }
}
