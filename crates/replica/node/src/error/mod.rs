//! The errors of the node's API. Each message says what to do next.

mod change;
mod stop;
mod storage;

use std::path::PathBuf;

use dace::SubmitError;
use replica::SealError;
use types::GroupId;

pub use change::ChangeError;
pub use replica::error::ProofError;
pub use stop::StopReason;
pub use types::error::{BodyError, HistoryError, WriteError};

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
    /// A restore or a rescue into the data directory has failed, or still runs.
    #[error(
        "a restore or rescue into {path} has failed or still runs, so the directory holds no store; run that command \
         again, or delete the contents of the directory to start with an empty store"
    )]
    AwaitsData {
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
    /// The state or the ledger of a member is damaged, and [`crate::Rebuild`] can fetch both from the other members.
    #[error("{0}")]
    Damaged(String),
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

impl From<SealError> for StartError {
    fn from(error: SealError) -> Self {
        match error {
            SealError::State(error) => error.into(),
            SealError::Log(error) => error.into(),
            other => Self::Ledger(other.to_string()),
        }
    }
}

/// The error for a command that the consensus core did not accept.
pub(crate) fn not_submitted(error: SubmitError) -> WriteError {
    match error {
        SubmitError::Full => WriteError::SlowDown("too many commands are in flight"),
        SubmitError::BodyInFlight => WriteError::SlowDown("its body is still being stored"),
        SubmitError::NotStarted | SubmitError::Clock | SubmitError::Sealed => WriteError::NotReady(error.to_string()),
        SubmitError::TooLong(_) => WriteError::Failed(error.to_string()),
    }
}
