//! Online backups (`docs/internals/formats/repository.md`).
//!
//! A member holds a snapshot and serves its parts ([`node::export`]). The command `entangle backup` reads them and writes what is new to an
//! encrypted [`Repository`] ([`take()`]), so that member needs neither the backup key nor the repository's credentials. [`restore()`]
//! builds the first node of a new cluster from one backup, and [`BackupBucket`] reads a single bucket out of it.

mod ancestry;
mod beyond;
mod blobs;
mod bodies;
mod bucket;
mod download;
mod drill;
pub mod fuzz;
mod key;
mod kms_keys;
mod lock;
mod manifest;
mod prune;
mod restore;
mod retries;
mod session;
mod space;
mod spares;
mod table;
mod take;
mod verify;

use std::io;
use std::path::PathBuf;

use ::bodies::task::Stopping;
use node::error::StartError;
use node::export::snapshot::SnapshotError;
use store::external::ExternalError;
use types::state::ReadError;
use types::{ClusterId, GroupId};

use crate::backup::BackupError;
use crate::takeover::{NodeRefused, TakeoverError};

pub use ancestry::{Ancestors, other_histories};
pub use beyond::{Beyond, beyond_rescue};
pub use blobs::Repository;
pub use bucket::{BackupBucket, BucketSettings, Histories, History, Part};
pub use drill::{BucketCount, Drilled, Routes, drill};
pub use key::BackupKey;
pub use kms_keys::{KeyTrials, Unreadable};
pub use manifest::{GroupBackup, Scope, Summary};
pub use node::export::ExportError;
pub use node::export::protocol::RESPONSE_LEN_MAX;
pub use prune::{Pruned, prune, without_pruning};
pub use restore::{Prepared, Restore, Restored, SOURCE_NAME, interrupted_backup, prepare_restore, restore};
pub use retries::RetryNotice;
pub use session::{HeldSnapshot, Session, Source, SourceError, with_sessions};
pub use spares::Supplier;
pub use take::{Destination, TakeOptions, Taken, take};
pub use verify::{DamagedBackup, Verified, verify, verify_additions};

/// Why a backup was not taken, listed, deleted or restored.
#[derive(Debug, thiserror::Error)]
pub enum RepositoryError {
    /// The key file cannot be used.
    #[error("the key file {0} cannot be used: {1}")]
    KeyFile(PathBuf, io::Error),
    /// A local file or directory cannot be used.
    #[error("{0}: {1}")]
    Io(PathBuf, io::Error),
    /// The URL, the endpoint or the credentials file is invalid.
    #[error("the repository cannot be opened: {0}")]
    Location(ExternalError),
    /// A request to the repository failed.
    #[error("the repository failed: {0}")]
    Store(#[from] ExternalError),
    /// A request to the cluster failed.
    #[error("{0}")]
    Source(SourceError),
    /// The cluster did not return a body.
    #[error("the body of {0} cannot be read: {1}; --without-bodies continues without it")]
    Body(String, SourceError),
    /// The repository has no backup.
    #[error("the repository holds no backup; check the URL")]
    Empty,
    /// The repository has no backup with this ID.
    #[error("the repository holds no backup {0}; `entangle backup list` shows those that it has")]
    NoSuchBackup(String),
    /// The repository lacks the part of the backup from which the root was restored.
    #[error(
        "the root was restored from a backup whose part for this group is {0}, and the repository lacks that part; name the \
         repository that has it, or choose another backup with --backup"
    )]
    NoSuchPart(String),
    /// The backup has no bucket of this name.
    #[error("the backup {0} has no bucket {1}; check the name, or choose an older backup with --backup")]
    NoSuchBucket(String, String),
    /// The backup holds the settings of the bucket, and none of its objects.
    #[error("the objects of the bucket {0} are in group {1}; name its repository with --group-repository {1}=URL")]
    Elsewhere(String, GroupId),
    /// A manifest cannot be decrypted.
    #[error("the backup {0} does not open: it was made with another key, or it is damaged")]
    WrongKey(String),
    /// Pruning met a manifest that cannot be read.
    #[error(
        "nothing was deleted, because the manifest of backup {0} is damaged or was made with another key; put back a \
         copy of backups/{0}, or delete that file from the repository to give the backup up"
    )]
    UnreadableManifest(String),
    /// The repository holds the backups of a different cluster.
    #[error("the repository holds the backups of cluster {0}; give each cluster its own URL")]
    OtherCluster(ClusterId),
    /// The repository holds the backups of another group than the one that is meant.
    #[error("the repository holds the backups of group {found}, not of group {expected}; each group has its own URL")]
    OtherGroup {
        /// The group of the repository.
        found: GroupId,
        /// The group that is meant.
        expected: GroupId,
    },
    /// No backup of the root names a backup of this group.
    #[error("no backup at this URL includes the group {0}; name that group's own repository instead")]
    NoGroup(String),
    /// The root's snapshot has a group that the command was not told of.
    #[error("the node did not list the group {0}, so the backup would lack it; run the backup again")]
    GroupOmitted(String),
    /// The data comes from a later release.
    #[error("the backup needs a newer release of entangle")]
    TooNew,
    /// Another process is deleting old backups, or prevents their deletion.
    #[error("another process is using the repository; try again later (the lock of a killed process lasts 10 minutes)")]
    Locked,
    /// A restored cluster still reads from the repository.
    #[error(
        "nothing was deleted, because a restore onto a cluster needs the repository; if that restore was given up, \
         delete the file {0} there"
    )]
    Restoring(String),
    /// Other processes may have taken this one's lock for abandoned.
    #[error("the repository's lock could not be renewed for 5 minutes; try again")]
    LockLost,
    /// A blob is missing, or is not what was written.
    #[error("{0} is missing or damaged in the repository; use another backup or another copy of the repository")]
    Damaged(String),
    /// The bodies of some objects are missing or damaged.
    #[error(
        "{0} bodies are missing or damaged in the repository, first that of {1}; --without-bodies continues without them"
    )]
    Bodies(usize, String),
    /// Signatures, ledger, rows and bodies do not agree.
    #[error("the backup does not verify: {0}")]
    Unverified(String),
    /// The target of a restore is too small.
    #[error("the restore needs at least {} MiB, and {} MiB are free, for {what}", needed.div_ceil(1 << 20), free >> 20)]
    Space {
        /// What does not fit, with advice.
        what: &'static str,
        /// Its bytes.
        needed: u64,
        /// The bytes that it can use.
        free: u64,
    },
    /// The target of a restore holds something.
    #[error("{0} is not empty; name a new directory")]
    NotEmpty(PathBuf),
    /// The group does not admit the new node.
    #[error(transparent)]
    Node(#[from] NodeRefused),
    /// The new directories cannot be written.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The restored state cannot be written.
    #[error(transparent)]
    Target(BackupError),
    /// Rows cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The process is exiting.
    #[error("the work was interrupted")]
    Interrupted,
}

impl From<Stopping> for RepositoryError {
    fn from(_: Stopping) -> Self {
        Self::Interrupted
    }
}

impl From<SnapshotError> for RepositoryError {
    fn from(error: SnapshotError) -> Self {
        match error {
            SnapshotError::TooNew => Self::TooNew,
            SnapshotError::Unverified(reason) => Self::Unverified(reason),
        }
    }
}

impl From<BackupError> for RepositoryError {
    fn from(error: BackupError) -> Self {
        match error {
            BackupError::Unverified(reason) => Self::Unverified(reason),
            BackupError::NotEmpty(path) => Self::NotEmpty(path),
            other => Self::Target(other),
        }
    }
}

impl From<TakeoverError> for RepositoryError {
    fn from(error: TakeoverError) -> Self {
        match error {
            TakeoverError::Node(refused) => refused.into(),
            TakeoverError::Start(error) => error.into(),
            TakeoverError::Read(error) => error.into(),
            TakeoverError::State(reason) => Self::Unverified(reason),
        }
    }
}

fn unverified(reason: impl std::fmt::Display) -> RepositoryError {
    RepositoryError::Unverified(reason.to_string())
}
