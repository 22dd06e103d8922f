//! The loop of one job: it claims a run in the catalog, gives it to the worker, and records the result.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use catalog::query;
use catalog::rows::ScheduleRow;
use frontend::ForwardedRequests;
use node::clock::poll_pause;
use node::{DRILL_DIRECTORY, Node, OperateError};
use tokio::net::TcpListener;
use types::GroupId;
use types::backups::{NOTE_LEN_MAX, PRINCIPAL, Repositories, RunResult, Schedule, ScheduleChange, Task};
use types::state::ReadError;

use super::assignment::{Assignment, BackupWork, DrillWork, Target, Verdict, Work, Worker};
use super::decide::{Decision, View, decide};

const POLL_EVERY: Duration = Duration::from_secs(1);
/// A member loses its run after it has been unreachable for this many polls.
const ABSENT_POLLS_MAX: u32 = 10;
/// A drill may use as much memory as its member, and at least this.
const DRILL_MEMORY_LEN_MIN: u64 = 512 << 20;
const OWN_BUCKET: &str = "the repository is a bucket of this cluster, and would be lost with it; name another store";
const SAME_NAME: &str = "another group of this cluster has a bucket with the repository's name, so the backups might \
                         be lost with the cluster; use another store, or a bucket with another name";

pub(super) struct Job {
    node: Node,
    /// They exclude each other.
    tasks: &'static [Task],
    worker: Worker,
    requests: ForwardedRequests,
    /// The polls in a row in which the member of the run in progress was unreachable.
    absent_polls: u32,
}

impl Job {
    pub(super) fn new(node: Node, tasks: &'static [Task], worker: Worker, requests: ForwardedRequests) -> Self {
        Self { node, tasks, worker, requests, absent_polls: 0 }
    }

    /// A run that fails is no fault of the job: the catalog has its error, its back-off and its effect on health.
    pub(super) async fn run(mut self) {
        if self.tasks == [Task::Drill] {
            // A power cut may have left a copy. If it stays, the next drill reports why.
            let _ = tokio::fs::remove_dir_all(self.node.config().data.join(DRILL_DIRECTORY)).await;
        }
        loop {
            match Box::pin(self.step()).await {
                Ok(()) => self.node.job_succeeded(),
                Err(OperateError::Write(error)) => self.node.job_write_failed(error),
                Err(OperateError::Read(error)) => self.node.job_failed(&error),
                Err(refusal) => self.node.job_waits(&refusal),
            }
            poll_pause(POLL_EVERY).await;
        }
    }

    async fn step(&mut self) -> Result<(), OperateError> {
        let row = self.node.backup_schedule()?;
        if row.schedule.is_none() || self.is_suspended()? || !self.requests.is_ready() {
            return Ok(());
        }
        let (own, name) = (self.node.replica(), self.name()?);
        if !self.node.is_present(own) {
            return Ok(());
        }
        let view = View {
            own,
            name: name.as_deref(),
            is_on_duty: self.node.member_for_backups() == Some(own),
            is_occupant_lost: self.observe_occupant(&row),
            now_ms: self.node.now().unix_ms(),
        };
        match decide(&row, self.tasks, &view) {
            Decision::Wait => Ok(()),
            Decision::Abandon(number) => self.change(ScheduleChange::Abandon(number)).await,
            Decision::Begin(task) => {
                let member = name.unwrap_or_else(|| format!("member {own}"));
                self.change(ScheduleChange::Begin { task, replica: own, member, revision: row.revision }).await?;
                Box::pin(self.perform(&row, task)).await
            }
        }
    }

    /// Runs the task that this member has claimed by `row`, unless it loses the claim.
    async fn perform(&self, row: &ScheduleRow, task: Task) -> Result<(), OperateError> {
        let (number, name) = (row.revision + 1, task.name());
        tracing::info!("the scheduled {name} begins");
        let verdict = tokio::select! {
            verdict = Box::pin(self.work(row, task)) => verdict.unwrap_or_else(Verdict::failed),
            () = self.lost(number, task, kept(row, task)) => {
                tracing::warn!("the scheduled {name} is stopped, because the schedule has changed or is suspended, or another member has taken over");
                return Ok(());
            }
        };
        match &verdict.error {
            Some(error) => tracing::warn!(error = error.as_str(), "the scheduled {name} has failed"),
            None => tracing::info!(backup = verdict.backup.as_deref(), "the scheduled {name} has succeeded"),
        }
        let next = (task == Task::Drill).then(|| self.node.backup_schedule().ok()).flatten();
        let next = next.and_then(|now| after_drill(row, &now, &verdict));
        let ending = if verdict.is_interrupted || (verdict.error.is_some() && !self.requests.is_ready()) {
            ScheduleChange::Abandon(number)
        } else {
            let result = RunResult {
                backup: verdict.backup,
                error: verdict.error.map(clip),
                warning: verdict.warning.map(clip),
            };
            ScheduleChange::End { number, result, found_damage: verdict.found_damage }
        };
        // The result may have taken hours, so it outlasts a lost quorum.
        loop {
            match (self.change(ending.clone()).await, next) {
                (Err(OperateError::Write(error)), _) => self.node.job_write_failed(error),
                (Ok(()), Some(next)) => return self.change(ScheduleChange::Request(next)).await,
                (ended, _) => return ended,
            }
            poll_pause(POLL_EVERY).await;
        }
    }

    /// Returns when the run no longer belongs to this member, or would delete more than is now allowed.
    async fn lost(&self, number: u64, task: Task, kept_by_run: Option<(u32, u64)>) {
        let is_outdated = |row: &ScheduleRow| {
            kept_by_run
                .is_some_and(|(count, span_ms)| kept(row, task).is_none_or(|now| now.0 > count || now.1 > span_ms))
        };
        let has_ended =
            || self.node.backup_schedule().is_ok_and(|row| row.running(number).is_none() || is_outdated(&row));
        while !has_ended() && !self.is_suspended().unwrap_or(false) {
            self.node.job_succeeded();
            poll_pause(POLL_EVERY).await;
        }
    }

    fn is_suspended(&self) -> Result<bool, ReadError> {
        Ok(self.node.is_quarantined() || self.node.is_backup_key_exposed()?)
    }

    async fn work(&self, row: &ScheduleRow, task: Task) -> Result<Verdict, String> {
        let secrets = self.node.open_backup_secrets(row).map_err(|error| error.to_string())?;
        let (schedule, secrets) = row.schedule.as_ref().zip(secrets).ok_or("the schedule has no backup key")?;
        let target = Target::new(schedule.repositories.clone(), &secrets);
        let base = row.backup.last_success.as_ref().and_then(|run| run.result.backup.clone());
        // The cluster may have grown since the schedule was set.
        let has_others = self.node.membership().holders().len() > 1;
        if has_others && schedule.repositories.has_directory() && !schedule.shared_directory {
            return Err(
                "the repository is a directory of one member, and the cluster has several; use a bucket, or mount \
                        one directory everywhere and say so with --shared-directory or `shared_directory = true`"
                    .to_owned(),
            );
        }
        if task == Task::Drill {
            let work = Work::Drill(self.drill(schedule, base)?);
            return Ok((self.worker.0)(Assignment { target, work }).await);
        }
        if self.may_be_in_another_group(&schedule.repositories).map_err(|error| error.to_string())? {
            return Err(SAME_NAME.to_owned());
        }
        // Each retry would store the files of the earlier attempts again.
        if let Some(id) = row.backup.last.as_ref().and_then(|run| run.result.backup.clone())
            && Box::pin(self.stores_manifest(&schedule.repositories.root, &id)).await
        {
            return Ok(Verdict { backup: Some(id), ..Verdict::failed(OWN_BUCKET) });
        }
        let unusable =
            |error: std::io::Error| format!("the member cannot serve the backup on a loopback port: {error}");
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(unusable)?;
        let (access_key, secret, token) = self.requests.backup_credentials();
        let verifies_all = task == Task::Verification;
        let (keep, span_ms) = kept(row, task).unzip();
        let span_ms = span_ms.filter(|span_ms| *span_ms > 0);
        let work = Work::Backup(BackupWork {
            address: listener.local_addr().map_err(unusable)?,
            credentials: (access_key, secret.expose().to_owned(), token),
            keep,
            keep_since_ms: span_ms.map(|span_ms| self.node.now().unix_ms().saturating_sub(span_ms)),
            is_keep_inherited: self.node.is_schedule_inherited(row).map_err(|error| error.to_string())?,
            rivals_since_ms: self.rivals_since_ms(row, schedule).map_err(|error| error.to_string())?,
            verifies_all,
            base,
        });
        let mut verdict = tokio::select! {
            verdict = (self.worker.0)(Assignment { target, work }) => verdict,
            error = self.requests.serve_local(listener) => return Err(unusable(error)),
        };
        if let Some(id) = &verdict.backup
            && Box::pin(self.stores_manifest(&schedule.repositories.root, id)).await
        {
            verdict.error = Some(OWN_BUCKET.to_owned());
        }
        if keep != schedule.keep {
            verdict.warning.get_or_insert_with(|| "nothing is deleted after a failed verification or drill".to_owned());
        }
        Ok(verdict)
    }

    /// Whether this group is known to hold the manifest of one of its own backups. The store's address cannot tell that,
    /// because any name or proxy may lead here.
    async fn stores_manifest(&self, url: &str, id: &str) -> bool {
        let Some(path) = url.strip_prefix("s3://") else { return false };
        let path = format!("{}/backups/{id}", path.trim_end_matches('/'));
        let Some((bucket, key)) = path.split_once('/') else { return false };
        self.node.catch_up(bucket, key).await.is_ok()
            && query::object(&self.node.read(), bucket, key, None).is_ok_and(|manifest| manifest.is_some())
    }

    /// Whether the repository could be a bucket in which [`Job::stores_manifest`] cannot look.
    fn may_be_in_another_group(&self, repositories: &Repositories) -> Result<bool, ReadError> {
        let path = repositories.root.strip_prefix("s3://").filter(|_| repositories.endpoint.is_some());
        let Some(bucket) = path.and_then(|path| path.split('/').next()) else { return Ok(false) };
        let row = query::bucket(&self.node.read(), bucket)?;
        Ok(row.is_some_and(|row| row.route().is_some_and(|route| route.groups() != [GroupId::ROOT])))
    }

    /// The first backup after a restore or a rescue expects to find later ones of its source. A rival counts as stopped once it
    /// has missed two intervals.
    fn rivals_since_ms(&self, row: &ScheduleRow, schedule: &Schedule) -> Result<Option<u64>, ReadError> {
        let resumed_ms = self.node.takeover()?.map_or(0, |takeover| takeover.at.unix_ms());
        let own_ms = row.backup.last_success.as_ref().map(|run| run.began_ms).filter(|began_ms| *began_ms > resumed_ms);
        let recent_ms = self.node.now().unix_ms().saturating_sub(schedule.every_s.saturating_mul(2000));
        Ok(own_ms.map(|own_ms| own_ms.max(recent_ms)))
    }

    fn drill(&self, schedule: &Schedule, backup: Option<String>) -> Result<DrillWork, &'static str> {
        if self.node.membership().is_arbiter(self.node.replica()) {
            return Err("its member is an arbiter, which has no space for a drill; name a full member");
        }
        let config = self.node.config();
        let directory = match schedule.drill.as_ref().and_then(|drill| drill.scratch.as_deref()) {
            Some(scratch) => Path::new(scratch).join(format!("entangle-scheduled-drill-{}", self.node.cluster())),
            None => config.data.join(DRILL_DIRECTORY),
        };
        // The drill must stop before the member refuses writes.
        let free_len_min = config.reserve_len.saturating_mul(2);
        Ok(DrillWork { backup, directory, free_len_min, memory_len_max: config.memory_len.max(DRILL_MEMORY_LEN_MIN) })
    }

    /// Returns whether the member of the run in progress is lost.
    fn observe_occupant(&mut self, row: &ScheduleRow) -> bool {
        let run = self.tasks.iter().find_map(|task| row.occupant(*task));
        let absent = run.and_then(|run| Some(run.member.as_ref()?.0)).filter(|member| !self.node.is_present(*member));
        self.absent_polls = if absent.is_some() { self.absent_polls.saturating_add(1) } else { 0 };
        absent.is_some_and(|member| self.absent_polls > ABSENT_POLLS_MAX || !self.node.membership().has(member))
    }

    /// `None` for a single node.
    fn name(&self) -> Result<Option<String>, ReadError> {
        let own = self.node.replica();
        let label = self.node.nodes()?.into_iter().find(|row| row.node.member.replica == own).map(|row| row.node.label);
        Ok(label.or_else(|| (self.node.membership().members != [own]).then(|| format!("member {own}"))))
    }

    async fn change(&self, change: ScheduleChange) -> Result<(), OperateError> {
        self.node.change_backup_schedule(PRINCIPAL, Vec::new(), change).await
    }
}

/// The number of backups that stay, and the age in milliseconds up to which all stay. Without the age, the retries of one bad
/// hour would displace the backups of a week. `None` if the task deletes nothing.
fn kept(row: &ScheduleRow, task: Task) -> Option<(u32, u64)> {
    // As with `backup --verify`, nothing is deleted while a backup may be damaged.
    let may_be_damaged = row.drill.failures > 0 || (task == Task::Backup && row.verification.failures > 0);
    let schedule = row.schedule.as_ref().filter(|_| task != Task::Drill && !may_be_damaged)?;
    let count = schedule.keep?;
    let half_intervals = if count > 1 { u64::from(count) * 2 - 1 } else { 0 };
    Some((count, half_intervals.saturating_mul(schedule.every_s).saturating_mul(500)))
}

/// The task that a drill asks for, by the rows at its beginning and at its end.
fn after_drill(before: &ScheduleRow, now: &ScheduleRow, verdict: &Verdict) -> Option<Task> {
    if verdict.error.is_some() {
        // A verification replaces the damaged files. One that has failed keeps its back-off.
        return (verdict.found_damage && now.verification.failures == 0).then_some(Task::Verification);
    }
    // The drill's lock has kept a backup from deleting old ones. With equal intervals, that would happen to every backup.
    let has_overlapped = now.backup.last_success != before.backup.last_success;
    (has_overlapped && now.schedule.as_ref().is_some_and(|schedule| schedule.keep.is_some())).then_some(Task::Backup)
}

fn clip(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(NOTE_LEN_MAX));
    text
}

#[cfg(test)]
mod tests {
    use catalog::rows::RunRecord;

    use super::*;

    #[test]
    fn a_drill_that_has_kept_a_backup_from_deleting_asks_for_another() {
        let schedule = Some(Schedule { every_s: 60, keep: Some(3), ..Schedule::default() });
        let before = ScheduleRow { schedule, ..ScheduleRow::default() };
        let (mut now, passed) = (before.clone(), Verdict::default());
        assert_eq!(after_drill(&before, &now, &passed), None);
        let result = RunResult::default();
        now.backup.last_success =
            Some(RunRecord { number: 1, task: Task::Backup, member: None, began_ms: 0, ended_ms: Some(1), result });
        assert_eq!(after_drill(&before, &now, &passed), Some(Task::Backup));
        assert_eq!(after_drill(&before, &now, &Verdict::failed("no space")), None);
        let damaged = Verdict { found_damage: true, ..Verdict::failed("damage") };
        assert_eq!(after_drill(&before, &now, &damaged), Some(Task::Verification));
        now.schedule = Some(Schedule::default());
        assert_eq!(after_drill(&before, &now, &passed), None);
    }

    #[test]
    fn a_task_deletes_nothing_while_a_backup_may_be_damaged() {
        let schedule = Some(Schedule { every_s: 60, keep: Some(3), ..Schedule::default() });
        let mut row = ScheduleRow { schedule, ..ScheduleRow::default() };
        let deleting =
            |row: &ScheduleRow| [Task::Backup, Task::Verification, Task::Drill].map(|task| kept(row, task).is_some());
        assert_eq!(kept(&row, Task::Backup), Some((3, 150_000)));
        assert_eq!(deleting(&row), [true, true, false]);
        row.verification.failures = 1;
        assert_eq!(deleting(&row), [false, true, false]);
        (row.verification.failures, row.drill.failures) = (0, 1);
        assert_eq!(deleting(&row), [false; 3]);
    }
}
