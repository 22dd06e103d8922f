//! What a worker is given, and what it returns. Both pass between processes as JSON. An assignment has secrets, and no `Debug`.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use node::BackupSecrets;
use serde::{Deserialize, Serialize};
use types::backups::Repositories;

/// Carries out an assignment. Dropping the future must stop the work.
#[derive(Clone)]
pub struct Worker(pub Arc<dyn Fn(Assignment) -> BoxFuture<'static, Verdict> + Send + Sync>);

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Worker")
    }
}

/// One piece of work on a schedule's repositories.
#[derive(Serialize, Deserialize)]
pub struct Assignment {
    /// The repositories.
    pub target: Target,
    /// The work.
    pub work: Work,
}

/// The repositories of a schedule, and what opens them.
#[derive(Serialize, Deserialize)]
pub struct Target {
    /// The URL or the path of the root's.
    pub root: String,
    /// The name and the URL of each group that does not go below it.
    pub groups: Vec<(String, String)>,
    /// The URL of a compatible service.
    pub endpoint: Option<String>,
    /// The region of an S3 bucket.
    pub region: Option<String>,
    /// The text of the key file.
    pub key: String,
    /// The text of the credentials file.
    pub credentials: Option<String>,
}

impl Target {
    pub(super) fn new(repositories: Repositories, secrets: &BackupSecrets) -> Self {
        let Repositories { root, endpoint, region, groups } = repositories;
        let credentials = secrets.credentials.as_ref().map(|text| text.expose().to_owned());
        Self { root, groups, endpoint, region, key: secrets.key.expose().to_owned(), credentials }
    }
}

/// What a worker does.
#[derive(Serialize, Deserialize)]
pub enum Work {
    /// Tries whether the repositories can take the backups of a cluster.
    Check {
        /// The ID of that cluster.
        cluster: String,
    },
    /// Takes a backup, verifies it, and deletes old ones.
    Backup(BackupWork),
    /// Restores a backup as a test.
    Drill(DrillWork),
}

/// See [`Work::Backup`].
#[derive(Serialize, Deserialize)]
pub struct BackupWork {
    /// Where the member serves the native API without TLS, while this run lasts.
    pub address: SocketAddr,
    /// The access key ID, the secret key and the session token for it.
    pub credentials: (String, String, String),
    /// The complete backups to keep; `None` deletes none.
    pub keep: Option<u32>,
    /// No backup from this time on is deleted, in Unix milliseconds.
    pub keep_since_ms: Option<u64>,
    /// Whether `keep` has come with a restore or a rescue, and has not been set since.
    pub is_keep_inherited: bool,
    /// A backup of another history from this time on shows that a second cluster writes to the repository.
    pub rivals_since_ms: Option<u64>,
    /// Whether all kept backups are read back, and not only what the new one adds.
    pub verifies_all: bool,
    /// The ID of the last backup that was verified.
    pub base: Option<String>,
}

/// See [`Work::Drill`].
#[derive(Serialize, Deserialize)]
pub struct DrillWork {
    /// The ID of the last backup that was verified.
    pub backup: Option<String>,
    /// The directory for the copy. The worker creates and deletes it, and its parent must exist.
    pub directory: PathBuf,
    /// The drill stops if fewer bytes are free there.
    pub free_len_min: u64,
    /// The drill stops if it uses more bytes of memory.
    pub memory_len_max: u64,
}

/// The result of an assignment.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Verdict {
    /// The ID of the backup that was taken or restored.
    pub backup: Option<String>,
    /// Why the work failed.
    pub error: Option<String>,
    /// What it has left undone.
    pub warning: Option<String>,
    /// Whether the backup has damaged files.
    pub found_damage: bool,
    /// Whether the work was stopped from outside, which says nothing about the repository.
    pub is_interrupted: bool,
}

impl Verdict {
    /// Work that has failed for this reason.
    pub fn failed(reason: impl fmt::Display) -> Self {
        Self { error: Some(reason.to_string()), ..Self::default() }
    }
}
