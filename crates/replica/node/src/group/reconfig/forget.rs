//! Removes a node that has joined and was never a member. That needs no new epoch.

use types::command::Operate;
use types::versions::LOGIC_WITH_FORGOTTEN_NODES;
use types::{Op, Outcome, ReplicaId};

use crate::error::ChangeError;
use crate::group::handle::Group;

/// Returns false, and changes nothing, if the node is a member, has left, or is unknown.
pub(crate) async fn if_waiting(group: &Group, node: ReplicaId) -> Result<bool, ChangeError> {
    if group.members.current().has(node) {
        return Ok(false);
    }
    group.readiness.check_soon().await?;
    group.reads.catch_up_shared().await?;
    let has_joined = group.members.nodes()?.iter().any(|row| row.node.member.replica == node);
    if !has_joined || group.members.current().has(node) || group.members.departed()?.contains(&node) {
        return Ok(false);
    }
    let (has, needed) = (group.cluster.logic(), LOGIC_WITH_FORGOTTEN_NODES);
    if has < needed {
        return Err(ChangeError::Unready { has, needed });
    }
    // The catalog refuses a node that has become a member meanwhile.
    Ok(group.writes.execute("", Op::Operate(Operate::ForgetNode(node))).await? == Outcome::Done)
}

pub(super) fn check_not_forgotten(group: &Group, node: ReplicaId) -> Result<(), ChangeError> {
    let is_forgotten =
        group.members.nodes()?.iter().any(|row| row.node.member.replica == node && row.forgotten.is_some());
    if is_forgotten { Err(ChangeError::Spent(node)) } else { Ok(()) }
}
