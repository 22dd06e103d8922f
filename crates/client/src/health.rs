//! Background jobs, the plan, backups, and the requests that override a check of the cluster's health.

use api::backups::{BackupSecrets, Backups, DrillReport, NewSchedule, RunRequest, Task, WrittenKit};
use api::cluster::{Maintenance, Members};
use api::disks::{DiskChange, Disks};
use api::health::{BackupKey, ClusterHealth, CompletedBackup};
use api::jobs::Jobs;
use api::plan::Plan;
use http::Method;

use crate::typed::{native, with_body};
use crate::{Api, Error, Parsed};

/// Health.
impl Api<'_> {
    /// The background jobs of the node. Releases before 0.5.0 lack the route.
    pub async fn jobs(self) -> Result<Parsed<Jobs>, Error> {
        self.call(native(Method::GET, "jobs")).await
    }

    /// The expected latency, space and cost of a lost region for the present members. Releases before 0.5.0 lack the route.
    pub async fn plan(self) -> Result<Parsed<Plan>, Error> {
        self.call(native(Method::GET, "plan")).await
    }

    /// Records a backup that is complete for all groups. Releases before 0.4.0 lack the route.
    pub async fn record_backup(self, backup: &CompletedBackup) -> Result<Parsed<ClusterHealth>, Error> {
        self.send(Method::POST, "last-backup", backup).await
    }

    /// The access key of the last backup, and whether it has changed since. Releases before 0.5.0 refuse the request.
    pub async fn backup_key(self) -> Result<Parsed<BackupKey>, Error> {
        self.call(native(Method::GET, "last-backup")).await
    }

    /// Like [`Api::maintain`], but takes the permit even if objects are unreadable without the member.
    pub async fn force_maintenance(self, request: &Maintenance) -> Result<Parsed<Members>, Error> {
        self.call(with_body(native(Method::POST, "maintenance").query("force", "true"), request)?).await
    }

    /// Like [`Api::change_disk`], but begins a drain even if the other disks are too few for an erasure code.
    pub async fn force_disk_change(self, request: &DiskChange) -> Result<Parsed<Disks>, Error> {
        self.call(with_body(native(Method::POST, "disks").query("force", "true"), request)?).await
    }
}

/// The backups that the cluster takes of itself. Releases before 0.6.0 lack these routes.
impl Api<'_> {
    /// The schedule, its runs and its problems. The response has no secret.
    pub async fn backup_schedule(self) -> Result<Parsed<Backups>, Error> {
        self.call(native(Method::GET, "backup-schedule")).await
    }

    /// Sets the schedule. The node first tries a repository that is new, which can take 30 s.
    pub async fn set_backup_schedule(self, request: &NewSchedule) -> Result<Parsed<Backups>, Error> {
        self.send(Method::PUT, "backup-schedule", request).await
    }

    /// Removes the schedule and the repository's credentials. The backups and the backup key stay.
    pub async fn remove_backup_schedule(self) -> Result<Parsed<Backups>, Error> {
        self.call(native(Method::DELETE, "backup-schedule")).await
    }

    /// Resumes a schedule that a key rotation has suspended, although former members know its key.
    pub async fn keep_backup_key(self) -> Result<Parsed<Backups>, Error> {
        self.call(native(Method::POST, "backup-schedule/keep-key")).await
    }

    /// Makes a task due, and returns without waiting for it.
    pub async fn run_backup_task(self, task: Task) -> Result<Parsed<Backups>, Error> {
        self.send(Method::POST, "backup-schedule/run", &RunRequest { task }).await
    }

    /// The backup key and the repository's credentials, for an administrator.
    pub async fn backup_secrets(self) -> Result<Parsed<BackupSecrets>, Error> {
        self.call(native(Method::POST, "backup-schedule/secrets")).await
    }

    /// Records that a recovery kit was written.
    pub async fn record_kit(self, kit: &WrittenKit) -> Result<Parsed<Backups>, Error> {
        self.send(Method::POST, "backup-schedule/kit", kit).await
    }

    /// Records a drill that was run by hand.
    pub async fn record_drill(self, drill: &DrillReport) -> Result<Parsed<Backups>, Error> {
        self.send(Method::POST, "backup-schedule/drill", drill).await
    }
}
