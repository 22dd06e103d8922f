//! Backups: one file with everything that a stopped node acknowledged, and restoring it into a new data directory.
//! `docs/internals/formats/backup.md` specifies the format and what a restored node may sign.
//!
//! A backup never contains the keys directory, so a backup alone can neither sign nor decrypt secrets. Restoring it
//! needs a separate copy of the keys.

mod format;
pub(crate) mod items;
mod make;
mod open;
pub(crate) mod restore;
pub(crate) mod unfinished;

use std::io;
use std::path::{Path, PathBuf};

use node::FirstStart;
use node::error::StartError;
use serde::Serialize;

use super::progress::Report;
use super::verify::{VerifyError, hex};
use items::{Counts, Manifest};

pub use format::FormatError;
pub use unfinished::{await_data, refuse_incomplete, refuse_unfinished};

/// What was backed up, or restored and verified.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct BackupReport {
    /// Files written, or read: 1.
    pub files: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Rows of the state.
    pub rows: u64,
    /// Bytes of bodies in the vault.
    pub chunk_bytes: u64,
    /// Number of ledger entries.
    pub tree_size: u64,
    /// The root over them, in hex: that of the checkpoint in the backup.
    pub root: String,
}

impl BackupReport {
    fn new(bytes: u64, counts: &Counts, manifest: &Manifest) -> Self {
        Self {
            files: 1,
            bytes,
            rows: counts.catalog + counts.bodies + counts.retry,
            chunk_bytes: counts.chunk_bytes,
            tree_size: manifest.size,
            root: hex(&manifest.root),
        }
    }
}

/// Why a backup was not made, or not restored. Each message says what to do next.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The data folder or the keys could not be opened.
    #[error(transparent)]
    Start(#[from] StartError),
    /// A file could not be read or written.
    #[error("{path}: {source}; check that the disk has free space and that this user may read and write there")]
    Io {
        /// What was touched.
        path: PathBuf,
        /// Why not.
        source: io::Error,
    },
    /// The backup would replace something.
    #[error("{0} already exists; name a new file for the backup")]
    Exists(PathBuf),
    /// The data folder holds nothing that was acknowledged.
    #[error("{0} holds no ledger yet; start a node on it first, there is nothing to back up")]
    Empty(PathBuf),
    /// What the data folder holds does not fit together.
    #[error(
        "the data directory does not verify ({0}), so no backup was made; `entangle ledger verify --data` lists why"
    )]
    Unsound(String),
    /// Its group has, or had, several members.
    #[error(
        "{0} is the data directory of a cluster member, and cannot be backed up offline: the other members would \
         refuse a restored copy. Back up the running cluster with --key-file, replace a lost member with \
         `entangle cluster replace`, or build a new cluster from this directory with `entangle cluster rescue`"
    )]
    Changed(PathBuf),
    /// The file is no whole backup.
    #[error("{path} was refused: {source}")]
    Refused {
        /// The file.
        path: PathBuf,
        /// What is wrong with it, and what to do.
        source: FormatError,
    },
    /// The backup is whole and was made under other keys.
    #[error(
        "{path} was made with different keys ({reason}); restore the keys directory of its node, or name it with \
         --keys"
    )]
    Keys {
        /// The file.
        path: PathBuf,
        /// What does not fit.
        reason: String,
    },
    /// The backup was made by a version of the state machine that this build does not run.
    #[error(
        "{path} has cluster version {found} and this build runs version {known}; restore it with the build that made \
         it"
    )]
    Logic {
        /// The file.
        path: PathBuf,
        /// The version in the backup.
        found: u32,
        /// The version of this build.
        known: u32,
    },
    /// There is something where the data folder is to be made.
    #[error("{0} is not empty; name a new directory")]
    NotEmpty(PathBuf),
    /// The directory holds an interrupted restore of a different backup.
    #[error(
        "{path} holds an unfinished restore of another backup ({backup}); finish that restore, remove the directory, \
         or name a new one"
    )]
    OtherRestore {
        /// The data directory.
        path: PathBuf,
        /// The ID of that backup, or `file`.
        backup: String,
    },
    /// What came out is not what went in.
    #[error("the restored data does not verify ({0}) and was removed; use another copy of the backup")]
    Unverified(String),
}

impl From<VerifyError> for BackupError {
    fn from(error: VerifyError) -> Self {
        match error {
            VerifyError::Start(error) => Self::Start(error),
            VerifyError::Io { path, source } => Self::Io { path, source },
        }
    }
}

fn io_at(path: &Path) -> impl Fn(io::Error) -> BackupError + '_ {
    move |source| BackupError::Io { path: path.to_owned(), source }
}

/// Backs the data folder of a stopped node up into a new file. The folder is not changed. Everything in the backup
/// is checked while it is written: rows against the state digest, entries against the tree, bodies against their
/// digests.
pub fn backup(data: &Path, keys: &Path, to: &Path, report: Report<'_>) -> Result<BackupReport, BackupError> {
    make::backup(data, keys, to, report)
}

/// Makes a new data folder of a backup. Refuses a folder that holds anything; verifies what it has made before the
/// folder becomes one that a node starts on.
pub fn restore(from: &Path, data: &Path, keys: &Path, report: Report<'_>) -> Result<BackupReport, BackupError> {
    restore_to_disks(from, (data, &[]), keys, &FirstStart::default(), report)
}

/// The same for a node with disks, which get the large bodies, and with instructions for its first start.
pub fn restore_to_disks(
    from: &Path,
    (data, disks): (&Path, &[PathBuf]),
    keys: &Path,
    first_start: &FirstStart,
    report: Report<'_>,
) -> Result<BackupReport, BackupError> {
    restore::restore(from, (data, disks), keys, first_start, report)
}
