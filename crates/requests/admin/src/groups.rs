//! What a node knows of the cluster's groups without asking them, for its status and its metrics.

use std::time::Duration;

use api::groups::{GroupName, GroupStatus, Outbox};
use catalog::rows::BucketRow;
use node::Node;
use s3wire::request::dates;
use types::groups::{GroupRefusal, GroupState, Map, ROOT_NAME};
use types::{GroupId, Refusal};

/// `None` in a cluster of one group. What cannot be read is left out, because the rest of a status matters most then.
pub(crate) fn status(node: &Node, started_ms: u64) -> Option<GroupStatus> {
    let (own, map) = node.has_groups().then(|| (node.group_id(), node.map()))?;
    let is_root = own == GroupId::ROOT;
    if is_root && map.groups.len() < 2 {
        return None;
    }
    let since_start = || dates::now_ms().saturating_sub(started_ms);
    Some(GroupStatus {
        name: name_of(&map, own).name,
        regions: map.group(own).map(|group| group.regions.clone()).unwrap_or_default(),
        known: map.groups.iter().map(|group| name_of(&map, group.id)).collect(),
        stale: node.standing().ok().flatten().is_some_and(|standing| standing.is_stale),
        root_contact_age_ms: (!is_root).then(|| node.root_contact().map_or_else(since_start, milliseconds)),
        outboxes: if is_root { outboxes(node) } else { Vec::new() },
    })
}

/// A group that the map lacks is named by its number.
pub(crate) fn name_of(map: &Map, id: GroupId) -> GroupName {
    let unnamed = || if id == GroupId::ROOT { ROOT_NAME.to_owned() } else { id.0.to_string() };
    GroupName { id: id.0, name: map.group(id).map_or_else(unnamed, |group| group.name.clone()) }
}

/// Whether a row is what a restore has left of a bucket that the root does not know. Its name may belong to a new bucket.
pub(crate) fn is_orphan(node: &Node, row: &BucketRow) -> bool {
    node.group_id() != GroupId::ROOT
        && matches!(row.admits(None), Err(Refusal::WrongGroup | Refusal::Group(GroupRefusal::Orphaned)))
}

pub(crate) fn milliseconds(age: Duration) -> u64 {
    u64::try_from(age.as_millis()).unwrap_or(u64::MAX)
}

fn outboxes(node: &Node) -> Vec<Outbox> {
    let rows = node.group_rows().unwrap_or_default().into_iter();
    rows.filter(|row| {
        row.profile.group != GroupId::ROOT && matches!(row.state, GroupState::Forming | GroupState::Complete)
    })
    .map(|row| Outbox {
        pending_changes: row.outbox.pending(),
        lag_ms: node.oldest_pending(row.profile.group).ok().flatten().map_or(0, milliseconds),
        orphans: row.orphans.len() as u64,
        group: GroupName { id: row.profile.group.0, name: row.profile.name },
    })
    .collect()
}
