//! `*` The root's backup schedule, and the record of its runs.

use bytes::Bytes;
use types::backups::{
    KIT_INPUT_LEN_MAX, KIT_INPUTS_MAX, NOTE_LEN_MAX, RunResult, SEALED_TEXT_LEN_MAX, Schedule, ScheduleChange, Task,
};
use types::limits::TEXT_LEN_MAX;
use types::takeover::BACKUP_ID_LEN_MAX;
use types::{Refusal, Timestamp};

use crate::check::ensure;
use crate::context::{Run, Stop};
use crate::groups::schedule;
use crate::rows::key::groups as place;
use crate::rows::{KitRecord, RunRecord, ScheduleRow, TaskState};

const HISTORY_MAX: usize = 30;
/// A restart is no failure of the task. This many interruptions in a row are one, because the task may be their cause.
const INTERRUPTIONS_MAX: u32 = 3;

/// Checks what needs no state.
pub(super) fn check(change: &ScheduleChange) -> Result<(), Refusal> {
    match change {
        ScheduleChange::Set { schedule, sealed_key, sealed_credentials, .. } => {
            ensure((1..=SEALED_TEXT_LEN_MAX).contains(&sealed_key.len()), "the backup key is empty or too long")?;
            ensure(sealed_credentials.len() <= SEALED_TEXT_LEN_MAX, "the credentials are too long")?;
            schedule::check(schedule)
        }
        ScheduleChange::Begin { member, .. } => ensure(member.len() <= TEXT_LEN_MAX, "the member's name is too long"),
        ScheduleChange::End { result, .. } | ScheduleChange::ReportDrill { result, .. } => {
            let fits = |text: &Option<String>, len_max| text.as_ref().is_none_or(|text| text.len() <= len_max);
            ensure(fits(&result.backup, BACKUP_ID_LEN_MAX), "the ID of a backup has at most 64 bytes")?;
            ensure(fits(&result.error, NOTE_LEN_MAX) && fits(&result.warning, NOTE_LEN_MAX), "the error is too long")
        }
        ScheduleChange::RecordKit { inputs, .. } => {
            let are_short = inputs.iter().all(|(name, digest)| name.len().max(digest.len()) <= KIT_INPUT_LEN_MAX);
            ensure(inputs.len() <= KIT_INPUTS_MAX && are_short, "a kit has at most 16 inputs of at most 128 bytes")
        }
        ScheduleChange::Remove | ScheduleChange::Request(_) | ScheduleChange::Abandon(_) | ScheduleChange::KeepKey => {
            Ok(())
        }
    }
}

pub(super) fn apply(run: &mut Run<'_>, change: &ScheduleChange) -> Result<(), Stop> {
    let mut row = schedule::read(&run.draft)?;
    update(&mut row, change, run.timestamp)?;
    run.draft.put_row(place::SCHEDULE, &row);
    Ok(())
}

fn update(row: &mut ScheduleRow, change: &ScheduleChange, at: Timestamp) -> Result<(), Refusal> {
    let (now_ms, number) = (at.unix_ms(), row.revision + 1);
    match change {
        ScheduleChange::Set { schedule, sealed_key, sealed_credentials, access_version } => {
            ensure(*access_version == row.access_version, "another request has changed the schedule; try again")?;
            set(row, schedule, (sealed_key, sealed_credentials), at);
        }
        ScheduleChange::Remove => {
            if row.schedule.take().is_some() {
                (row.sealed_credentials, row.access_version) = (Bytes::new(), at.0);
                reset(row);
            }
        }
        ScheduleChange::Request(task) => {
            ensure(is_scheduled(row, *task), "the task is not scheduled")?;
            row.task_mut(*task).is_requested = true;
        }
        ScheduleChange::Begin { task, replica, member, revision } => {
            let is_free = *revision == row.revision && is_scheduled(row, *task) && row.occupant(*task).is_none();
            ensure(is_free, "the schedule has changed, or another run has begun")?;
            let (member, result) = (Some((*replica, member.clone())), RunResult::default());
            let state = row.task_mut(*task);
            state.running = Some(RunRecord { number, task: *task, member, began_ms: now_ms, ended_ms: None, result });
            state.is_requested = false;
        }
        ScheduleChange::End { number, result, found_damage } => {
            if let Some(run) = end(row, *number, result.clone(), now_ms) {
                row.task_mut(run.task).interruptions = 0;
                // A verification that has failed before keeps its back-off.
                row.verification.is_requested |=
                    *found_damage && run.task == Task::Backup && row.verification.failures == 0;
                if run.task == Task::Verification && run.result.error.is_none() {
                    count(&mut row.backup, run.clone());
                }
                count(row.task_mut(run.task), run);
            }
        }
        ScheduleChange::Abandon(number) => {
            let error = "it was interrupted, because its member stopped or could not be reached".to_owned();
            if let Some(run) = end(row, *number, RunResult { error: Some(error), ..RunResult::default() }, now_ms) {
                let state = row.task_mut(run.task);
                state.interruptions = state.interruptions.saturating_add(1);
                if state.interruptions < INTERRUPTIONS_MAX {
                    state.is_requested = true;
                } else {
                    count(state, run);
                }
            }
        }
        ScheduleChange::ReportDrill { duration_ms, result } => {
            // New backups would reuse the damaged files, and displace the intact backups.
            row.verification.is_requested |=
                result.error.is_some() && row.schedule.is_some() && row.verification.failures == 0;
            let (began_ms, ended_ms, result) = (now_ms.saturating_sub(*duration_ms), Some(now_ms), result.clone());
            let run = RunRecord { number, task: Task::Drill, member: None, began_ms, ended_ms, result };
            remember(row, run.clone());
            count(&mut row.reported_drill, run);
        }
        ScheduleChange::RecordKit { access_version, inputs } => {
            row.kit = Some(KitRecord { written_ms: now_ms, access_version: *access_version, inputs: inputs.clone() });
        }
        ScheduleChange::KeepKey => {
            row.key_version = at.0;
            retry_failed(row);
        }
    }
    row.revision = number;
    Ok(())
}

fn set(row: &mut ScheduleRow, schedule: &Schedule, (key, credentials): (&Bytes, &Bytes), at: Timestamp) {
    let old = row.schedule.replace(schedule.clone());
    if row.sealed_key != *key {
        row.key_version = at.0;
    }
    let is_same_repository = |old: &Schedule| old.repositories == schedule.repositories && row.sealed_key == *key;
    if !old.as_ref().is_some_and(is_same_repository) {
        (row.sealed_key, row.sealed_credentials) = (key.clone(), credentials.clone());
        (row.access_version, row.changed_ms, row.since_ms) = (at.0, at.unix_ms(), at.unix_ms());
        return reset(row);
    }
    if row.sealed_credentials != *credentials {
        (row.sealed_credentials, row.access_version) = (credentials.clone(), at.0);
    }
    row.changed_ms = at.unix_ms();
    if schedule.drill.is_none() {
        row.drill = TaskState::default();
    }
    retry_failed(row);
}

/// A change of the schedule may be the remedy.
fn retry_failed(row: &mut ScheduleRow) {
    for task in Task::ALL {
        let state = row.task_mut(task);
        state.is_requested |= state.failures > 0;
    }
}

/// Results of another repository say nothing about the next one. Runs in progress notice this, and stop.
fn reset(row: &mut ScheduleRow) {
    for task in Task::ALL {
        *row.task_mut(task) = TaskState::default();
    }
}

fn is_scheduled(row: &ScheduleRow, task: Task) -> bool {
    row.schedule.as_ref().is_some_and(|schedule| task != Task::Drill || schedule.drill.is_some())
}

fn end(row: &mut ScheduleRow, number: u64, result: RunResult, now_ms: u64) -> Option<RunRecord> {
    let task = row.running(number)?.task;
    let run = RunRecord { ended_ms: Some(now_ms), result, ..row.task_mut(task).running.take()? };
    remember(row, run.clone());
    Some(run)
}

fn remember(row: &mut ScheduleRow, run: RunRecord) {
    row.history.insert(0, run);
    row.history.truncate(HISTORY_MAX);
}

fn count(state: &mut TaskState, run: RunRecord) {
    if run.result.error.is_none() {
        (state.failures, state.last_success) = (0, Some(run.clone()));
    } else {
        state.failures = state.failures.saturating_add(1);
    }
    state.last = Some(run);
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use types::ReplicaId;
    use types::backups::Repositories;

    use super::*;

    fn change(row: &mut ScheduleRow, change: &ScheduleChange) -> Result<(), Refusal> {
        check(change)?;
        let at = Timestamp((row.revision + 1) << 40);
        update(row, change, at)
    }

    fn setting(row: &ScheduleRow, root: &str, every_s: u64, credentials: &'static [u8]) -> ScheduleChange {
        let repositories = Repositories { root: root.to_owned(), ..Repositories::default() };
        ScheduleChange::Set {
            schedule: Box::new(Schedule { repositories, every_s, ..Schedule::default() }),
            sealed_key: Bytes::from_static(b"key"),
            sealed_credentials: Bytes::from_static(credentials),
            access_version: row.access_version,
        }
    }

    fn scheduled() -> ScheduleRow {
        let mut row = ScheduleRow::default();
        change(&mut row, &setting(&ScheduleRow::default(), "s3://a", 60, b"old")).unwrap();
        row
    }

    fn beginning(task: Task, replica: u32, revision: u64) -> ScheduleChange {
        ScheduleChange::Begin { task, replica: ReplicaId(replica), member: String::new(), revision }
    }

    fn begin(row: &mut ScheduleRow, task: Task) -> u64 {
        let beginning = beginning(task, 1, row.revision);
        change(row, &beginning).unwrap();
        row.revision
    }

    fn finish(row: &mut ScheduleRow, number: u64, error: Option<&str>) {
        let result = RunResult { error: error.map(str::to_owned), ..RunResult::default() };
        change(row, &ScheduleChange::End { number, result, found_damage: error == Some("damage") }).unwrap();
    }

    #[test]
    fn one_of_two_members_gets_a_run_and_a_replaced_one_cannot_end_it() {
        let mut row = scheduled();
        let (seen, first) = (row.revision, begin(&mut row, Task::Backup));
        assert!(change(&mut row, &beginning(Task::Backup, 2, seen)).is_err());
        assert!(change(&mut row, &beginning(Task::Verification, 2, first)).is_err());
        change(&mut row, &ScheduleChange::Abandon(first)).unwrap();
        assert!(row.backup.is_requested && row.backup.failures == 0);
        let second = begin(&mut row, Task::Backup);
        finish(&mut row, first, None);
        assert!(row.running(second).is_some() && row.backup.last_success.is_none());
    }

    #[test]
    fn repeated_interruptions_are_a_failure() {
        let mut row = scheduled();
        for failures in [0, 0, 1, 2] {
            let number = begin(&mut row, Task::Backup);
            change(&mut row, &ScheduleChange::Abandon(number)).unwrap();
            assert_eq!((row.backup.failures, row.backup.is_requested), (failures, failures == 0));
        }
    }

    #[test]
    fn damage_asks_for_a_verification_whose_success_counts_as_a_backup() {
        let mut row = scheduled();
        let number = begin(&mut row, Task::Backup);
        finish(&mut row, number, Some("damage"));
        assert!(row.verification.is_requested && row.backup.failures == 1);
        let number = begin(&mut row, Task::Verification);
        finish(&mut row, number, None);
        assert_eq!((row.backup.failures, row.backup.last_success.unwrap().number), (0, number));
    }

    #[test]
    fn a_drill_that_has_failed_elsewhere_asks_for_a_verification() {
        for (mut row, error, is_requested) in
            [(scheduled(), Some("damage"), true), (scheduled(), None, false), (ScheduleRow::default(), Some(""), false)]
        {
            let result = RunResult { error: error.map(str::to_owned), ..RunResult::default() };
            change(&mut row, &ScheduleChange::ReportDrill { duration_ms: 1, result }).unwrap();
            assert_eq!(row.verification.is_requested, is_requested, "{error:?}");
        }
    }

    #[test]
    fn only_secrets_and_repositories_outdate_a_kit() {
        let mut row = scheduled();
        let number = begin(&mut row, Task::Backup);
        finish(&mut row, number, None);
        let steps: [(&str, &'static [u8], bool, bool); 3] =
            [("s3://a", b"old", false, true), ("s3://a", b"new", true, true), ("s3://b", b"new", true, false)];
        for (root, credentials, is_outdated, keeps_results) in steps {
            let (version, setting) = (row.access_version, setting(&row, root, 120, credentials));
            change(&mut row, &setting).unwrap();
            assert_eq!((row.access_version != version, row.backup.last.is_some()), (is_outdated, keeps_results));
            assert_eq!(change(&mut row, &setting).is_err(), is_outdated, "it is based on other secrets");
        }
        change(&mut row, &ScheduleChange::Remove).unwrap();
        assert!(row.sealed_credentials.is_empty() && !row.sealed_key.is_empty());
        assert!(change(&mut row, &ScheduleChange::Request(Task::Backup)).is_err());
    }
}
