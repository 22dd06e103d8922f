//! The node that takes over a group after a rescue or a restore: its number, and the block that begins its epoch.

use std::sync::Arc;

use ::bodies::keys::random;
use bytes::Bytes;
use catalog::{groups, query};
use dace::{Membership, Reconfig};
use node::replica::SealError;
use node::stopped::{Executor, Overlay, Sealer, submission};
use store::state::FjallState;
use types::command::Genesis;
use types::state::{ReadError, StateRead};
use types::{Command, CommandId, Epoch, GroupId, Incarnation, Op, Outcome, Refusal, ReplicaId, Timestamp};

/// Numbers that are left out in a cluster of several groups. Its CA stays, so nodes that joined after the rescued state keep valid
/// certificates, and the root tells them from the new node by their lower numbers.
const NUMBERS_SKIPPED: u32 = 100;

/// Why [`begin_epoch`] failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotBegun {
    #[error("a node was refused: {0:?}")]
    Refused(Refusal),
    #[error(transparent)]
    Seal(#[from] SealError),
    #[error("{0}")]
    Failed(String),
}

/// Ends `epoch` without consensus: seals one block with `ops` and the change to `next`, from the time `at` on. Everything that was
/// executed before must be sealed.
pub(crate) fn begin_epoch(
    (state, overlay, sealer): (&Arc<FjallState>, &Arc<Overlay>, &mut Sealer<FjallState>),
    (epoch, mut at): (Epoch, Timestamp),
    ops: Vec<Op>,
    next: &Reconfig,
) -> Result<Membership, NotBegun> {
    let failed = |error: &dyn core::fmt::Display| NotBegun::Failed(error.to_string());
    // No node is replica 0, and the epoch tells the commands of several takeovers apart.
    let mut id = CommandId { replica: ReplicaId(0), incarnation: Incarnation(epoch.0), counter: 1 };
    let mut executor = Executor::new(state.clone(), sealer.cut(), overlay.clone());
    for op in ops {
        let body = submission(&command_of(op)).map_err(|error| failed(&error))?.body;
        let (executed, _) = executor.execute(epoch, (at, id), &body).map_err(|error| failed(&error))?;
        if let Outcome::Refused(refusal) = &executed.outcome {
            return Err(NotBegun::Refused(refusal.clone()));
        }
        (at, id.counter) = (at.next(), id.counter + 1);
    }
    let (_, begun) = executor.execute(epoch, (at, id), &Bytes::from(next.to_body())).map_err(|error| failed(&error))?;
    let (begun, block) = begun.zip(executor.close(epoch, at)).ok_or_else(|| failed(&"no epoch began"))?;
    sealer.seal(&block)?;
    sealer.checkpoint()?;
    Ok(begun)
}

/// Whether the state is that of one of several groups, and so must be brought in step with the others.
pub(crate) fn has_groups(rows: &dyn StateRead) -> Result<bool, ReadError> {
    Ok(groups::is_enabled(rows)? || groups::standing(rows)?.is_some())
}

/// A command that hands a group over. The new node is the only member, so a root may begin a generation
/// whatever the version of its source.
pub(super) fn command_of(op: Op) -> Command {
    let logic = if matches!(op, Op::Group(_) | Op::ConfigureStorage(_)) { catalog::LOGIC_VERSION } else { 0 };
    let (principal, judged) = (String::new(), Vec::new());
    Command {
        salt: random(),
        principal,
        request: None,
        op,
        judged,
        logic,
        forwarded: None,
        deadline: None,
        in_flight: None,
        accepted: None,
    }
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
