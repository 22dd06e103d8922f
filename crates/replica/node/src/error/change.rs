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
        "node {0} is not known to this cluster: let it join first (`entangle cluster token`), or look up its number \
         with `entangle status`"
    )]
    Unknown(ReplicaId),
    /// It was a member, and its number is not used again: others have counted what it said.
    #[error(
        "node {0} was removed, and can only return as a new node: remove its data directory and its keys \
         directory, and join with a new token"
    )]
    Spent(ReplicaId),
    /// It is a member already.
    #[error("node {0} is a member already")]
    Member(ReplicaId),
    /// It is no member.
    #[error("node {0} is not a member; `entangle status` lists the members")]
    NoMember(ReplicaId),
    /// A smaller cluster might not tolerate the member that is about to be stopped.
    #[error("member {0} holds the maintenance permit; wait for it, or run `entangle cluster maintenance end {0}`")]
    InMaintenance(ReplicaId),
    /// The cluster would tolerate fewer failures for good.
    #[error("{0}")]
    Redundancy(String),
    /// It is the last one.
    #[error("node {0} is the only member, and removing it would lose the data; add another member first")]
    Last(ReplicaId),
    /// Only arbiters would remain.
    #[error(
        "no full member would remain to store large objects; add one first, or run `entangle cluster role NODE full`"
    )]
    NoHolder,
    /// A group that tolerates a failure would keep a single copy of each large object.
    #[error(
        "only one full member would store large objects, and its failure would lose them; add a full member first, or \
         run `entangle cluster role NODE full`"
    )]
    OneHolder,
    /// A key range names an arbiter.
    #[error("node {0} is an arbiter, which can neither hold a lease nor be a home; name only full members")]
    Arbiter(ReplicaId),
    /// A node that asks to be an arbiter would inherit the role of a full member.
    #[error(
        "member {0} has the same name and is a full member: start this node without `--role arbiter`, or run \
         `entangle cluster role {0} arbiter`"
    )]
    FullNamesake(ReplicaId),
    /// The Raft engine may elect any member as its leader.
    #[error("the Raft engine does not support arbiters")]
    ArbiterWithRaft,
    /// A group of so many survives no such number of failures.
    #[error(
        "a cluster of {members} members tolerates at most {most} failures, and at least one if it has three or more \
         members"
    )]
    Faults {
        /// Members.
        members: usize,
        /// What is possible.
        most: u32,
    },
    /// A member could not execute what the others do.
    #[error(
        "node {node} supports cluster version {has}, but the cluster runs version {needed}: start a newer build of \
         `entangle` there first"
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
        "this requires cluster version {needed} (current: {has}): once all members run this build, run `entangle \
         cluster upgrade`"
    )]
    Unready {
        /// What it executes by.
        has: u32,
        /// What it would have to.
        needed: u32,
    },
    /// The root's cluster version must not exceed that of another group, which executes what the root delivers.
    #[error(
        "the root group is upgraded last, and these groups have a lower cluster version than {needed}: {groups}; run \
         `entangle cluster upgrade --group NAME` for each"
    )]
    GroupsOutdated {
        /// Their names.
        groups: String,
        /// The version that the root would get.
        needed: u32,
    },
    /// Nothing would change.
    #[error("the cluster version is already {0}, the newest that all members support")]
    Upgraded(u32),
    /// This node supports a newer cluster version, but other members do not.
    #[error(
        "the cluster version is already {version}, the newest that all members support: start the new build on \
         {nodes}, and try again"
    )]
    HeldBack {
        /// The current cluster version.
        version: u32,
        /// The members that have not confirmed a newer one.
        nodes: String,
    },
    /// The next epoch is malformed, or would have no quorum.
    #[error("{0}")]
    Consensus(String),
    /// It is not there.
    #[error(
        "node {0} cannot be reached from here: check that it is running, and that the two nodes reach each other's \
         mesh port (`entangle status` shows the link)"
    )]
    Absent(ReplicaId),
    /// Bodies of large objects would be lost.
    #[error(
        "{held} of the remaining members have all bodies of large objects, and {needed} are required before a member \
         may leave: {reason}; check that they are running, reach one another and have free space, and try again"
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
        "large objects cannot be given enough copies on the remaining members: {0}; repair or delete them, or \
         continue without them with --force"
    )]
    Objects(String),
    /// The change took place, and some objects lack copies.
    #[error(
        "the new epoch has started, but large objects lack copies on its members: {0}; check the members' free \
         space, and run `entangle scrub`"
    )]
    Unsecured(String),
    /// It could not fetch the state that it needs as a member.
    #[error(
        "node {node} needs a snapshot before it becomes a member, and the transfer stalled after {fetched} bytes: \
         {reason}; check that it has free space and reaches the members (see its log), and try again: the transfer \
         resumes"
    )]
    Stalled {
        /// The node.
        node: ReplicaId,
        /// Bytes that it has fetched.
        fetched: u64,
        /// Why no more.
        reason: String,
    },
    /// The change before this one is not over yet.
    #[error("{0}; check that the members of the current epoch are running and reach one another, and try again")]
    Unfinished(String),
    /// Another change came first.
    #[error(
        "another membership change came first and started epoch {0}: check `entangle status`, and try again if this \
         change is still needed"
    )]
    Overtaken(u32),
    /// The change was proposed, and its outcome is unknown.
    #[error(
        "the membership change was not decided in time, and may still take effect: keep all nodes \
         running, check `entangle cluster nodes`, and repeat the command only if the members are unchanged"
    )]
    Pending,
    /// A node has joined under the name of a member that has come back since.
    #[error(
        "member {0} has the same name and is running: stop the node that is not wanted, or replace the member with \
         `entangle cluster replace`"
    )]
    Running(ReplicaId),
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
                "; check that the members of the new epoch are running and that this node reaches them"
            }
            ReconfigError::Unfinished(_) => return Self::Unfinished(error.to_string()),
            ReconfigError::Malformed(_) => "",
            ReconfigError::Submit(error) => return Self::Refused(super::not_submitted(*error)),
        };
        Self::Consensus(format!("{error}{advice}"))
    }
}
