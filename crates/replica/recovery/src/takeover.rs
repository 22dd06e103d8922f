//! Makes a restored or rescued state that of a running group again. Repository restores, file restores and rescues all end here.
//!
//! A takeover records where the state came from. If a new node takes the group over, it also admits that node, and begins an
//! epoch in which the node is the only member. Nothing is signed in the name of a lost member.

use std::sync::Arc;

use bodies::keys::random;
use bytes::Bytes;
use catalog::{groups, query};
use dace::{Membership, Reconfig};
use node::clock;
use node::error::StartError;
use node::stopped::{
    DataFolder, EpochFolders, Executor, FIRST, FIRST_LOGIC, Layered, Overlay, Sealer, Stored, stored_membership,
    submission,
};
use store::state::FjallState;
use types::command::PutNode;
use types::groups::GroupOp;
use types::state::{ReadError, StateRead};
use types::storage::{BackupSource, ConfigureStorage};
use types::takeover::{StateSource, Takeover};
use types::{Command, CommandId, Epoch, GroupId, Incarnation, Op, Outcome, Refusal, ReplicaId, Timestamp};

/// Numbers that are left out in a cluster of several groups. Its CA stays, so nodes that joined after the rescued state keep valid
/// certificates, and the root tells them from the new node by their lower numbers.
const NUMBERS_SKIPPED: u32 = 100;

/// The node that becomes the only member.
pub(crate) struct Successor<'a> {
    /// Its number is above this one, which running groups may know although the state predates it.
    pub(crate) above: ReplicaId,
    /// Describes the node with the chosen number. An empty region stands for any that the group admits.
    pub(crate) node: &'a dyn Fn(ReplicaId) -> PutNode,
    /// The repository from which the group reads its large bodies until it has fetched them.
    pub(crate) bodies: Option<BackupSource>,
}

/// Why a group does not admit the node that is to take it over.
#[derive(Debug, thiserror::Error)]
pub enum NodeRefused {
    /// It is outside these regions.
    #[error("the group is held to {0}; name one of these regions with --region")]
    Region(String),
    /// It breaks another rule.
    #[error("the new node is refused: {0}; check --region and --name")]
    Invalid(String),
}

/// Why [`take_over`] failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TakeoverError {
    #[error(transparent)]
    Node(#[from] NodeRefused),
    /// The new data directory cannot be written.
    #[error(transparent)]
    Start(#[from] StartError),
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The state cannot be continued.
    #[error("{0}")]
    State(String),
}

impl TakeoverError {
    pub(crate) fn state(reason: impl core::fmt::Display) -> Self {
        Self::State(reason.to_string())
    }
}

impl From<Refusal> for TakeoverError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Invalid(reason) => NodeRefused::Invalid(reason).into(),
            refusal => Self::State(format!("a command of the takeover was refused: {refusal:?}")),
        }
    }
}

/// Orders the commands of a takeover after everything that the state has.
pub(crate) trait Sequencer {
    /// The rows after every command that was executed.
    fn rows(&self) -> Box<dyn StateRead + '_>;

    /// Executes `ops` and then the change to `next`, and seals them durably. Returns the epoch that has begun. A refused command is
    /// an error.
    fn append(&mut self, ops: Vec<Op>, next: Option<&Reconfig>) -> Result<Option<Membership>, TakeoverError>;
}

/// Hands the group over to a new node, and returns the epoch in which that node is the only member.
pub(crate) fn take_over(
    sequencer: &mut dyn Sequencer,
    folder: &DataFolder,
    record: Takeover,
    successor: Successor<'_>,
) -> Result<Membership, TakeoverError> {
    let (ops, next) = admit(sequencer.rows().as_ref(), &record.source, successor)?;
    let begun = sequencer.append([record_op(record)].into_iter().chain(ops).collect(), Some(&next))?;
    let begun = begun.filter(|begun| begun.members == next.members);
    let begun = begun.ok_or_else(|| TakeoverError::state("its cluster cannot change its members"))?;
    EpochFolders::new(folder.root()).set_over(Epoch(begun.epoch.0 - 1))?;
    Ok(begun)
}

/// The takeover of a backup file, whose node keeps its key and so stays the only member of its epoch.
pub(crate) fn resume(sequencer: &mut dyn Sequencer, record: Takeover) -> Result<(), TakeoverError> {
    sequencer.append(vec![record_op(record)], None).map(drop)
}

/// The commands that admit the successor, and the change of members after them.
fn admit(
    rows: &dyn StateRead,
    source: &StateSource,
    Successor { above, node, bodies }: Successor<'_>,
) -> Result<(Vec<Op>, Reconfig), TakeoverError> {
    let genesis = query::genesis(rows)?.ok_or_else(|| TakeoverError::state("it holds no data of its cluster yet"))?;
    let known: Vec<PutNode> = query::nodes(rows)?.into_iter().map(|row| row.node).collect();
    let mut past_members = query::epoch(rows)?.map(|row| row.ever).unwrap_or_default();
    past_members.extend(genesis.genesis.members.iter().map(|founder| founder.replica));
    let standing = groups::standing(rows)?;
    let has_groups = standing.is_some() || groups::is_enabled(rows)?;

    let numbers = known.iter().map(|node| node.member.replica).chain(past_members.iter().copied());
    let replica = next_replica(numbers.max().unwrap_or_default(), above, has_groups)
        .ok_or_else(|| TakeoverError::state("no node numbers are left"))?;
    let regions = standing.and_then(|row| row.profile).map(|profile| profile.regions).unwrap_or_default();
    let node = check_node(node(replica), &regions)?;

    // A node that had joined and was no member belongs to the source. Without an address it is not dialed.
    let waiting =
        known.into_iter().filter(|node| !node.mesh.is_empty() && !past_members.contains(&node.member.replica));
    let puts = waiting.map(|node| PutNode { mesh: String::new(), ..node }).chain([node]);
    let mut ops: Vec<Op> = puts.map(Op::PutNode).collect();
    // A survivor may have been down since before the cluster's first group was added.
    let may_have_groups = has_groups || matches!(source, StateSource::Survivor(_));
    ops.extend(may_have_groups.then(|| GroupOp::Restored { founder: replica }.into()));

    let logic = match bodies {
        Some(_) => catalog::LOGIC_VERSION,
        None => stored_membership(rows)?.map_or(FIRST_LOGIC, |last| last.logic),
    };
    // The source may itself have been fetching bodies. A backup of it has them all, and a survivor still needs that repository.
    let has_all_bodies = !matches!(source, StateSource::Survivor(_));
    if bodies.is_some() || (has_all_bodies && query::storage(rows)?.backup.is_some()) {
        ops.push(Op::ConfigureStorage(ConfigureStorage::SetBackupSource(bodies.map(Box::new))));
    }
    Ok((ops, Reconfig { members: vec![replica], f: 0, logic, arbiters: Vec::new() }))
}

/// A number above `highest` and `above`; `None` if the group has none left.
fn next_replica(highest: ReplicaId, above: ReplicaId, has_groups: bool) -> Option<ReplicaId> {
    let step = if has_groups || above.0 > 0 { NUMBERS_SKIPPED + 1 } else { 1 };
    highest.max(above).0.checked_add(step).map(ReplicaId).filter(|next| GroupId::of(*next) == GroupId::of(highest))
}

/// The node may have the name of an earlier one, as after the replacement of a member: the name then means the newest.
fn check_node(mut node: PutNode, regions: &[String]) -> Result<PutNode, NodeRefused> {
    // The node of a drill or a salvage has no region, and never serves.
    if node.region.is_empty() {
        regions.last().map_or("unknown", String::as_str).clone_into(&mut node.region);
    }
    if !regions.is_empty() && !regions.contains(&node.region) {
        return Err(NodeRefused::Region(regions.join(", ")));
    }
    Ok(node)
}

fn record_op(record: Takeover) -> Op {
    Op::ConfigureStorage(ConfigureStorage::RecordTakeover(Box::new(record)))
}

/// The group is left with one member, which executes all that its build knows, whatever the version of its source.
pub(crate) fn command_of(op: Op) -> Command {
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

/// A state in which every command is decided and sealed, so that a further block needs no consensus.
pub(crate) struct SealedState<'a> {
    pub(crate) state: &'a Arc<FjallState>,
    pub(crate) overlay: &'a Arc<Overlay>,
    pub(crate) sealer: &'a mut Sealer<FjallState>,
    /// The timestamp of the first command.
    pub(crate) at: Timestamp,
}

impl<'a> SealedState<'a> {
    pub(crate) fn new(
        state: &'a Arc<FjallState>,
        overlay: &'a Arc<Overlay>,
        sealer: &'a mut Sealer<FjallState>,
    ) -> Self {
        let at = Timestamp(clock::now().wall_ns).max(sealer.cut().next());
        Self { state, overlay, sealer, at }
    }

    pub(crate) fn of(Stored { state, overlay, sealer, .. }: &'a mut Stored) -> Self {
        Self::new(state, overlay, sealer)
    }
}

impl Sequencer for SealedState<'_> {
    fn rows(&self) -> Box<dyn StateRead + '_> {
        Box::new(Layered { overlay: self.overlay.as_ref(), state: self.state.as_ref() })
    }

    fn append(&mut self, ops: Vec<Op>, next: Option<&Reconfig>) -> Result<Option<Membership>, TakeoverError> {
        let epoch = stored_membership(self.state.as_ref())?.map_or(FIRST, |last| last.epoch);
        let mut bodies = Vec::new();
        for op in ops {
            bodies.push(submission(&command_of(op)).map_err(TakeoverError::state)?.body);
        }
        bodies.extend(next.map(|next| Bytes::from(next.to_body())));
        // No node is replica 0, and the ledger's size tells the commands of several takeovers apart.
        let counter = self.sealer.head().size;
        let mut id = CommandId { replica: ReplicaId(0), incarnation: Incarnation(epoch.0), counter };
        let mut executor = Executor::new(self.state.clone(), self.sealer.cut(), self.overlay.clone());
        let (mut last, mut begun) = (self.at, None);
        for body in bodies {
            let (executed, changed) = executor.execute(epoch, (self.at, id), &body).map_err(TakeoverError::state)?;
            if let Outcome::Refused(refusal) = &executed.outcome {
                return Err(refusal.clone().into());
            }
            (last, begun) = (self.at, changed);
            (self.at, id.counter) = (self.at.next(), id.counter + 1);
        }
        // The consensus relies on a cut being the end of a tick, unless an epoch ends there.
        let cut = if begun.is_some() { last } else { last.tick_end() };
        if let Some(block) = executor.close(epoch, cut) {
            self.sealer.seal(&block).map_err(StartError::from)?;
        }
        self.sealer.checkpoint().map_err(StartError::from)?;
        Ok(begun)
    }
}
