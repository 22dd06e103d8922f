//! Why a request failed without an outcome. Members and stateless gateways turn these errors into the same responses.

use crate::groups::GroupRefusal;
use crate::state::ReadError;
use crate::{GroupId, Refusal};

/// Why a write was not acknowledged.
#[derive(Debug, Clone, thiserror::Error)]
pub enum WriteError {
    /// A queue is full. Nothing was proposed.
    #[error("the node is busy: {0}; slow down and try again")]
    SlowDown(&'static str),
    /// Less is free than the reserve. Nothing was proposed. Deletes are still taken.
    #[error("the disk is full: {free} bytes are free and {reserve} are kept in reserve; delete objects or add space")]
    DiskFull {
        /// Free bytes.
        free: u64,
        /// The reserve.
        reserve: u64,
    },
    /// The node takes no work yet, or not now. Nothing was proposed.
    #[error("the node is not ready: {0}; try again soon, or send the request to another node")]
    NotReady(String),
    /// Too few members of the group can be reached. Nothing was proposed.
    #[error(
        "{reachable} of {members} members can be reached, and {needed} are needed; check the other nodes and the \
         network"
    )]
    NoQuorum {
        /// Members that can be reached, this one among them.
        reachable: usize,
        /// All members.
        members: usize,
        /// How many must be reached.
        needed: usize,
    },
    /// The members do not all have, or do not use yet, the build that knows this. Nothing was proposed.
    #[error(
        "this requires cluster version {needed} (current: {has}); run this build on all members, then `entangle \
         cluster upgrade`"
    )]
    Outdated {
        /// What the group goes by.
        has: u32,
        /// What this needs.
        needed: u32,
    },
    /// The answer is to wait for witnesses, and none are asked. Nothing was proposed.
    #[error("no witness is configured to cosign this ledger; name some with --witness, or do not wait for them")]
    NoWitnesses,
    /// The engine `raft` would never complete an erasure. Nothing was proposed.
    #[error("nothing can be erased with `--engine raft`; delete the object instead")]
    NoErasure,
    /// The node is shutting down. Nothing was proposed.
    #[error("the node is stopping; send the request to another node, or try again when it is back")]
    Stopping,
    /// The node has stopped working; its log says why. The outcome is unknown if the write was sent before.
    #[error("the node has failed: {0}; whether the write took place is unknown until it is back")]
    Failed(String),
    /// The write took place, and the proof that its answer was to wait for has not come in time.
    #[error(
        "the write is committed, but its proof is late; do not write again: fetch the receipt later, and see \
         `entangle status` for why the members or the witnesses are not signing"
    )]
    Unproved,
    /// No answer in time. The outcome is unknown.
    #[error("the request timed out; whether the write took place is unknown, so look up its outcome later")]
    TimedOut,
    /// The request is larger than a command may be. Nothing was proposed.
    #[error("the request makes a command of {len} bytes, over the limit of {max}")]
    TooLarge {
        /// Its length.
        len: usize,
        /// The limit.
        max: usize,
    },
    /// The body could not be stored. Nothing was proposed.
    #[error("the body could not be stored: {0}")]
    Body(String),
    /// Too few members took the body. Nothing was proposed.
    #[error("too few members can store the body safely: {0}")]
    Copies(String),
    /// Too few external vaults took the body. Nothing was proposed.
    #[error("too few vaults can store the body safely: {0}")]
    Vaults(String),
    /// Another group holds the bucket or the key, or only the root can tell. Nothing was proposed.
    #[error("this group does not hold the bucket or the key; try again")]
    WrongGroup,
    /// The bucket is being deleted or handed over. Nothing was proposed.
    #[error("{}", GroupRefusal::Closing)]
    Closing,
    /// The group holds objects of an earlier bucket of this name. Nothing was proposed.
    #[error("{}", GroupRefusal::Orphaned)]
    Orphaned,
    /// A restore has lost the keys that a move had brought. Nothing was proposed.
    #[error("{}", GroupRefusal::Missing)]
    Missing,
    /// The root has committed the change, and it stays queued for these groups, by number and name.
    #[error(
        "the change is not in effect everywhere yet: no confirmation from {}; it stays queued, so repeat the request \
         to learn when it has arrived",
        name_groups(groups)
    )]
    Unconfirmed {
        /// The groups.
        groups: Vec<(GroupId, String)>,
    },
    /// No member of another group has taken the request. Nothing was proposed.
    #[error("{} cannot be reached: {reason}", name_group(*group))]
    GroupUnreachable {
        /// The group.
        group: GroupId,
        /// Why the last attempt failed.
        reason: String,
    },
}

fn name_group(group: GroupId) -> String {
    if group == GroupId::ROOT { "the root group".to_owned() } else { format!("group {group}") }
}

fn name_groups(groups: &[(GroupId, String)]) -> String {
    let names: Vec<&str> = groups.iter().map(|(_, name)| name.as_str()).collect();
    format!("{} {}", if names.len() == 1 { "group" } else { "groups" }, names.join(", "))
}

impl WriteError {
    /// Whether the same request may be sent again without doing its work twice.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        matches!(
            self,
            Self::SlowDown(_)
                | Self::DiskFull { .. }
                | Self::NotReady(_)
                | Self::NoQuorum { .. }
                | Self::Stopping
                | Self::Body(_)
                | Self::Copies(_)
                | Self::Vaults(_)
                | Self::WrongGroup
                | Self::Closing
                | Self::GroupUnreachable { .. }
        )
    }

    /// Whether the write may have taken place although it was not acknowledged.
    #[must_use]
    pub fn is_outcome_unknown(&self) -> bool {
        matches!(self, Self::Failed(_) | Self::TimedOut)
    }

    /// The state could not be read before anything was proposed.
    pub fn unreadable(error: ReadError) -> Self {
        Self::NotReady(error.0)
    }
}

impl From<BodyError> for WriteError {
    /// A write could not read the body that it copies.
    fn from(error: BodyError) -> Self {
        match error {
            BodyError::Unavailable(_) => Self::Copies(error.to_string()),
            BodyError::State(_) | BodyError::Damaged(_) => Self::Body(error.to_string()),
        }
    }
}

/// Why bytes of a body could not be given.
#[derive(Debug, Clone, thiserror::Error)]
pub enum BodyError {
    /// The state could not be read.
    #[error(transparent)]
    State(#[from] ReadError),
    /// A chunk is missing, cannot be read, or is not what the catalog says.
    #[error("{0}")]
    Damaged(String),
    /// No good copy is on the members and vaults that respond.
    #[error("no copy of the object can be reached: {0}")]
    Unavailable(String),
}

/// Why the history of a bucket could not be read or changed.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The catalog refused: the snapshot does not exist, for example.
    #[error("the request was refused: {0:?}")]
    Refused(Refusal),
    /// The time has not come yet.
    #[error("the time is in the future")]
    Future,
    /// The KMS key of an object cannot be used.
    #[error(transparent)]
    Kms(#[from] crate::kms::KeyError),
    /// The group could not be reached, or a command was not acknowledged.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The state could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl From<Refusal> for HistoryError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}
