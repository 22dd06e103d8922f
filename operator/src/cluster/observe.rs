//! Reads the state of Kubernetes and of the store into the planner's terms.

use std::collections::BTreeSet;

use api::cluster::{MemberRoles, Members, Node as ListedNode};
use k8s_openapi::api::core::v1::{self as core, Node, PersistentVolumeClaim, Secret};
use k8s_openapi::jiff::Timestamp;
use kube::{Api, ResourceExt as _};

use super::site::Site;
use super::{drain, links, manifests};
use crate::error::Error;
use crate::kubernetes::HASH;
use crate::plan::{Claim, Observed, Pod, PodState, Serial, Store};
use crate::pods;

/// The exit code of a member that finds its volume empty.
const EXIT_EMPTY: i32 = 4;

pub struct Observation {
    pub seen: Observed,
    pub pods: Vec<core::Pod>,
    pub claims: Vec<PersistentVolumeClaim>,
    pub tickets: Vec<Secret>,
    pub members: Result<Members, Error>,
}

pub async fn observe(site: &Site<'_>) -> Result<Observation, Error> {
    let selector = pods::selector("member", &site.cluster.name_any());
    let pods: Vec<core::Pod> = site.namespace.list(&selector).await?;
    let claims: Vec<PersistentVolumeClaim> = site.namespace.list(&selector).await?;
    let tickets: Vec<Secret> = site.namespace.list(&selector).await?;
    let members = ask_members(site, &pods).await;
    let mut seen = Observed {
        desired: site.cluster.spec.members as usize,
        role: site.cluster.spec.member_role(),
        finalizes_upgrades: site.cluster.spec.finalize_upgrades,
        is_initialised: site.is_initialised,
        store: members.as_ref().ok().map(|(members, arbiters)| store(site, members, arbiters)),
        is_reconnecting: members.is_ok() && links::are_pending(site, &pods).await?,
        ..Observed::default()
    };
    for (serial, claim) in claims.iter().filter_map(|claim| Some((site.serial(&claim.name_any())?, claim))) {
        let found = seen.members.entry(serial).or_default();
        found.is_marked = claim.annotations().contains_key(manifests::PERMIT_MARK);
        found.is_arbiter = claim.annotations().contains_key(manifests::ARBITER_MARK);
        found.claim = match claim.status.as_ref().and_then(|status| status.phase.as_deref()) {
            _ if claim.metadata.deletion_timestamp.is_some() => Claim::Deleting,
            Some("Lost") => Claim::Failed,
            _ => Claim::Present,
        };
    }
    for serial in tickets.iter().filter_map(|ticket| site.serial(&ticket.name_any())) {
        seen.members.entry(serial).or_default().has_ticket = true;
    }
    for (serial, pod) in pods.iter().filter_map(|pod| Some((site.serial(&pod.name_any())?, pod))) {
        let wanted = manifests::pod(site, &pod.name_any(), &claims);
        let is_changed =
            pod.annotations().get(HASH).is_none_or(|hash| *hash != wanted["metadata"]["annotations"][HASH]);
        let is_outdated = is_changed || must_move(site, pod).await?;
        // Nothing can be replaced without a quorum, and a newcomer is not ready for as long as its snapshot takes.
        let is_member = seen.store.as_ref().is_some_and(|store| store.members.contains(&serial));
        let limit_s = site.cluster.spec.replace_after_seconds.filter(|_| is_member);
        let found = seen.members.entry(serial).or_default();
        found.pod = Some(Pod { state: state(pod), is_outdated });
        if found.claim == Claim::Present && has_failed(pod, limit_s, Timestamp::now().as_second()) {
            found.claim = Claim::Failed;
        }
    }
    Ok(Observation { seen, pods, claims, tickets, members: members.map(|(members, _)| members) })
}

/// Asks after Kubernetes was read, and linearizably, so that a node that is not listed as a member really is none.
/// Also returns the arbiters.
async fn ask_members(site: &Site<'_>, pods: &[core::Pod]) -> Result<(Members, Vec<u32>), Error> {
    let MemberRoles { listed, arbiters, .. } = site.ask_members(pods).await?.1;
    let members = complete(listed)?;
    // A new store lists its first node a moment after it starts.
    let is_listed = |member: &u32| members.nodes.iter().any(|node| node.replica == *member);
    if members.members.iter().all(is_listed) { Ok((members, arbiters)) } else { Err(Error::NoMember) }
}

/// Refuses a list without the fields that the planner needs: a former member would look like a node that may be added.
fn complete(members: Members) -> Result<Members, Error> {
    if members.logic_max.is_none() {
        Err(Error::MissingField("logic_max"))
    } else if members.nodes.iter().any(|node| node.departed.is_none()) {
        Err(Error::MissingField("departed"))
    } else {
        Ok(members)
    }
}

fn store(site: &Site<'_>, members: &Members, arbiters: &[u32]) -> Store {
    let local = |is_meant: &dyn Fn(&ListedNode) -> bool| -> BTreeSet<Serial> {
        members.nodes.iter().filter(|node| is_meant(node)).filter_map(|node| site.serial(&node.name)).collect()
    };
    Store {
        size: members.members.len(),
        arbiter_count: arbiters.len(),
        members: local(&|node| node.member),
        arbiters: local(&|node| arbiters.contains(&node.replica)),
        joined: local(&|node| !node.member && node.departed == Some(false)),
        departed: local(&|node| node.departed == Some(true)),
        permit: local(&|node| Some(node.replica) == members.maintenance).pop_first(),
        can_upgrade: members.logic_max.is_some_and(|newest| members.logic < newest),
        lacks_redundancy: members.health.as_ref().is_none_or(|health| health.failures_tolerated == 0),
    }
}

fn container(pod: &core::Pod) -> Option<&core::ContainerStatus> {
    pod.status.as_ref()?.container_statuses.as_ref()?.iter().find(|container| container.name == "entangle")
}

fn state(pod: &core::Pod) -> PodState {
    match pod.status.as_ref().and_then(|status| status.phase.as_deref()) {
        _ if pod.metadata.deletion_timestamp.is_some() => PodState::Deleting,
        Some("Failed" | "Succeeded") => PodState::Ended,
        _ if pods::is_ready(pod) => PodState::Ready,
        _ if container(pod).and_then(|found| found.state.as_ref()?.running.as_ref()).is_some() => PodState::Running,
        _ => PodState::Waiting,
    }
}

fn has_failed(pod: &core::Pod, limit_s: Option<u32>, now_s: i64) -> bool {
    let last_exit = container(pod).and_then(|found| Some(found.last_state.as_ref()?.terminated.as_ref()?.exit_code));
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let down_since = match conditions.find(|found| found.type_ == "Ready") {
        // A pod that was just deleted still has this condition, with the time at which it became ready.
        Some(ready) if ready.status == "True" => pod.metadata.deletion_timestamp.as_ref(),
        Some(ready) => ready.last_transition_time.as_ref().or(pod.metadata.creation_timestamp.as_ref()),
        None => pod.metadata.creation_timestamp.as_ref(),
    };
    let down_s = down_since.map_or(0, |since| now_s - since.0.as_second());
    let is_overdue = limit_s.is_some_and(|limit| down_s > i64::from(limit));
    match state(pod) {
        PodState::Ready => false,
        // A pod that is evicted from a dead machine stays in this state.
        PodState::Deleting => is_overdue,
        // Also while it runs: a crash loop starts the container again and again, and the verdict must not flap with it.
        _ => is_overdue || last_exit == Some(EXIT_EMPTY),
    }
}

async fn must_move(site: &Site<'_>, pod: &core::Pod) -> Result<bool, Error> {
    let Some(name) = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()) else { return Ok(false) };
    let node = Api::<Node>::all(site.context.client.clone()).get_opt(name).await?;
    Ok(node.is_some_and(|node| drain::must_leave(&node, &site.cluster.spec.pod.tolerations)))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_list_that_does_not_say_which_nodes_have_departed_is_refused() {
        let members = |departed: Option<bool>| {
            let node =
                json!({ "replica": 1, "name": "a", "region": "r", "mesh": "", "member": true, "departed": departed });
            let members =
                json!({ "epoch": 1, "faults": 0, "logic": 5, "logic_max": 5, "members": [1], "nodes": [node] });
            complete(serde_json::from_value(members).unwrap())
        };
        assert!(members(Some(false)).is_ok());
        assert!(matches!(members(None), Err(Error::MissingField("departed"))));
    }

    #[test]
    fn a_terminating_pod_fails_once_it_has_been_down_for_the_limit() {
        let pod = |ready: &str| -> k8s_openapi::api::core::v1::Pod {
            let condition = json!({ "type": "Ready", "status": ready, "lastTransitionTime": "1970-01-01T00:00:00Z" });
            let metadata = json!({ "deletionTimestamp": "1970-01-01T00:06:00Z" });
            serde_json::from_value(json!({ "metadata": metadata, "status": { "conditions": [condition] } })).unwrap()
        };
        assert!(!has_failed(&pod("False"), Some(600), 600));
        assert!(has_failed(&pod("False"), Some(600), 601));
        assert!(!has_failed(&pod("False"), None, 601));
        assert!(!has_failed(&pod("True"), Some(600), 601), "the time for which it was ready does not count");
    }
}
