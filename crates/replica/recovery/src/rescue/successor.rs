//! The number of the node that takes over a group after a rescue or a restore.

use catalog::{groups, query};
use types::command::Genesis;
use types::state::{ReadError, StateRead};
use types::{GroupId, Op, ReplicaId};

/// Numbers that are left out in a cluster of several groups. Its CA stays, so nodes that joined after the rescued state keep valid
/// certificates, and the root tells them from the new node by their lower numbers.
const NUMBERS_SKIPPED: u32 = 100;

/// Whether the state is that of one of several groups, and so must be brought in step with the others.
pub(crate) fn has_groups(rows: &dyn StateRead) -> Result<bool, ReadError> {
    Ok(groups::is_enabled(rows)? || groups::standing(rows)?.is_some())
}

/// The cluster version of a command that hands a group over. The new node is the only member, so a root may begin a generation
/// whatever the version of its source.
pub(crate) fn logic_of(op: &Op) -> u32 {
    if matches!(op, Op::Group(_) | Op::ConfigureStorage(_)) { catalog::LOGIC_VERSION } else { 0 }
}

/// The regions that the group is held to; none for any.
pub(crate) fn regions(rows: &dyn StateRead) -> Result<Vec<String>, ReadError> {
    Ok(groups::standing(rows)?.and_then(|row| row.profile).map(|profile| profile.regions).unwrap_or_default())
}

/// A number above `floor` that no node of the group has had; `None` if the group has none left.
pub(crate) fn next_replica(
    rows: &dyn StateRead,
    genesis: &Genesis,
    floor: ReplicaId,
) -> Result<Option<ReplicaId>, ReadError> {
    let known = query::nodes(rows)?.into_iter().map(|row| row.node.member.replica);
    let ever = query::epoch(rows)?.map(|row| row.ever).unwrap_or_default();
    let highest =
        known.chain(ever).chain(genesis.members.iter().map(|member| member.replica)).max().unwrap_or_default();
    // A floor comes from running groups, which the state may predate.
    let step = if has_groups(rows)? || floor.0 > 0 { NUMBERS_SKIPPED + 1 } else { 1 };
    let next = highest.max(floor).0.checked_add(step).map(ReplicaId);
    Ok(next.filter(|next| GroupId::of(*next) == GroupId::of(highest)))
}
