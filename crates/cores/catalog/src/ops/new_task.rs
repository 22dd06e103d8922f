//! `*` Beginning a task at the root. `groups::tasks` finishes it when the bucket's groups have reported.

use core::ops::ControlFlow;

use types::groups::{GroupRefusal, TASKS_MAX};
use types::state::{ReadError, Table};
use types::{GroupId, OrderKey, Outcome};

use crate::context::{Run, Stop};
use crate::query;
use crate::rows::key::{self, groups as place};
use crate::rows::{BucketRow, Row, ShardState, Task, TaskKind, TaskRow};

/// The groups other than the root that hold a bucket.
pub(super) fn remote_groups(row: &BucketRow) -> Vec<GroupId> {
    let mut groups = row.route().map(|route| route.groups()).unwrap_or_default();
    groups.retain(|group| *group != GroupId::ROOT);
    groups
}

/// Begins a task for a bucket with [`remote_groups`], or returns the same task if it is pending. The caller publishes the bucket.
pub(super) fn begin(run: &mut Run<'_>, bucket: &str, mut row: BucketRow, kind: TaskKind) -> Result<Outcome, Stop> {
    if let Some(task) = row.task() {
        return if task.kind == kind { Ok(Outcome::Pending(task.order)) } else { Err(GroupRefusal::Busy.into()) };
    }
    let tasks = all_tasks(run)?;
    if tasks.len() >= TASKS_MAX {
        let (oldest, _) = tasks.iter().find(|(_, task)| task.outcome.is_some()).ok_or(GroupRefusal::Busy)?;
        run.draft.delete(Table::Catalog, place::task(*oldest));
    }
    let order = run.order(0);
    let task = TaskRow { bucket: bucket.to_owned(), waiting: remote_groups(&row), outcome: None };
    run.draft.put_row(place::task(order), &task);
    if let Some(hosting) = &mut row.hosting {
        if matches!(kind, TaskKind::Close { .. }) {
            hosting.state = ShardState::Closed;
        }
        hosting.task = Some(Task { order, kind });
    }
    run.draft.put_row(key::bucket(bucket), &row);
    Ok(Outcome::Pending(order))
}

/// All tasks, oldest first.
pub(super) fn all_tasks(run: &Run<'_>) -> Result<Vec<(OrderKey, TaskRow)>, ReadError> {
    let mut found = Vec::new();
    query::visit_prefix(&run.draft, place::ALL_TASKS, |place, value| {
        let order = place.last_chunk().map(OrderKey::from_bytes).ok_or_else(|| key::foreign(place))?;
        found.push((order, TaskRow::from_value(value)?));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}
