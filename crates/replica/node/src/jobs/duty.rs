//! Collects the fitness of the members, from which `group::duty` chooses the one that runs the jobs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use placement::space::Class;
use types::ReplicaId;
use types::versions::LOGIC_WITH_MEASURES;

use super::job::{Next, Schedule};
use super::runner;
use crate::group::duty::LOGIC_WITH_FITNESS;
use crate::group::handle::Group;
use crate::net::requests::Request;
use crate::net::responses::Fitness;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// While a member is not ready, so that its stand-in stops soon after it has recovered.
const UNREADY_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A member that takes longer to respond loses its turn.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves [`Request::Fitness`].
pub(crate) fn own_fitness(group: &Group) -> Fitness {
    let is_stalled = group.links.own_measure().is_stalled();
    if is_stalled || group.readiness.check().is_err() || group.host.cluster_clock.check().is_err() {
        Fitness::CannotWrite
    } else if group.ready().is_err() {
        Fitness::NotServing
    } else if group.host.admit(Class::Client, 0).is_err() {
        Fitness::DiskFull
    } else if group.host.stall.decision().is_lagging && group.members.current().logic >= LOGIC_WITH_MEASURES {
        Fitness::Slow
    } else {
        Fitness::Ready
    }
}

pub(super) fn spawn(group: &Arc<Group>) {
    let schedule = Schedule::every(POLL_INTERVAL).at_start().cancellable().unscaled();
    runner::repeat(group, "duty", schedule, |group| async move {
        let reported = collect(&group).await;
        let are_ready = reported.values().all(|fitness| *fitness == Fitness::Ready);
        group.duty.publish(reported);
        Ok(if are_ready { Next::Done } else { Next::After(UNREADY_POLL_INTERVAL) })
    });
}

/// Asks the members in order, arbiters last, up to the first that is ready. In a healthy group that is one request.
async fn collect(group: &Group) -> BTreeMap<ReplicaId, Fitness> {
    let (membership, mut reported) = (group.members.current(), BTreeMap::new());
    for member in [membership.holders(), membership.arbiters.clone()].concat() {
        let Some(fitness) = ask(group, member, membership.logic).await else { continue };
        reported.insert(member, fitness);
        if fitness == Fitness::Ready {
            break;
        }
    }
    reported
}

async fn ask(group: &Group, member: ReplicaId, cluster_version: u32) -> Option<Fitness> {
    if member == group.identity.replica {
        return Some(own_fitness(group));
    }
    if cluster_version < LOGIC_WITH_FITNESS || !group.duty.is_present(member) {
        return None;
    }
    let Some(link) = group.links.link_to(member) else { return Some(Fitness::CannotWrite) };
    let request = Request::fitness();
    tokio::select! {
        asked = request.send(link.as_ref(), RESPONSE_TIMEOUT) => Some(asked.unwrap_or(Fitness::CannotWrite)),
        () = until_absent(group, member) => None,
    }
}

async fn until_absent(group: &Group, member: ReplicaId) {
    while group.duty.is_present(member) {
        tokio::time::sleep(UNREADY_POLL_INTERVAL).await;
    }
}
