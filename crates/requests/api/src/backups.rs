//! The backups that a cluster takes of itself: the routes below `backup-schedule`. Since 0.6.0; see `docs/backup.md`.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// What the cluster backs up to, and how often. It has no secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// The repository: `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX` or an absolute path.
    pub to: String,
    /// The URL of a compatible service that holds the repository.
    #[serde(default)]
    pub store_endpoint: Option<String>,
    /// The region of an S3 repository.
    #[serde(default)]
    pub store_region: Option<String>,
    /// Whether every member has the same directory at `to`. A cluster of several members needs that for a path.
    #[serde(default)]
    pub shared_directory: bool,
    /// The repositories of the groups that do not go below `to`, by the group's name.
    #[serde(default)]
    pub group_repositories: BTreeMap<String, String>,
    /// The seconds from one backup to the next.
    pub every_s: u64,
    /// How many complete backups are kept; `null` deletes none.
    #[serde(default)]
    pub keep: Option<u32>,
    /// The seconds between two verifications of all kept backups; `null` means 30 days. Each backup verifies what it adds.
    #[serde(default)]
    pub verify_every_s: Option<u64>,
    /// The scheduled drill.
    #[serde(default)]
    pub drill: Option<DrillSchedule>,
}

impl Schedule {
    /// A schedule that deletes nothing and has no drill.
    #[must_use]
    pub fn new(to: impl Into<String>, every_s: u64) -> Self {
        Self {
            to: to.into(),
            store_endpoint: None,
            store_region: None,
            shared_directory: false,
            group_repositories: BTreeMap::new(),
            every_s,
            keep: None,
            verify_every_s: None,
            drill: None,
        }
    }
}

/// When and where the newest backup is restored as a test.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillSchedule {
    /// The seconds from one drill to the next.
    pub every_s: u64,
    /// The name of the member of the root group that runs it. That member may join later.
    pub on: String,
    /// An absolute path on that member for the temporary copy; `null` means its data directory.
    #[serde(default)]
    pub scratch: Option<String>,
}

/// The body of `PUT backup-schedule`. Its `Debug` form omits the secrets.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewSchedule {
    /// Replaces the whole schedule.
    pub schedule: Schedule,
    /// The repository's credentials, as `NAME=value` lines. `null` keeps the stored ones, unless `store_endpoint` or the
    /// provider changes. With an empty text, each member uses its own environment.
    #[serde(default)]
    pub credentials: Option<String>,
    /// The backup key, as the text of a key file. `null` keeps the stored key, or generates the first.
    #[serde(default)]
    pub key: Option<String>,
    /// Stores the schedule without trying the repository first.
    #[serde(default)]
    pub skip_check: bool,
}

impl fmt::Debug for NewSchedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewSchedule").field("schedule", &self.schedule).finish_non_exhaustive()
    }
}

/// The response of `GET backup-schedule`, and of every change to it. It has no secret.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Backups {
    /// `null` if no backups are scheduled.
    pub schedule: Option<Schedule>,
    /// Whether the cluster stores credentials for the repository.
    pub has_credentials: bool,
    /// Why the schedule does not run in this cluster, such as a quarantine.
    pub suspended: Option<String>,
    /// The scheduled backups. Each includes the verification of what it has added.
    pub backup: TaskStatus,
    /// The verifications of all kept backups.
    pub verification: TaskStatus,
    /// The drills, scheduled or reported.
    pub drill: TaskStatus,
    /// The newest scheduled runs and reported drills, newest first; at most 30.
    pub history: Vec<Run>,
    /// The recovery kit that was written last; `null` if none is recorded.
    pub kit: Option<Kit>,
    /// What has failed or is overdue, with the remedy. Each of these makes the cluster `degraded`.
    pub problems: Vec<String>,
}

/// The state of one kind of task.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TaskStatus {
    /// The last run that has ended.
    pub last: Option<Run>,
    /// The last run that has succeeded.
    pub last_success: Option<Run>,
    /// The run in progress. Its `ended_ms` is `null`.
    pub running: Option<Run>,
    /// When the next run is due, which may be in the past; `null` if none is scheduled.
    pub next_ms: Option<u64>,
    /// The runs that have failed since the last success.
    pub failures: u32,
    /// Whether a scheduled run should have succeeded by now.
    pub overdue: bool,
}

/// One run of a task.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Run {
    /// Increases with every run of any task.
    pub number: u64,
    /// What ran.
    pub task: Task,
    /// The name of the member; `null` for a drill that was run by hand.
    pub member: Option<String>,
    /// When it began.
    pub began_ms: u64,
    /// When it ended.
    pub ended_ms: Option<u64>,
    /// The ID of the backup that it took or restored.
    pub backup: Option<String>,
    /// Why it failed; `null` if it has succeeded or is running.
    pub error: Option<String>,
    /// What a successful run has left undone, such as the deletion of old backups.
    pub warning: Option<String>,
}

open_enum! {
    /// What a schedule runs.
    Task {
        /// A backup, the verification of what it adds, and the deletion of old backups.
        Backup = "backup",
        /// The same, with a verification of all kept backups.
        Verification = "verification",
        /// A restore of the newest backup into a temporary directory.
        Drill = "drill",
    }
}

#[allow(clippy::derivable_impls, reason = "`open_enum!` derives no default")]
impl Default for Task {
    fn default() -> Self {
        Self::Backup
    }
}

/// The body of `POST backup-schedule/run`, which makes a task due at once.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RunRequest {
    /// The task.
    pub task: Task,
}

/// The response of `POST backup-schedule/secrets`: what opens the repository. Its `Debug` form omits the secrets.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSecrets {
    /// The schedule, which names the repository.
    pub schedule: Schedule,
    /// The backup key, as the text of a key file.
    pub key: String,
    /// The stored credentials as `NAME=value` lines; `null` if the members use their own.
    pub credentials: Option<String>,
    /// Changes with the key, the credentials and the location of any repository. It reveals none of them.
    pub digest: String,
}

impl fmt::Debug for BackupSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackupSecrets").field("schedule", &self.schedule).finish_non_exhaustive()
    }
}

/// The body of `POST backup-schedule/kit`, which records that a recovery kit was written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WrittenKit {
    /// The `digest` of the [`BackupSecrets`] in the kit; empty if the cluster has no schedule.
    pub digest: String,
    /// Digests of the kit's other contents, by name: at most 16, and 128 bytes for each name and value. Monitors can read them.
    #[serde(default)]
    pub inputs: BTreeMap<String, String>,
}

/// The record of a recovery kit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Kit {
    /// When it was recorded.
    pub written_ms: u64,
    /// Whether it has the schedule's present key, credentials and repositories.
    pub current: bool,
    /// See [`WrittenKit::inputs`].
    pub inputs: BTreeMap<String, String>,
}

/// The body of `POST backup-schedule/drill`, which records a drill that was run by hand.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DrillReport {
    /// The ID of the cluster whose backup was restored. Another cluster refuses the report.
    pub cluster: String,
    /// The ID of the backup.
    pub backup: String,
    /// How long the drill took.
    pub duration_ms: u64,
    /// Why it failed; `null` if it passed.
    #[serde(default)]
    pub error: Option<String>,
}
