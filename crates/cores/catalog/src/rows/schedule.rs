//! The row of the backup schedule (`docs/internals/formats/backup-schedule.md`). Times are Unix milliseconds.

use bytes::Bytes;
use minicbor::{Decode, Encode};
use types::ReplicaId;
use types::backups::{RunResult, Schedule, Task};

use super::codec::{Row, is_default};

/// The root's backup schedule, its secrets and its runs (`Xc`).
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct ScheduleRow {
    /// Grows by one with each change of the row.
    #[n(0)]
    pub revision: u64,
    /// `None` before the first schedule, and after a removal.
    #[n(1)]
    pub schedule: Option<Schedule>,
    /// The backup key, sealed under the cluster key; empty before the first schedule.
    #[cbor(n(2), with = "types::object::cbor_bytes")]
    pub sealed_key: Bytes,
    /// The same for the repository's credentials; empty if none are stored.
    #[cbor(n(3), with = "types::object::cbor_bytes")]
    pub sealed_credentials: Bytes,
    /// The timestamp of the last change to the key, the credentials or the repositories.
    #[n(4)]
    pub access_version: u64,
    /// When the schedule last changed.
    #[n(5)]
    pub changed_ms: u64,
    /// When the repositories or the key last changed.
    #[n(6)]
    pub since_ms: u64,
    /// The state of [`Task::Backup`].
    #[n(7)]
    pub backup: TaskState,
    /// That of [`Task::Verification`].
    #[n(8)]
    pub verification: TaskState,
    /// That of [`Task::Drill`].
    #[n(9)]
    pub drill: TaskState,
    /// The drills that were run by hand. They neither postpone a scheduled one nor affect health.
    #[n(10)]
    pub reported_drill: TaskState,
    /// The newest runs that have ended, newest first.
    #[n(11)]
    pub history: Vec<RunRecord>,
    /// The recovery kit that was written last.
    #[n(12)]
    pub kit: Option<KitRecord>,
    /// The timestamp of the last command that replaced the backup key, or kept it after a rotation.
    #[cbor(n(13), skip_if = "is_default")]
    pub key_version: u64,
}

impl ScheduleRow {
    /// The state of a task.
    #[must_use]
    pub fn task(&self, task: Task) -> &TaskState {
        match task {
            Task::Backup => &self.backup,
            Task::Verification => &self.verification,
            Task::Drill => &self.drill,
        }
    }

    /// The run with this number, while it is in progress.
    #[must_use]
    pub fn running(&self, number: u64) -> Option<&RunRecord> {
        Task::ALL.into_iter().filter_map(|task| self.task(task).running.as_ref()).find(|run| run.number == number)
    }

    /// The run that keeps `task` from beginning. Backups and verifications exclude each other.
    #[must_use]
    pub fn occupant(&self, task: Task) -> Option<&RunRecord> {
        match task {
            Task::Backup | Task::Verification => self.backup.running.as_ref().or(self.verification.running.as_ref()),
            Task::Drill => self.drill.running.as_ref(),
        }
    }

    pub(crate) fn task_mut(&mut self, task: Task) -> &mut TaskState {
        match task {
            Task::Backup => &mut self.backup,
            Task::Verification => &mut self.verification,
            Task::Drill => &mut self.drill,
        }
    }
}

/// What the root knows of one task.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct TaskState {
    /// The run in progress.
    #[n(0)]
    pub running: Option<RunRecord>,
    /// The last run that has succeeded or failed.
    #[n(1)]
    pub last: Option<RunRecord>,
    /// The last run that has succeeded.
    #[n(2)]
    pub last_success: Option<RunRecord>,
    /// The failures since then.
    #[n(3)]
    pub failures: u32,
    /// The runs in a row that were abandoned.
    #[n(4)]
    pub interruptions: u32,
    /// Whether the task is due regardless of its interval and its back-off.
    #[n(5)]
    pub is_requested: bool,
}

/// One run of a task.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct RunRecord {
    /// The revision of the row at which it began.
    #[n(0)]
    pub number: u64,
    /// What ran.
    #[n(1)]
    pub task: Task,
    /// The member and its name; `None` for a drill that was run by hand.
    #[n(2)]
    pub member: Option<(ReplicaId, String)>,
    /// When it began.
    #[n(3)]
    pub began_ms: u64,
    /// When it ended.
    #[n(4)]
    pub ended_ms: Option<u64>,
    /// Empty until then.
    #[n(5)]
    pub result: RunResult,
}

/// The record of a recovery kit.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct KitRecord {
    /// When it was recorded.
    #[n(0)]
    pub written_ms: u64,
    /// The [`ScheduleRow::access_version`] of the secrets in it.
    #[n(1)]
    pub access_version: u64,
    /// The names and digests of its other contents.
    #[n(2)]
    pub inputs: Vec<(String, String)>,
}

row!(ScheduleRow, "backup schedule");
