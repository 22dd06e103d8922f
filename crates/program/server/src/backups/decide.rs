//! Decides what a member that has no run in progress does next. The catalog refuses a decision that is out of date.

use catalog::groups::schedule;
use catalog::rows::ScheduleRow;
use types::ReplicaId;
use types::backups::Task;

/// What a member knows of itself and the others.
pub(super) struct View<'a> {
    pub(super) own: ReplicaId,
    /// Its name. A single node has none, and runs the drill whichever member the schedule names.
    pub(super) name: Option<&'a str>,
    /// Whether it is the member that should begin backups.
    pub(super) is_on_duty: bool,
    /// Whether the member of the run in progress has left, or has been unreachable for a while.
    pub(super) is_occupant_lost: bool,
    /// The cluster time, by which the catalog dates the runs.
    pub(super) now_ms: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Decision {
    Wait,
    Abandon(u64),
    Begin(Task),
}

/// `tasks` exclude each other, and the first that is due begins. A run stays with its member when the duty moves.
pub(super) fn decide(row: &ScheduleRow, tasks: &[Task], view: &View<'_>) -> Decision {
    if let Some(run) = tasks.iter().find_map(|task| row.occupant(*task)) {
        let is_own = run.member.as_ref().is_some_and(|(member, _)| *member == view.own);
        let is_orphaned = is_own || (view.is_on_duty && view.is_occupant_lost);
        return if is_orphaned { Decision::Abandon(run.number) } else { Decision::Wait };
    }
    let drill = row.schedule.as_ref().and_then(|schedule| schedule.drill.as_ref());
    let is_responsible = |task: &Task| match task {
        Task::Backup | Task::Verification => view.is_on_duty,
        Task::Drill => drill.is_some_and(|drill| view.name.is_none_or(|name| name == drill.member)),
    };
    schedule::due(row, tasks, view.now_ms).filter(is_responsible).map_or(Decision::Wait, Decision::Begin)
}

#[cfg(test)]
mod tests {
    use catalog::rows::RunRecord;
    use types::backups::{Drill, RunResult, Schedule};

    use super::*;

    const BACKUPS: &[Task] = &[Task::Verification, Task::Backup];

    fn view(own: u32, name: &str, is_on_duty: bool, is_occupant_lost: bool) -> View<'_> {
        View { own: ReplicaId(own), name: Some(name), is_on_duty, is_occupant_lost, now_ms: 1 }
    }

    #[test]
    fn a_run_changes_hands_only_if_its_member_is_lost_or_has_restarted() {
        let drill = Some(Drill { every_s: 60, member: "node-3".to_owned(), scratch: None });
        let schedule = Some(Schedule { every_s: 60, drill, ..Schedule::default() });
        let mut row = ScheduleRow { schedule, ..ScheduleRow::default() };
        assert_eq!(decide(&row, BACKUPS, &view(1, "node-1", true, false)), Decision::Begin(Task::Backup));
        assert_eq!(decide(&row, BACKUPS, &view(2, "node-2", false, false)), Decision::Wait);

        let (member, result) = (Some((ReplicaId(2), "node-2".to_owned())), RunResult::default());
        row.backup.running =
            Some(RunRecord { number: 7, task: Task::Backup, member, began_ms: 0, ended_ms: None, result });
        assert_eq!(decide(&row, BACKUPS, &view(1, "node-1", true, false)), Decision::Wait);
        assert_eq!(decide(&row, BACKUPS, &view(3, "node-3", false, true)), Decision::Wait);
        assert_eq!(decide(&row, BACKUPS, &view(1, "node-1", true, true)), Decision::Abandon(7));
        assert_eq!(decide(&row, BACKUPS, &view(2, "node-2", false, false)), Decision::Abandon(7));

        row.backup.last_success = row.backup.running.clone();
        assert_eq!(decide(&row, &[Task::Drill], &view(1, "node-1", true, false)), Decision::Wait);
        assert_eq!(decide(&row, &[Task::Drill], &view(9, "node-3", false, false)), Decision::Begin(Task::Drill));
    }
}
