//! The JSON form of the backup schedule and its runs. Nothing here reads a secret.

use api::backups::{self as wire, Backups, DrillSchedule, Kit, Run, TaskStatus};
use catalog::groups::schedule::next_ms;
use catalog::rows::{KitRecord, RunRecord, ScheduleRow};
use node::BackupHealth;
use types::backups::{Schedule, Task};

pub(super) fn backups(row: &ScheduleRow, health: BackupHealth, suspended: Option<&str>) -> Backups {
    let status = |task: Task| {
        let (state, mut status) = (row.task(task), TaskStatus::default());
        let reported = (task == Task::Drill).then_some(&row.reported_drill);
        let states = || [state].into_iter().chain(reported);
        // A drill that passes elsewhere does not hide the error of the scheduled one.
        let sources = if state.failures > 0 { 1 } else { 2 };
        status.last = newest(states().take(sources).filter_map(|state| state.last.as_ref()));
        status.last_success = newest(states().filter_map(|state| state.last_success.as_ref()));
        (status.failures, status.overdue) = (state.failures, health.overdue.contains(&task));
        // A restored copy has the record of the run that took its backup.
        if suspended.is_none() {
            (status.running, status.next_ms) = (state.running.as_ref().map(run), next_ms(row, task));
        }
        status
    };
    let mut shown = Backups::default();
    [shown.backup, shown.verification, shown.drill] = Task::ALL.map(status);
    shown.schedule = row.schedule.as_ref().map(schedule);
    shown.has_credentials = !row.sealed_credentials.is_empty();
    shown.suspended = suspended.map(str::to_owned);
    shown.history = row.history.iter().map(run).collect();
    shown.kit = row.kit.as_ref().map(|record| kit(record, row));
    shown.problems = health.problems;
    shown
}

pub(super) fn schedule(stored: &Schedule) -> wire::Schedule {
    let Schedule { repositories, shared_directory, every_s, keep, verify_every_s, drill } = stored.clone();
    wire::Schedule {
        to: repositories.root,
        store_endpoint: repositories.endpoint,
        store_region: repositories.region,
        shared_directory,
        group_repositories: repositories.groups.into_iter().collect(),
        every_s,
        keep,
        verify_every_s,
        drill: drill.map(|drill| DrillSchedule { every_s: drill.every_s, on: drill.member, scratch: drill.scratch }),
    }
}

fn newest<'a>(runs: impl Iterator<Item = &'a RunRecord>) -> Option<Run> {
    runs.max_by_key(|record| record.ended_ms).map(run)
}

fn run(record: &RunRecord) -> Run {
    let RunRecord { number, task, member, began_ms, ended_ms, result } = record.clone();
    let mut shown = Run::default();
    (shown.number, shown.task, shown.member) = (number, task.name().into(), member.map(|(_, name)| name));
    (shown.began_ms, shown.ended_ms) = (began_ms, ended_ms);
    (shown.backup, shown.error, shown.warning) = (result.backup, result.error, result.warning);
    shown
}

fn kit(record: &KitRecord, row: &ScheduleRow) -> Kit {
    let mut shown = Kit::default();
    // Without a schedule, no newer kit can be written.
    shown.current = row.schedule.is_none() || record.access_version == row.access_version;
    (shown.written_ms, shown.inputs) = (record.written_ms, record.inputs.iter().cloned().collect());
    shown
}
