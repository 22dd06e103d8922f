//! The reasons for which a node stops by itself.

use core::fmt::Display;

use types::{CommandId, ReplicaId};

/// Why a node stopped by itself; see [`crate::Node::failed`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StopReason {
    /// The node was removed from its group. This is not a failure.
    #[error(
        "this node was removed from its cluster and is no longer needed: it may be shut down. If it was down at the \
         time, keep its disks until `entangle scrub` reports no loss; then its data directory may be deleted"
    )]
    Removed,
    /// Another member rejects this node for as long as that member runs, because this node's journal was rolled back or replaced.
    #[error("replica {by} refuses this node permanently: {reason}")]
    Refused {
        /// The member that rejects this node.
        by: ReplicaId,
        /// The explanation that the member sent.
        reason: String,
    },
    /// This node's journal lacks a command that the node once proposed.
    #[error("this node's data directory was rolled back: replica {peer} has its command {id}, which it has forgotten")]
    RolledBack {
        /// The member whose journal names the command.
        peer: ReplicaId,
        /// The command.
        id: CommandId,
    },
    /// This node cannot read the journals of enough members for a quorum.
    #[error("this node cannot read the journals of enough members, so its history differs from theirs: {0}")]
    Isolated(String),
    /// The group moved to a cluster version that this build does not support.
    #[error("the cluster version is newer than this build supports: start the newer build here; nothing is lost")]
    Outdated,
    /// The group was bootstrapped with other members or keys than this node is configured with.
    #[error("the cluster was bootstrapped with different members or keys than this node was given")]
    OtherGenesis,
    /// A quorum signed a different ledger root than this node.
    #[error(
        "at ledger size {size}, a majority of the members signed a different root than this node, so its state has \
         diverged from theirs"
    )]
    Diverged {
        /// The ledger size at which the roots differ.
        size: u64,
    },
    /// The journal could not be written.
    #[error("{0}")]
    Journal(String),
    /// The stored state could not be read or replaced, or a command could not be applied to it.
    #[error("{0}")]
    State(String),
    /// A block could not be sealed, or the ledger contradicts what this node signed before.
    #[error("{0}")]
    Ledger(String),
    /// The consensus engine reported an unrecoverable error.
    #[error("{0}")]
    Consensus(String),
    /// The sealer thread exited. If it reported its own reason first, that reason is kept.
    #[error("the sealer thread has exited")]
    SealerEnded,
    /// The loop or the sealer thread panicked.
    #[error("one of its threads panicked")]
    Panicked,
}

impl StopReason {
    pub(crate) fn journal(error: impl Display) -> Self {
        Self::Journal(error.to_string())
    }

    pub(crate) fn state(error: impl Display) -> Self {
        Self::State(error.to_string())
    }

    pub(crate) fn ledger(error: impl Display) -> Self {
        Self::Ledger(error.to_string())
    }

    pub(crate) fn consensus(error: impl Display) -> Self {
        Self::Consensus(error.to_string())
    }
}
