//! The schedule by which a cluster backs itself up, and its commands (`docs/internals/formats/backup-schedule.md`).

use bytes::Bytes;
use minicbor::{Decode, Encode};

use crate::ReplicaId;

/// What commands and the ledger call the schedule. No access key ID contains a space.
pub const PRINCIPAL: &str = "backup schedule";
/// The shortest interval of a task, in seconds.
pub const INTERVAL_S_MIN: u64 = 60;
/// The longest one.
pub const INTERVAL_S_MAX: u64 = 366 * 86_400;
/// Bytes of a URL or a path.
pub const LOCATION_LEN_MAX: usize = 1024;
/// Bytes of the sealed backup key, and of the sealed credentials.
pub const SEALED_TEXT_LEN_MAX: usize = 16 * 1024;
/// Bytes of the error or the warning of a run.
pub const NOTE_LEN_MAX: usize = 1024;
/// Digests in the record of a recovery kit.
pub const KIT_INPUTS_MAX: usize = 16;
/// Bytes of each of those digests, and of its name.
pub const KIT_INPUT_LEN_MAX: usize = 128;

/// What a cluster backs up to, and how often.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Schedule {
    /// Where the backups go.
    #[n(0)]
    pub repositories: Repositories,
    /// Whether every member has the same directory at the path of a repository.
    #[n(1)]
    pub shared_directory: bool,
    /// Seconds from one backup to the next.
    #[n(2)]
    pub every_s: u64,
    /// The complete backups that are kept; `None` deletes none.
    #[n(3)]
    pub keep: Option<u32>,
    /// Seconds between two verifications of all kept backups; `None` for the default.
    #[n(4)]
    pub verify_every_s: Option<u64>,
    /// The scheduled drill.
    #[n(5)]
    pub drill: Option<Drill>,
}

/// The locations of a schedule's repositories.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Repositories {
    /// The URL or the absolute path of the root's.
    #[n(0)]
    pub root: String,
    /// The URL of a compatible service.
    #[n(1)]
    pub endpoint: Option<String>,
    /// The region of an S3 bucket.
    #[n(2)]
    pub region: Option<String>,
    /// The name and the URL of each group that does not go below the root's, by name.
    #[n(3)]
    pub groups: Vec<(String, String)>,
}

impl Repositories {
    /// The URL of the root's, and then the others.
    pub fn urls(&self) -> impl Iterator<Item = &str> {
        [self.root.as_str()].into_iter().chain(self.groups.iter().map(|(_, url)| url.as_str()))
    }

    /// Whether any of them is a directory.
    #[must_use]
    pub fn has_directory(&self) -> bool {
        self.urls().any(|url| url.starts_with('/'))
    }
}

/// When and where the newest backup is restored as a test.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Drill {
    /// Seconds from one drill to the next.
    #[n(0)]
    pub every_s: u64,
    /// The name of the member. A name outlives the replacement of a member, and a restore.
    #[n(1)]
    pub member: String,
    /// The directory for the temporary copy; `None` for the data directory.
    #[n(2)]
    pub scratch: Option<String>,
}

/// What a schedule runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(index_only)]
pub enum Task {
    /// A backup that verifies what it adds.
    #[n(0)]
    Backup,
    /// A backup that verifies all kept backups.
    #[n(1)]
    Verification,
    /// A restore into a temporary directory.
    #[n(2)]
    Drill,
}

impl Task {
    /// Every task.
    pub const ALL: [Self; 3] = [Self::Backup, Self::Verification, Self::Drill];

    /// The name in JSON, metrics and messages.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Backup => "backup",
            Self::Verification => "verification",
            Self::Drill => "drill",
        }
    }
}

/// How a run has ended.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct RunResult {
    /// The ID of the backup that it took or restored.
    #[n(0)]
    pub backup: Option<String>,
    /// Why it failed.
    #[n(1)]
    pub error: Option<String>,
    /// What it has left undone.
    #[n(2)]
    pub warning: Option<String>,
}

/// See [`GroupOp::Schedule`](crate::groups::GroupOp::Schedule).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum ScheduleChange {
    /// Replaces the schedule and its secrets.
    #[n(0)]
    Set {
        /// The schedule.
        #[n(0)]
        schedule: Box<Schedule>,
        /// The backup key, sealed under the cluster key. The stored bytes stand for an unchanged key.
        #[cbor(n(1), with = "crate::object::cbor_bytes")]
        sealed_key: Bytes,
        /// The same for the repository's credentials; empty if each member uses its own.
        #[cbor(n(2), with = "crate::object::cbor_bytes")]
        sealed_credentials: Bytes,
        /// The version of the secrets that the proposer has read. Without it, one of two generated keys could be lost.
        #[n(3)]
        access_version: u64,
    },
    /// Removes the schedule and the credentials. The key stays, because the backups still need it.
    #[n(1)]
    Remove,
    /// Makes a task due.
    #[n(2)]
    Request(#[n(0)] Task),
    /// Gives a run to a member. The run's number is `revision + 1`.
    #[n(3)]
    Begin {
        /// What runs.
        #[n(0)]
        task: Task,
        /// The member.
        #[n(1)]
        replica: ReplicaId,
        /// Its name.
        #[n(2)]
        member: String,
        /// The revision of the row by which the member has decided. Of two members that decide at once, one is refused.
        #[n(3)]
        revision: u64,
    },
    /// Ends a run, unless it has ended.
    #[n(4)]
    End {
        /// The run.
        #[n(0)]
        number: u64,
        /// Its result.
        #[n(1)]
        result: RunResult,
        /// Whether a backup has found damaged files, which a verification replaces.
        #[n(2)]
        found_damage: bool,
    },
    /// Ends a run whose member has stopped working on it.
    #[n(5)]
    Abandon(#[n(0)] u64),
    /// Records a drill that was run by hand.
    #[n(6)]
    ReportDrill {
        /// How long it took.
        #[n(0)]
        duration_ms: u64,
        /// Its result.
        #[n(1)]
        result: RunResult,
    },
    /// Records that a recovery kit was written.
    #[n(7)]
    RecordKit {
        /// The version of the secrets in it.
        #[n(0)]
        access_version: u64,
        /// The names and digests of its other contents.
        #[n(1)]
        inputs: Vec<(String, String)>,
    },
    /// Lets the backups resume under their present key after a rotation of the cluster's keys.
    #[n(8)]
    KeepKey,
}

impl From<ScheduleChange> for crate::Op {
    fn from(change: ScheduleChange) -> Self {
        crate::groups::GroupOp::Schedule(Box::new(change)).into()
    }
}
