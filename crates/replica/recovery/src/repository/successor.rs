//! Makes a new node the only member of a restored state.
//!
//! A backup has no journal, so there is no undecided command and no need for consensus. One block adds the node to the directory
//! and begins an epoch. Nothing is signed in the name of an old member.

use catalog::query;
use dace::{Membership, Reconfig};
use ledger::Handover;
use minicbor::bytes::ByteVec;
use node::clock;
use node::error::StartError;
use node::stopped::{
    DataFolder, EpochFolders, FIRST, FIRST_LOGIC, HANDOVERS, Stored, handover_holds, stored_membership, write_durably,
};
use types::command::{Genesis, PutNode};
use types::groups::GroupOp;
use types::state::StateRead;
use types::storage::{BackupSource, ConfigureStorage};
use types::{Epoch, Op, Refusal, ReplicaId, Timestamp};

use super::{RepositoryError, unverified};
use crate::rescue::successor::{self, NotBegun};

/// Seals the block, and returns the new epoch. The new node's number is above `highest`. The group reads its large bodies from
/// `source`, which needs the newest cluster version.
pub(super) fn take_over(
    folder: &DataFolder,
    stored: &mut Stored,
    (highest, source): (ReplicaId, Option<BackupSource>),
    node: impl FnOnce(ReplicaId) -> PutNode,
) -> Result<Membership, RepositoryError> {
    let rows = stored.state.as_ref();
    let (epoch, logic) = stored_membership(rows)?.map_or((FIRST, FIRST_LOGIC), |last| (last.epoch, last.logic));
    let logic = if source.is_some() { catalog::LOGIC_VERSION } else { logic };
    let replica = successor::next_replica(rows, &genesis(rows)?, highest)?;
    let mut node = node(replica.ok_or_else(|| unverified("the replica numbers are used up"))?);
    // The node of a drill has no region, and a group that is held to regions would refuse it.
    if node.region.is_empty() {
        node.region = successor::regions(rows)?.pop().unwrap_or_else(|| "drill".to_owned());
    }
    let restored = successor::has_groups(rows)?.then(|| Op::from(GroupOp::Restored { founder: node.member.replica }));
    if let Some(taken) = query::nodes(rows)?.into_iter().find(|row| row.node.label == node.label) {
        return Err(RepositoryError::Name(taken.node.member.replica, node.label));
    }
    let next = Reconfig { members: vec![node.member.replica], f: 0, logic, arbiters: Vec::new() };
    // A node that had joined and was no member belongs to the source. Without an address it is not dialed.
    let ever = query::epoch(rows)?.map(|row| row.ever).unwrap_or_default();
    let founders = genesis(rows)?.members;
    let was_member = |replica| ever.contains(&replica) || founders.iter().any(|founder| founder.replica == replica);
    let known = query::nodes(rows)?.into_iter().map(|row| row.node);
    let waiting = known.filter(|node| !node.mesh.is_empty() && !was_member(node.member.replica));
    let puts = waiting.map(|node| PutNode { mesh: String::new(), ..node }).chain([node]);
    let at = Timestamp(clock::now().wall_ns).max(stored.sealer.cut().next());
    // The backup may be of a cluster that was itself still restoring.
    let source = source.map(|source| Box::new(BackupSource { restored_at: at, ..source }));
    let is_changed = source.is_some() || query::storage(rows)?.backup.is_some();
    let source = is_changed.then_some(Op::ConfigureStorage(ConfigureStorage::SetBackupSource(source)));
    let ops: Vec<Op> = puts.map(Op::PutNode).chain(restored).chain(source).collect();

    let parts = (&stored.state, &stored.overlay, &mut stored.sealer);
    let begun = successor::begin_epoch(parts, (epoch, at), ops, &next).map_err(|error| match error {
        NotBegun::Refused(Refusal::Invalid(reason)) => RepositoryError::Node(reason),
        NotBegun::Refused(_) => StartError::State(error.to_string()).into(),
        NotBegun::Seal(error) => StartError::from(error).into(),
        NotBegun::Failed(reason) => unverified(reason),
    })?;
    EpochFolders::new(folder.root()).set_over(epoch)?;
    Ok(begun)
}

/// Writes the handovers that belong to the restored ledger. The member may have had a later or a damaged one.
pub(super) fn keep_handovers(
    folder: &DataFolder,
    stored: &Stored,
    texts: &[(Epoch, ByteVec)],
) -> Result<(), RepositoryError> {
    let directory = folder.root().join(HANDOVERS);
    for (epoch, text) in texts {
        let holds = |handover| handover_holds(&handover, *epoch, stored.state.as_ref(), &stored.log);
        if Handover::from_bytes(text).is_ok_and(holds) {
            let path = directory.join(epoch.to_string());
            let written = std::fs::create_dir_all(&directory).and_then(|()| write_durably(&path, text));
            written.map_err(|error| RepositoryError::Io(path, error))?;
        }
    }
    Ok(())
}

pub(super) fn genesis(rows: &dyn StateRead) -> Result<Genesis, RepositoryError> {
    Ok(query::genesis(rows)?.ok_or_else(|| unverified("it has no genesis"))?.genesis)
}
