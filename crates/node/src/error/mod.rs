//! The errors of the node's API. Each message says what to do next.

mod change;
mod history;
mod stop;
mod storage;

use std::path::PathBuf;

use dace::SubmitError;
use types::GroupId;
use types::groups::GroupRefusal;
use types::state::ReadError;

pub use change::ChangeError;
pub use history::HistoryError;
pub use stop::StopReason;

/// Why a node did not start. Each message says what to do next.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The folder could not be read or written.
    #[error(
        "{path}: {source}; check that the directory exists, that the disk has free space and that this user may \
         write to it"
    )]
    Io {
        /// What was touched.
        path: PathBuf,
        /// Why not.
        source: std::io::Error,
    },
    /// The disk has no room for what a start must write. The data is intact.
    #[error("{path}: the disk is full; free some space and start again")]
    DiskFull {
        /// The file or directory that could not be written.
        path: PathBuf,
    },
    /// The folder was written by another version of the format.
    #[error(
        "{path} has data format {found}, this build reads {expected}; start it with the build that wrote it, or \
         restore a backup into a new directory"
    )]
    Format {
        /// The `format` file.
        path: PathBuf,
        /// What it says.
        found: String,
        /// What this build reads.
        expected: String,
    },
    /// The data directory belongs to another group than the keys directory.
    #[error(
        "{path} holds data of group {found}, but the keys are those of a node of group {expected}; give --data and \
         --keys that belong together"
    )]
    OtherGroup {
        /// The data directory.
        path: PathBuf,
        /// Its group.
        found: GroupId,
        /// The group of the keys.
        expected: GroupId,
    },
    /// Another process has the folder open.
    #[error(
        "{path} is in use by another process; stop that one first, or give this one its own --data and --keys \
         directories"
    )]
    InUse {
        /// The file that it has locked: in the data folder `lock`, in the keys folder `node.key`.
        path: PathBuf,
    },
    /// A restore into the data directory has not finished.
    #[error("{path} holds an unfinished restore; run the same `entangle restore` command again to finish it")]
    Restoring {
        /// The data directory.
        path: PathBuf,
    },
    /// The folder holds something else.
    #[error("{path} is not empty and is not an Entangle data directory; give --data an empty or a new directory")]
    NotOurs {
        /// The folder.
        path: PathBuf,
    },
    /// A key file is missing although data exists that was made with it.
    #[error(
        "{path} is missing, but the data directory was created with it; restore the keys directory (or name it with \
         --keys), because this data cannot be served or signed without it"
    )]
    KeyMissing {
        /// The key file.
        path: PathBuf,
    },
    /// A key file cannot be used.
    #[error("{path}: {reason}")]
    Key {
        /// The key file.
        path: PathBuf,
        /// What is wrong with it, and what to do.
        reason: String,
    },
    /// A newer build has written it, with members that all have that.
    #[error(
        "the cluster version is {needed}, and this build supports up to {known}; start the newer build that ran here \
         before"
    )]
    Logic {
        /// What the group executes by.
        needed: u32,
        /// What this build has.
        known: u32,
    },
    /// The folder was filled with another engine.
    #[error(
        "{path} was written by the {engine} engine; serve it with `--engine {engine}`, or give --data a new \
         directory (backup, verification and rescue require the dace engine)"
    )]
    Engine {
        /// The folder.
        path: PathBuf,
        /// What it was filled with.
        engine: &'static str,
    },
    /// This build does not have the engine that is asked for.
    #[error("this build does not have the raft engine: build it with `--features raft`, or start without `--engine`")]
    NoEngine,
    /// The journal was refused.
    #[error("the journal cannot be used: {0}")]
    Journal(String),
    /// The state was refused.
    #[error("the state cannot be used: {0}")]
    State(String),
    /// The ledger was refused.
    #[error("the ledger cannot be used: {0}")]
    Ledger(String),
    /// The vault was refused.
    #[error("the vault cannot be used: {0}")]
    Vault(String),
    /// A new disk was refused.
    #[error(transparent)]
    Disk(#[from] store::vault::DiskError),
    /// The consensus core refused its configuration or its journal.
    #[error("the consensus core could not be restored: {0}")]
    Core(String),
}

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
    /// The bucket is being deleted. Nothing was proposed.
    #[error("{}", GroupRefusal::Closing)]
    Closing,
    /// The group holds objects of an earlier bucket of this name. Nothing was proposed.
    #[error("{}", GroupRefusal::Orphaned)]
    Orphaned,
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
}

impl From<SubmitError> for WriteError {
    fn from(error: SubmitError) -> Self {
        match error {
            SubmitError::Full => Self::SlowDown("too many commands are in flight"),
            SubmitError::NotStarted | SubmitError::Clock | SubmitError::Sealed => Self::NotReady(error.to_string()),
            SubmitError::TooLong(_) => Self::Failed(error.to_string()),
        }
    }
}

impl WriteError {
    /// The state could not be read before anything was proposed.
    pub(crate) fn unreadable(error: ReadError) -> Self {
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

/// Why something of the ledger could not be given.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ProofError {
    /// Not a path of a tile or an entry bundle.
    #[error("not a tile path: {0}")]
    Path(String),
    /// No such tile, entry or object at the newest signed head.
    #[error("the ledger does not contain this yet")]
    NotFound,
    /// The log could not be read.
    #[error("the ledger could not be read: {0}")]
    Read(String),
}

impl ProofError {
    pub(crate) fn damaged(what: &str) -> Self {
        Self::Read(format!(
            "{what}: its files were changed or are damaged; check this node's directory with `entangle ledger verify`"
        ))
    }
}
