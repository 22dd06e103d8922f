//! The errors of membership changes.

use dace::ReconfigError;
use types::ReplicaId;
use types::state::ReadError;

use super::WriteError;

/// Why the members were not changed. Each message says what to do next.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ChangeError {
    /// The directory of the cluster has no such node.
    #[error(
        "node {0} is not known to this cluster: let it join first (`entangle cluster token`), or look at `entangle status` for its number"
    )]
    Unknown(ReplicaId),
    /// It was a member, and its number is not used again: others have counted what it said.
    #[error(
        "node {0} was a member before, and a node comes back as a new one only: remove its data folder and its keys folder, and join with a new token"
    )]
    Spent(ReplicaId),
    /// It is a member already.
    #[error("node {0} is a member already")]
    Member(ReplicaId),
    /// It is no member.
    #[error("node {0} is no member; `entangle status` names those that are")]
    NoMember(ReplicaId),
    /// A smaller cluster might not tolerate the member that is about to be stopped.
    #[error("member {0} is in maintenance; wait for it, or run `entangle cluster maintenance end`")]
    InMaintenance(ReplicaId),
    /// It is the last one.
    #[error("node {0} is the only member: without it the data would be gone; add another one first")]
    Last(ReplicaId),
    /// A group of so many survives no such number of failures.
    #[error("a group of {members} members survives at most {most} failures, and from three members on at least one")]
    Faults {
        /// Members.
        members: usize,
        /// What is possible.
        most: u32,
    },
    /// A member could not execute what the others do.
    #[error(
        "node {node} has version {has} of the logic and the group executes by version {needed}: start a newer build of `entangle` there first"
    )]
    Outdated {
        /// The node.
        node: ReplicaId,
        /// What it has.
        has: u32,
        /// What it needs.
        needed: u32,
    },
    /// The group cannot execute this yet.
    #[error(
        "the group executes by version {has} of the logic, and this needs version {needed}: once all members run this build, turn it on with `entangle cluster upgrade`"
    )]
    Unready {
        /// What it executes by.
        has: u32,
        /// What it would have to.
        needed: u32,
    },
    /// Nothing would change.
    #[error("the group executes by version {0} of the logic already, which is the newest that all members have")]
    Upgraded(u32),
    /// The core refused it.
    #[error("{0}")]
    Consensus(String),
    /// It is not there.
    #[error(
        "node {0} cannot be reached from here: see that it runs, and that its mesh and this node's reach each other (`entangle status` shows the link)"
    )]
    Absent(ReplicaId),
    /// Bodies of large objects would be lost.
    #[error(
        "{held} of the members that stay have all bodies of large objects, and {needed} must before one may leave: {reason}; see that they run, reach one another and have room, and try again"
    )]
    Bodies {
        /// Members that have them.
        held: usize,
        /// How many must.
        needed: usize,
        /// Why one of the others has not.
        reason: String,
    },
    /// These objects would lack copies.
    #[error(
        "large objects cannot be given enough copies on the remaining members: {0}; repair or delete them, or go on without them with --force"
    )]
    Objects(String),
    /// The change took place, and some objects lack copies.
    #[error(
        "the new epoch has begun, but large objects lack copies on its members: {0}; check the members' free space, and run `entangle scrub`"
    )]
    Unsecured(String),
    /// It could not fetch the state that it needs as a member.
    #[error(
        "node {node} must have the state before it becomes a member, and nothing more of it came there for a while, after {fetched} bytes: {reason}; see that it has room and reaches the members (its log says more), and try again: it goes on where it was"
    )]
    Stalled {
        /// The node.
        node: ReplicaId,
        /// Bytes that it has fetched.
        fetched: u64,
        /// Why no more.
        reason: String,
    },
    /// It is still fetching the state.
    #[error(
        "node {node} is still fetching the state that it needs as a member ({fetched} bytes so far), and nothing has changed yet; it goes on: ask for the same change again later"
    )]
    Learning {
        /// The node.
        node: ReplicaId,
        /// Bytes that it has fetched.
        fetched: u64,
    },
    /// The change before this one is not over yet.
    #[error("{0}; see that the members of the present epoch run and reach one another, and try again")]
    Unfinished(String),
    /// Another change came first.
    #[error(
        "another change of the members came first, and epoch {0} began with that: look at `entangle status`, and ask again if it is still wanted"
    )]
    Overtaken(u32),
    /// The node takes no work.
    #[error(transparent)]
    Refused(#[from] WriteError),
    /// The directory could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl From<ReconfigError> for ChangeError {
    fn from(error: ReconfigError) -> Self {
        let advice = match &error {
            ReconfigError::Connected { .. } => {
                "; see that the nodes of the new group run and that this one reaches them"
            }
            ReconfigError::Unfinished(_) => return Self::Unfinished(error.to_string()),
            ReconfigError::Malformed(_) => "",
            ReconfigError::Submit(error) => return Self::Refused((*error).into()),
        };
        Self::Consensus(format!("{error}{advice}"))
    }
}
