//! Words the problems of the backup schedule.

use catalog::groups::schedule::{self, Trouble};
use catalog::query;
use catalog::rows::ScheduleRow;
use types::backups::Task;
use types::state::ReadError;

use super::runbooks::{Problem, SCHEDULED_BACKUPS};
use crate::group::handle::Group;
use crate::net::health::HealthState::Degraded;

const SUSPENDED: &str =
    "a key rotation has suspended the scheduled backups (`entangle backup schedule show` says how to resume them)";

/// What is wrong with the tasks of the backup schedule. A quarantined copy runs none, so nothing is wrong there.
#[derive(Clone, Debug, Default)]
pub struct BackupHealth {
    /// The tasks that should have succeeded by now.
    pub overdue: Vec<Task>,
    /// A sentence for a suspension, and for each task that has failed or is overdue. The errors stay out, because they may name objects.
    pub problems: Vec<String>,
}

pub(crate) fn evaluate(group: &Group, row: &ScheduleRow) -> Result<BackupHealth, ReadError> {
    if row.schedule.is_none() || group.cluster.is_quarantined() {
        return Ok(BackupHealth::default());
    }
    let resumed_ms = group.state.read(|rows| query::takeover(rows))?.map_or(0, |takeover| takeover.at.unix_ms());
    let now_ms = group.host.cluster_clock.now().unix_ms();
    let troubles = schedule::troubles(row, resumed_ms, now_ms).into_iter();
    let suspended = group.state.read(|rows| schedule::is_key_exposed(rows))?.then(|| SUSPENDED.to_owned());
    Ok(BackupHealth {
        overdue: Task::ALL.into_iter().filter(|task| schedule::is_overdue(row, *task, resumed_ms, now_ms)).collect(),
        problems: suspended.into_iter().chain(troubles.map(|(task, trouble)| describe(row, task, trouble))).collect(),
    })
}

pub(super) fn problems(group: &Group) -> Result<Vec<Problem>, ReadError> {
    if !group.cluster.is_root() {
        return Ok(Vec::new());
    }
    let health = evaluate(group, &group.state.read(|rows| schedule::read(rows))?)?;
    Ok(health.problems.into_iter().map(|text| SCHEDULED_BACKUPS.problem(Degraded, text)).collect())
}

fn describe(row: &ScheduleRow, task: Task, trouble: Trouble) -> String {
    let (name, show) = (task.name(), "`entangle backup schedule show`");
    let drill = row.schedule.as_ref().and_then(|schedule| schedule.drill.as_ref()).filter(|_| task == Task::Drill);
    match (trouble, drill) {
        (Trouble::Failed, _) => format!("the scheduled {name} has failed ({show} shows why)"),
        (Trouble::Overdue, Some(drill)) => {
            format!("the scheduled drill is overdue (check that {} is a running member, and see {show})", drill.member)
        }
        (Trouble::Overdue, None) => format!("the scheduled {name} is overdue ({show} shows whether it is running)"),
    }
}
