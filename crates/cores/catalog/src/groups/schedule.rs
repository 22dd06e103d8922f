//! Reads and checks the root's backup schedule, and decides when each of its tasks is due, and when it is overdue.

use types::Refusal;
use types::backups::{INTERVAL_S_MAX, INTERVAL_S_MIN, LOCATION_LEN_MAX, Schedule, Task};
use types::groups::{GROUPS_MAX, is_name};
use types::limits::TEXT_LEN_MAX;
use types::state::{ReadError, StateRead};

use crate::check::ensure;
use crate::query;
use crate::rows::key::groups as place;
use crate::rows::{RunRecord, ScheduleRow};

const MINUTE_MS: u64 = 60_000;
const VERIFY_EVERY_S_DEFAULT: u64 = 30 * 86_400;
/// A task is overdue a quarter of its interval after it should have ended, but no sooner than this.
const GRACE_MS_MIN: u64 = 15 * MINUTE_MS;
/// The first and the longest pause after a failed backup.
const BACKUP_RETRY_MS: (u64, u64) = (MINUTE_MS / 2, 60 * MINUTE_MS);
/// The same for the other tasks, which read whole backups. A long run is followed by a longer pause.
const READING_RETRY_MS: (u64, u64) = (5 * MINUTE_MS, 24 * 60 * MINUTE_MS);

/// Why a task makes the cluster degraded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Trouble {
    /// Its last run has failed.
    Failed,
    /// A run should have succeeded by now.
    Overdue,
}

/// The root's row. It is empty if no schedule was ever set.
pub fn read(state: &dyn StateRead) -> Result<ScheduleRow, ReadError> {
    Ok(query::row(state, place::SCHEDULE)?.unwrap_or_default())
}

/// Whether the schedule's key is older than the last rotation of the cluster's keys. Former members know such a key, and
/// every backup holds the cluster's keys, so a backup under it would undo the rotation.
pub fn is_key_exposed(state: &dyn StateRead) -> Result<bool, ReadError> {
    let Some(rotated) = query::rotation_order(state)? else { return Ok(false) };
    let row = read(state)?;
    Ok(row.schedule.is_some() && rotated.timestamp.0 > row.key_version)
}

/// Checks the limits of a schedule.
pub fn check(schedule: &Schedule) -> Result<(), Refusal> {
    let (repositories, drill) = (&schedule.repositories, schedule.drill.as_ref());
    let mut intervals =
        [Some(schedule.every_s), schedule.verify_every_s, drill.map(|drill| drill.every_s)].into_iter().flatten();
    let is_interval = |seconds: u64| (INTERVAL_S_MIN..=INTERVAL_S_MAX).contains(&seconds);
    ensure(intervals.all(is_interval), "an interval must be from 1 minute to 366 days")?;
    ensure(schedule.keep != Some(0), "at least one backup must be kept")?;
    let scratch = drill.and_then(|drill| drill.scratch.as_deref());
    let others = [repositories.endpoint.as_deref(), repositories.region.as_deref(), scratch];
    let mut texts = repositories.urls().chain(others.into_iter().flatten());
    let is_text = |text: &str| (1..=LOCATION_LEN_MAX).contains(&text.len()) && !text.contains(char::is_control);
    ensure(texts.all(is_text), "a URL, a region or a path has 1 to 1,024 bytes, and no control character")?;
    ensure(scratch.is_none_or(|path| path.starts_with('/')), "the scratch directory must be an absolute path")?;
    let is_member = drill.is_none_or(|drill| (1..=TEXT_LEN_MAX).contains(&drill.member.len()));
    ensure(is_member, "a drill needs the name of a member")?;
    let groups = &repositories.groups;
    let are_groups = groups.len() < GROUPS_MAX && groups.iter().all(|(name, _)| is_name(name));
    ensure(are_groups && groups.is_sorted_by(|a, b| a.0 < b.0), "the names of the groups are malformed or repeated")
}

/// When a task should begin next; `None` if it is not scheduled, or has no backup to work on.
#[must_use]
pub fn next_ms(row: &ScheduleRow, task: Task) -> Option<u64> {
    let (state, interval_ms) = (row.task(task), interval_ms(row, task)?);
    if task == Task::Drill && row.backup.last_success.is_none() {
        return None;
    }
    let ended_ms = state.last.as_ref().and_then(|run| run.ended_ms);
    Some(if state.is_requested {
        ended_ms.unwrap_or(0).max(row.changed_ms)
    } else if let Some(ended_ms) = ended_ms.filter(|_| state.failures > 0) {
        let (first, longest) = if task == Task::Backup { BACKUP_RETRY_MS } else { READING_RETRY_MS };
        // A backup reuses what a failed one has written. The other tasks would read terabytes again every day.
        let wasted_ms = state.last.as_ref().filter(|_| task != Task::Backup).map_or(0, duration_ms);
        let factor = 1_u64 << (state.failures - 1).min(16);
        let pause_ms = (first * factor).min(longest).max(wasted_ms.saturating_mul(factor));
        ended_ms.saturating_add(pause_ms.min(interval_ms))
    } else {
        regular_ms(row, task, interval_ms)
    })
}

/// The first of `tasks` that should begin now.
#[must_use]
pub fn due(row: &ScheduleRow, tasks: &[Task], now_ms: u64) -> Option<Task> {
    let is_due = |task: &Task| next_ms(row, *task).is_some_and(|next| row.task(*task).is_requested || next <= now_ms);
    tasks.iter().copied().filter(|task| row.occupant(*task).is_none()).find(is_due)
}

/// Whether a task should have succeeded by now. `resumed_ms` is the time of the last restore or rescue, or 0.
#[must_use]
pub fn is_overdue(row: &ScheduleRow, task: Task, resumed_ms: u64, now_ms: u64) -> bool {
    let Some(interval_ms) = interval_ms(row, task) else { return false };
    let duration_ms = |task: Task| row.task(task).last_success.as_ref().map_or(0, duration_ms);
    // A backup waits for a verification, which also counts as a backup.
    let expected_ms = duration_ms(task).max(row.occupant(task).map_or(0, |run| duration_ms(run.task)));
    let due_ms = regular_ms(row, task, interval_ms).max(row.changed_ms).max(resumed_ms);
    now_ms.saturating_sub(due_ms) > expected_ms.saturating_add((interval_ms / 4).max(GRACE_MS_MIN))
}

/// The tasks that have failed or are overdue.
#[must_use]
pub fn troubles(row: &ScheduleRow, resumed_ms: u64, now_ms: u64) -> Vec<(Task, Trouble)> {
    let trouble = |task: Task| {
        if interval_ms(row, task).is_some() && row.task(task).failures > 0 {
            Some((task, Trouble::Failed))
        } else {
            is_overdue(row, task, resumed_ms, now_ms).then_some((task, Trouble::Overdue))
        }
    };
    Task::ALL.into_iter().filter_map(trouble).collect()
}

fn interval_ms(row: &ScheduleRow, task: Task) -> Option<u64> {
    let schedule = row.schedule.as_ref()?;
    let seconds = match task {
        Task::Backup => schedule.every_s,
        Task::Verification => schedule.verify_every_s.unwrap_or(VERIFY_EVERY_S_DEFAULT),
        Task::Drill => schedule.drill.as_ref()?.every_s,
    };
    Some(seconds.saturating_mul(1000))
}

/// When a task is due if nothing fails. The first backup verifies all of its files, so the first verification can wait.
fn regular_ms(row: &ScheduleRow, task: Task, interval_ms: u64) -> u64 {
    match &row.task(task).last_success {
        Some(run) => run.began_ms.saturating_add(interval_ms),
        None if task == Task::Verification => row.since_ms.saturating_add(interval_ms),
        None => row.since_ms,
    }
}

fn duration_ms(run: &RunRecord) -> u64 {
    run.ended_ms.unwrap_or(0).saturating_sub(run.began_ms)
}

#[cfg(test)]
mod tests {
    use types::backups::{Drill, RunResult};

    use super::*;

    const HOUR_MS: u64 = 60 * MINUTE_MS;
    const DAY_MS: u64 = 24 * HOUR_MS;
    const SET_MS: u64 = 1000 * DAY_MS;

    fn daily() -> ScheduleRow {
        let drill = Drill { every_s: 7 * 86_400, member: "node-3".to_owned(), scratch: None };
        let schedule = Schedule { every_s: 86_400, drill: Some(drill), ..Schedule::default() };
        ScheduleRow { schedule: Some(schedule), changed_ms: SET_MS, since_ms: SET_MS, ..ScheduleRow::default() }
    }

    fn run(task: Task, began_ms: u64, ended_ms: u64) -> RunRecord {
        RunRecord { number: 1, task, member: None, began_ms, ended_ms: Some(ended_ms), result: RunResult::default() }
    }

    #[test]
    fn the_first_backup_is_due_at_once_and_the_first_drill_after_it() {
        let mut row = daily();
        assert_eq!(due(&row, &[Task::Drill, Task::Verification, Task::Backup], SET_MS), Some(Task::Backup));
        row.backup.last_success = Some(run(Task::Backup, SET_MS, SET_MS + HOUR_MS));
        let next = Task::ALL.map(|task| next_ms(&row, task));
        assert_eq!(next, [Some(SET_MS + DAY_MS), Some(SET_MS + 30 * DAY_MS), Some(SET_MS)]);
        row.verification.running = Some(run(Task::Verification, SET_MS, 0));
        assert_eq!(due(&row, &[Task::Backup], SET_MS + 2 * DAY_MS), None);
        assert_eq!(due(&ScheduleRow::default(), &Task::ALL, u64::MAX), None);
    }

    #[test]
    fn failures_are_retried_ever_later_unless_a_run_is_requested() {
        let mut row = daily();
        row.backup.last = Some(run(Task::Backup, SET_MS, SET_MS));
        for (failures, pause_ms) in [(1, 30_000), (2, 60_000), (7, 32 * MINUTE_MS), (8, HOUR_MS), (u32::MAX, HOUR_MS)] {
            row.backup.failures = failures;
            assert_eq!(next_ms(&row, Task::Backup), Some(SET_MS + pause_ms));
        }
        assert_eq!(troubles(&row, 0, SET_MS), [(Task::Backup, Trouble::Failed)]);
        assert_eq!(due(&row, &[Task::Backup], SET_MS), None);
        row.backup.is_requested = true;
        assert_eq!(due(&row, &[Task::Backup], 0), Some(Task::Backup));
    }

    #[test]
    fn a_task_that_starts_from_nothing_pauses_by_the_duration_of_its_failed_run() {
        for (task, took_ms, failures, pause_ms) in [
            (Task::Verification, 1000, 1, 5 * MINUTE_MS),
            (Task::Verification, 1000, u32::MAX, DAY_MS),
            (Task::Verification, 6 * HOUR_MS, 1, 6 * HOUR_MS),
            (Task::Verification, 6 * HOUR_MS, 5, 4 * DAY_MS),
            (Task::Verification, 6 * HOUR_MS, u32::MAX, 30 * DAY_MS),
            (Task::Drill, 6 * HOUR_MS, 9, 7 * DAY_MS),
            (Task::Backup, 6 * HOUR_MS, 1, 30_000),
        ] {
            let mut row = daily();
            row.backup.last_success = Some(run(Task::Backup, 0, 0));
            let state = row.task_mut(task);
            (state.last, state.failures) = (Some(run(task, SET_MS - took_ms, SET_MS)), failures);
            assert_eq!(next_ms(&row, task), Some(SET_MS + pause_ms), "{task:?} after {failures} failures");
        }
    }

    #[test]
    fn a_task_is_overdue_after_its_usual_duration_and_a_grace_period() {
        let mut row = daily();
        row.backup.last_success = Some(run(Task::Backup, SET_MS, SET_MS + 10 * HOUR_MS));
        let deadline_ms = SET_MS + DAY_MS + 10 * HOUR_MS + 6 * HOUR_MS;
        assert_eq!(troubles(&row, 0, deadline_ms), []);
        assert_eq!(troubles(&row, 0, deadline_ms + 1), [(Task::Backup, Trouble::Overdue)]);
        assert!(is_overdue(&row, Task::Drill, 0, SET_MS + 2 * DAY_MS), "its member has never joined");
        let much_later_ms = SET_MS + 100 * DAY_MS;
        assert_eq!(troubles(&row, 0, much_later_ms).len(), 3);
        assert_eq!(troubles(&row, much_later_ms - HOUR_MS, much_later_ms), [], "the cluster was just restored");
    }
}
