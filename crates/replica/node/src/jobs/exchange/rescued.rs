//! A rescued node has the CA of its source, and replaces that source only if it has lost its quorum.
//!
//! A source that has a quorum after the rescue may have acknowledged writes that the copy lacks. The copy then cuts itself off
//! durably, so that it does not take over during a later outage either.

use types::GroupId;
use types::groups::{Founding, GroupInfo};

use crate::error::WriteError;
use crate::group::cluster::CALL_TIMEOUT;
use crate::group::handle::Group;
use crate::host::first_start::{CUT_OFF, QUARANTINE, RESCUED};
use crate::host::folder::write_durably;
use crate::jobs::restored;
use crate::net::groups::{Call, Failure, Poll, Polled};
use crate::net::requests::Request;

/// The field of a call that says that its sender was rescued.
pub(super) fn flag(group: &Group) -> Option<bool> {
    group.host.config.data.join(RESCUED).exists().then_some(true)
}

/// Outside the root: whether a root other than the `rescued` one has a quorum. Fails if this member cannot tell.
pub(super) async fn has_other_root(group: &Group, rescued: &GroupInfo) -> Result<bool, Failure> {
    let is_other =
        |root: &GroupInfo| root.members.iter().all(|own| rescued.members.iter().all(|new| new.member != own.member));
    let map = group.cluster.map();
    if !map.group(GroupId::ROOT).is_none_or(is_other) {
        return Ok(false);
    }
    let poll = Call::Poll(Box::new(Poll { version: Some(map.version), ..Poll::default() }));
    if let Some(polled) =
        group.cluster.call_quorum::<Polled>(GroupId::ROOT, &rescued.members, &poll, CALL_TIMEOUT).await
    {
        return Ok(polled.root.as_ref().is_some_and(is_other));
    }
    // The fault may be in this member's own links.
    group.cluster.catch_up().await.map_err(Failure::declined)?;
    for link in group.links.nearest_first() {
        let asked = Request::root().send(link.as_ref(), CALL_TIMEOUT).await;
        if asked.is_ok_and(|root| root.as_ref().is_some_and(is_other)) {
            return Err(Failure::declined("another member has lately been in contact with this group's root"));
        }
    }
    Ok(false)
}

/// In the root: whether the members that a rescued node would replace have a quorum.
pub(super) async fn has_other_members(group: &Group, founding: &Founding) -> bool {
    let (map, founder) = (group.cluster.map(), founding.founder.member.replica);
    let replaces = |known: &GroupInfo| known.members.iter().all(|node| node.member.replica < founder);
    // A member responds to this call after a read barrier.
    let (probe, except) = (Call::Obstacles(Vec::new()), std::slice::from_ref(&founding.founder));
    map.group(founding.group).is_some_and(replaces)
        && group
            .cluster
            .call_quorum::<Vec<(String, String)>>(founding.group, except, &probe, CALL_TIMEOUT)
            .await
            .is_some()
}

/// In the rescued node: ends all contact with other groups, and leaves the targets and vaults of its source alone.
pub(super) async fn cut_off(group: &Group) {
    group.cluster.standing.set_cut_off(true);
    tracing::error!(
        "this node was rescued from a group that still has a quorum, so it is a quarantined copy and does not replace that group"
    );
    let record = async {
        for name in [QUARANTINE, CUT_OFF] {
            let written = write_durably(&group.host.config.data.join(name), b"");
            written.map_err(|error| WriteError::Failed(error.to_string()))?;
        }
        restored::record(group).await
    };
    if let Err(error) = Box::pin(record).await {
        tracing::error!(%error, "the quarantine could not be recorded; stop this node");
    }
}
