//! The routes below `backup-schedule`. They store the schedule and report on it; the crate `server` runs its tasks.

mod describe;
mod request;

use access::{RequestContext, reads};
use api::backups::{self as wire, DrillReport, NewSchedule, RunRequest, WrittenKit};
use catalog::rows::ScheduleRow;
use http::{HeaderValue, Method, StatusCode, header};
use node::OperateError;
use s3s::{Body, S3Error, S3Response, S3Result, s3_error};
use s3wire::error;
use types::GroupId;
use types::backups::{NOTE_LEN_MAX, RunResult, Schedule, ScheduleChange, Task};

use super::operate::refused;
use super::{NativeRoutes, document, json};
use crate::limits::SMALL_DOCUMENT_LEN_MAX;

const QUARANTINED: &str = "this cluster is a restored copy in quarantine, and leaves the repository of its source alone; \
                           if it replaces that source, run `entangle cluster release`";
const KEY_EXPOSED: &str = "the cluster's keys were rotated, and former members know the backup key, so they could read the \
                           new keys in the next backup; set another repository with a new --key-file, or, if the backup \
                           key has not leaked, run `entangle backup schedule keep-key`; see \
                           docs/backup.md#after-a-key-rotation";

impl NativeRoutes {
    /// `part` is the path after `backup-schedule/`.
    pub(super) async fn backup_schedule(
        &self,
        context: &RequestContext,
        method: Method,
        part: &str,
    ) -> S3Result<S3Response<Body>> {
        let change = match (method, part) {
            (Method::GET, "") => None,
            (Method::PUT, "") => Box::pin(self.new_schedule(context)).await?,
            (Method::DELETE, "") => self.current_schedule().await?.schedule.map(|_| ScheduleChange::Remove),
            (Method::POST, "run") => Some(self.requested_run(context).await?),
            (Method::POST, "keep-key") => self.kept_key().await?,
            (Method::POST, "kit") => Some(written_kit(context)?),
            (Method::POST, "drill") => Some(self.reported_drill(context)?),
            (Method::POST, "secrets") => return self.backup_secrets(context).await,
            _ => return Err(s3_error!(MethodNotAllowed)),
        };
        if let Some(change) = change {
            let judged = self.administrator_versions(context)?;
            let changed = self.node.change_backup_schedule(context.caller.name(), judged, change).await;
            changed.map_err(|reason| refused(&reason))?;
        }
        let row = self.node.backup_schedule().map_err(|error| error::read(&error))?;
        let health = self.node.backup_health(&row).map_err(|error| error::read(&error))?;
        let suspended = self.backup_suspension()?.filter(|_| row.schedule.is_some());
        json(StatusCode::OK, &describe::backups(&row, health, suspended))
    }

    /// Whether a scheduled backup may be running. Only the root knows.
    pub(super) fn expects_backup(&self) -> S3Result<bool> {
        let row = self.node.backup_schedule().map_err(|error| error::read(&error))?;
        Ok(self.node.group_id() != GroupId::ROOT || row.occupant(Task::Backup).is_some())
    }

    /// Returns `None` if nothing changes.
    async fn new_schedule(&self, context: &RequestContext) -> S3Result<Option<ScheduleChange>> {
        let new: NewSchedule = document(context, ("backup schedule", SMALL_DOCUMENT_LEN_MAX))?;
        let (node, row) = (&self.node, self.current_schedule().await?);
        let stored = node.open_backup_secrets(&row).map_err(|error| error::read(&error))?;
        let schedule = request::schedule(new.schedule).map_err(|reason| invalid(&reason))?;
        let old = row.schedule.as_ref().map(|old| &old.repositories);
        let secrets = request::secrets((new.key, new.credentials), stored, old, &schedule.repositories);
        let secrets = secrets.map_err(invalid)?;
        let (sealed_key, sealed_credentials) = node.seal_backup_secrets(&row, &secrets);
        let has_same_access = old == Some(&schedule.repositories)
            && sealed_key == row.sealed_key
            && sealed_credentials == row.sealed_credentials;
        // Setting an inherited schedule again confirms its `keep`.
        let confirms = node.is_schedule_inherited(&row).map_err(|error| error::read(&error))? && !node.is_quarantined();
        if has_same_access && row.schedule.as_ref() == Some(&schedule) && !confirms {
            return Ok(None);
        }
        self.expect_released()?;
        self.check_against_cluster(&schedule)?;
        if !has_same_access && !new.skip_check {
            node.check_repositories(schedule.repositories.clone(), secrets).await.map_err(|reason| {
                error::custom("RepositoryUnusable", StatusCode::CONFLICT, format!("The schedule is not set: {reason}."))
            })?;
        }
        let (schedule, access_version) = (Box::new(schedule), row.access_version);
        Ok(Some(ScheduleChange::Set { schedule, sealed_key, sealed_credentials, access_version }))
    }

    fn check_against_cluster(&self, schedule: &Schedule) -> S3Result<()> {
        let (membership, map) = (self.node.membership(), self.node.map());
        if schedule.repositories.has_directory() && !schedule.shared_directory && membership.holders().len() > 1 {
            return Err(invalid(
                "any member may take a backup, so a directory must be the same on all of them; use a bucket, or mount one \
                 directory everywhere and say so with --shared-directory or `shared_directory = true`",
            ));
        }
        // After a typo, the group's backup would leave its region.
        let is_group = |name: &str| map.groups.iter().any(|group| group.name == name && group.id != GroupId::ROOT);
        if let Some((name, _)) = schedule.repositories.groups.iter().find(|(name, _)| !is_group(name)) {
            return Err(invalid(&format!("no group other than the root is named {name:?}; see `entangle group list`")));
        }
        let Some(drill) = &schedule.drill else { return Ok(()) };
        let named = self.node.nodes_named(&drill.member).map_err(|error| error::read(&error))?;
        if named.into_iter().any(|member| membership.is_arbiter(member)) {
            return Err(invalid("an arbiter has no space for a drill; name a full member"));
        }
        Ok(())
    }

    async fn requested_run(&self, context: &RequestContext) -> S3Result<ScheduleChange> {
        let RunRequest { task } = document(context, ("request for a run", SMALL_DOCUMENT_LEN_MAX))?;
        let task = Task::ALL.into_iter().find(|known| known.name() == task.as_str());
        let task = task.ok_or_else(|| s3_error!(InvalidArgument, "The task is backup, verification or drill."))?;
        let schedule = self.current_schedule().await?.schedule.ok_or_else(no_schedule)?;
        if let Some(reason) = self.backup_suspension()? {
            return Err(refused(&OperateError::Refused(reason.to_owned())));
        }
        if task == Task::Drill && schedule.drill.is_none() {
            let reason = "the schedule has no drill; add one, or run `entangle drill` by hand".to_owned();
            return Err(refused(&OperateError::Refused(reason)));
        }
        Ok(ScheduleChange::Request(task))
    }

    /// Returns `None` unless a rotation has suspended the schedule.
    async fn kept_key(&self) -> S3Result<Option<ScheduleChange>> {
        reads::catch_up_shared(&self.node).await?;
        let is_exposed = self.node.is_backup_key_exposed().map_err(|error| error::read(&error))?;
        Ok(is_exposed.then_some(ScheduleChange::KeepKey))
    }

    fn reported_drill(&self, context: &RequestContext) -> S3Result<ScheduleChange> {
        let DrillReport { cluster, backup, duration_ms, mut error } =
            document(context, ("report of a drill", SMALL_DOCUMENT_LEN_MAX))?;
        if cluster != self.node.cluster().to_string() {
            return Err(refused(&OperateError::Refused("the drill has restored another cluster's backup".to_owned())));
        }
        if let Some(text) = &mut error {
            text.truncate(text.floor_char_boundary(NOTE_LEN_MAX));
        }
        Ok(ScheduleChange::ReportDrill {
            duration_ms,
            result: RunResult { backup: Some(backup), error, warning: None },
        })
    }

    async fn backup_secrets(&self, context: &RequestContext) -> S3Result<S3Response<Body>> {
        let row = self.current_schedule().await?;
        let secrets = self.node.open_backup_secrets(&row).map_err(|error| error::read(&error))?;
        let (schedule, secrets) = row.schedule.as_ref().zip(secrets).ok_or_else(no_schedule)?;
        tracing::info!(caller = context.caller.name(), "the backup key and the repository's credentials were read");
        let secrets = wire::BackupSecrets {
            schedule: describe::schedule(schedule),
            key: secrets.key.expose().to_owned(),
            credentials: secrets.credentials.map(|text| text.expose().to_owned()),
            digest: format!("{:016x}", row.access_version),
        };
        let mut response = json(StatusCode::OK, &secrets)?;
        response.headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        Ok(response)
    }

    async fn current_schedule(&self) -> S3Result<ScheduleRow> {
        reads::catch_up_shared(&self.node).await?;
        self.node.backup_schedule().map_err(|error| error::read(&error))
    }

    /// Why no task of a schedule runs.
    fn backup_suspension(&self) -> S3Result<Option<&'static str>> {
        if self.node.is_quarantined() {
            return Ok(Some(QUARANTINED));
        }
        Ok(self.node.is_backup_key_exposed().map_err(|error| error::read(&error))?.then_some(KEY_EXPOSED))
    }

    fn expect_released(&self) -> S3Result<()> {
        if self.node.is_quarantined() { Err(refused(&OperateError::Refused(QUARANTINED.to_owned()))) } else { Ok(()) }
    }
}

fn written_kit(context: &RequestContext) -> S3Result<ScheduleChange> {
    let WrittenKit { digest, inputs } = document(context, ("record of a kit", SMALL_DOCUMENT_LEN_MAX))?;
    let version = if digest.is_empty() { Ok(0) } else { u64::from_str_radix(&digest, 16) };
    let access_version = version.map_err(|_| s3_error!(InvalidArgument, "The digest is not one of this cluster."))?;
    Ok(ScheduleChange::RecordKit { access_version, inputs: inputs.into_iter().collect() })
}

fn invalid(reason: &str) -> S3Error {
    error::custom("InvalidBackupSchedule", StatusCode::BAD_REQUEST, error::sentence(reason))
}

fn no_schedule() -> S3Error {
    let message = "The cluster has no backup schedule; set one with `entangle backup schedule set`.";
    error::custom("NoBackupSchedule", StatusCode::NOT_FOUND, message)
}
