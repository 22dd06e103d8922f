//! The reasons for which an erasure has not completed yet.

use core::fmt::Display;
use std::io;
use std::path::PathBuf;

use store::journal::AppendError;
use store::log::LogError;
use store::state::StateError;
use store::vault::VaultError;
use types::state::ReadError;

use crate::error::WriteError;
use crate::group::handle::Group;
use crate::jobs::job::JobError;
use crate::jobs::rewrite::RewriteError;
use crate::net::requests::AskError;

/// Why a step of an erasure did not complete. The step is tried again later.
#[derive(Debug, thiserror::Error)]
pub(super) enum EraseError {
    #[error("the outcome of a multi-key request is kept for 15 minutes, for retries")]
    RetryWindow,
    #[error("a snapshot from another member was installed, and must be rewritten too")]
    SnapshotInstalled,
    #[error("the ledger is not stored yet")]
    LedgerNotDurable,
    #[error("the journals are not trimmed yet: too few members have stored the result")]
    JournalsNotTrimmed,
    #[error("garbage collection of the vault failed: {0}")]
    NotSwept(String),
    #[error("{0}")]
    External(String),
    #[error("the archived entries of the object are not rewritten yet")]
    Archived,
    #[error("a backup or a download may still read the body of the object")]
    BodyInUse,
    #[error("it does not exist")]
    EntryMissing,
    #[error("the node is stopping")]
    Stopping,
    #[error("{path}: {source}")]
    Progress { path: PathBuf, source: io::Error },
    #[error("entry {index} of the ledger: {source}")]
    Entry { index: u64, source: Box<EraseError> },
    #[error("{0}")]
    Malformed(String),
    #[error(transparent)]
    Rewrite(#[from] RewriteError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    State(#[from] StateError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Journal(#[from] AppendError),
    #[error(transparent)]
    Vault(#[from] VaultError),
    #[error(transparent)]
    Write(#[from] WriteError),
}

impl EraseError {
    pub(super) fn for_runner(self, group: &Group) -> JobError {
        match self {
            Self::Write(error) => error.into(),
            Self::RetryWindow
            | Self::SnapshotInstalled
            | Self::LedgerNotDurable
            | Self::JournalsNotTrimmed
            | Self::Archived
            | Self::BodyInUse
            | Self::Rewrite(RewriteError::OldStateInUse) => JobError::waiting(self),
            _ => JobError::unless_outage(group, self),
        }
    }

    /// An entry or a side record does not decode.
    pub(super) fn malformed(error: impl Display) -> Self {
        Self::Malformed(error.to_string())
    }
}

/// Why a member is not known to have finished an erasure.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unfinished {
    #[error("the ledger is being searched for entries about the object")]
    Searching,
    #[error("the search of the ledger fails ({0}); `entangle scrub` names what is damaged or unreachable")]
    Search(String),
    #[error("it is about to start")]
    NotBegun,
    #[error("it purges its journals once more, now that no member can send it the erased commands")]
    Settling,
    #[error("{0}")]
    Waiting(String),
    #[error(
        "an unreferenced body may belong to the object; it is removed within minutes, or two hours after its upload"
    )]
    UnreferencedBody,
    #[error(
        "the inherited vault {0} may still hold the object, and this cluster never deletes there; run `entangle vault \
         remove {0}`, and delete its directory or erase the object in the source cluster"
    )]
    Inherited(String),
    #[error("it has not listed the vaults yet; its next garbage collection does that")]
    NotListed,
    #[error("it is unreachable; the erasure resumes when it returns")]
    Unreachable,
    #[error(transparent)]
    Request(#[from] AskError),
}
