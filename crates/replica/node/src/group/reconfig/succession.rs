//! A node that has joined under the name of a member takes that member's place, unless the member is running.

use std::time::Duration;

use types::ReplicaId;
use types::state::ReadError;

use super::{Change, MemberRole, change, forget, learner};
use crate::error::{ChangeError, WriteError};
use crate::group::handle::Group;
use crate::net::requests::Request;

/// How long a node with a link may take to show that it runs, beyond two round trips.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Makes a joined node a member at its own request: in the place and role of the member whose name it has, or else in
/// addition, with `role`.
pub(crate) async fn promote(group: &Group, node: ReplicaId, role: MemberRole) -> Result<(), ChangeError> {
    forget::check_not_forgotten(group, node)?;
    let Some(old) = predecessor(group, node)? else {
        return change(group, Change::add_as(node, role), false, &|| Ok(())).await.map(drop);
    };
    if old > node {
        return Err(WriteError::NotReady(format!("member {old} has the same name and joined later")).into());
    }
    check_down(group, old).await?;
    if role == MemberRole::Arbiter && group.members.current().is_holder(old) {
        return Err(ChangeError::FullNamesake(old));
    }
    // The snapshot may take minutes, in which a member that was only restarting comes back.
    learner::await_learned(&group.host, &group.links, node).await?;
    check_down(group, old).await?;
    tracing::info!(%old, new = %node, "replacing a member with the node that has joined under its name");
    change(group, Change::Replace(old, node), false, &|| Ok(())).await.map(drop)
}

/// Only a response gives [`ChangeError::Running`], because the new node then stops asking.
async fn check_down(group: &Group, old: ReplicaId) -> Result<(), ChangeError> {
    if responds(group, old).await {
        Err(ChangeError::Running(old))
    } else if has_link(group, old) {
        Err(WriteError::NotReady(format!("member {old} has the same name and is still connected")).into())
    } else {
        Ok(())
    }
}

/// Whether a node is this one, or is connected to it.
fn has_link(group: &Group, node: ReplicaId) -> bool {
    node == group.identity.replica || group.links.link_to(node).is_some()
}

/// Whether a node responds now. The link to a killed process stays up for a few seconds.
pub(crate) async fn responds(group: &Group, node: ReplicaId) -> bool {
    match group.links.link_to(node) {
        Some(link) => {
            // Until the first echo, a link may be as long as the mesh allows.
            let timeout = RESPONSE_TIMEOUT + 2 * link.round_trip().unwrap_or(Duration::from_secs(3));
            Request::logic().send(link.as_ref(), timeout).await.is_ok()
        }
        None => node == group.identity.replica,
    }
}

/// The member that has the same name as a node that is not a member.
fn predecessor(group: &Group, node: ReplicaId) -> Result<Option<ReplicaId>, ReadError> {
    let (rows, membership) = (group.members.nodes()?, group.members.current());
    let own = rows.iter().find(|row| row.node.member.replica == node).filter(|_| !membership.has(node));
    let Some(own) = own else { return Ok(None) };
    let namesakes = rows.iter().filter(|row| row.node.label == own.node.label).map(|row| row.node.member.replica);
    Ok(namesakes.filter(|other| membership.has(*other)).min())
}
