//! Background jobs, the plan, the record of the last backup, and the requests that override a check of the cluster's health.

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
