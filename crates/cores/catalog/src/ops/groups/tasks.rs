//! `*` Tasks at the root: changes to a bucket that depend on rows which only its groups have.

use types::fact::{Fact, FactDetail, FactKind};
use types::groups::{GroupRefusal, Verdict};
use types::limits::COMMAND_ROWS_MAX;
use types::state::{ReadError, Table};
use types::{GroupId, OrderKey, Outcome};

use crate::context::{Run, Stop, bucket_row};
use crate::groups::exchange;
use crate::logic::LOGIC_WITH_KEPT_COPIES;
use crate::ops::new_task::{all_tasks, remote_groups};
use crate::ops::outbox;
use crate::ops::{bucket, retained, routes};
use crate::rows::key::{self, groups as place};
use crate::rows::{BucketRow, ShardState, Task, TaskKind, TaskRow};

/// The most buckets that one command deletes. Each has a ledger entry.
pub(super) const DELETIONS_MAX: usize = 256;

/// Deletes some of a bucket's hidden rows, and returns whether none is left.
type Clear = fn(&mut Run<'_>, &str) -> Result<bool, Stop>;

/// Counts the verdicts of a group. Those that exceed the limits of one command are reported again.
pub(super) fn record(
    run: &mut Run<'_>,
    group: GroupId,
    verdicts: &[Verdict],
    whole: &Fact,
    clear: Clear,
) -> Result<(), Stop> {
    run.facts.push(whole.clone());
    for verdict in verdicts {
        if run.facts.len() > DELETIONS_MAX || run.draft.changed() >= COMMAND_ROWS_MAX {
            break;
        }
        let Some(mut task) = exchange::waiting_task(&run.draft, group, verdict)? else { continue };
        let is_accepted = !matches!(verdict.outcome, Outcome::Refused(_));
        task.waiting.retain(|other| is_accepted && *other != group);
        if task.waiting.is_empty() {
            let must_wait = is_accepted && !clear_spare_for_close(run, &task.bucket, clear)?;
            task.outcome =
                Some(if must_wait { Outcome::Refused(GroupRefusal::Busy.into()) } else { verdict.outcome.clone() });
            finish(run, &task.bucket, is_accepted && !must_wait, whole)?;
        }
        run.draft.put_row(place::task(verdict.task), &task);
    }
    Ok(())
}

/// Gives up a close. A group may already have forked a bucket or changed its versioning, so those tasks continue.
pub(super) fn cancel(run: &mut Run<'_>, task: OrderKey) -> Result<(), Stop> {
    let pending = run.draft.row::<TaskRow>(&place::task(task))?.filter(|row| row.outcome.is_none());
    let Some(TaskRow { bucket, .. }) = pending else { return Ok(()) };
    let row = bucket_row(&run.draft, &bucket)?;
    if matches!(row.task(), Some(Task { kind: TaskKind::Close { .. }, .. })) {
        run.draft.delete(Table::Catalog, place::task(task));
        reopen(run, &bucket, row)?;
    }
    Ok(())
}

/// Follows a new route: gives up a close, and waits for the present groups to change the versioning.
pub(super) fn follow_route(run: &mut Run<'_>, bucket: &str, whole: &Fact) -> Result<(), Stop> {
    let row = bucket_row(&run.draft, bucket)?;
    let Some(task) = row.task() else { return Ok(()) };
    if !matches!(task.kind, TaskKind::Versioning(_)) {
        return cancel(run, task.order);
    }
    let waiting = remote_groups(&row);
    let outcome = waiting.is_empty().then_some(Outcome::Done);
    if outcome.is_some() {
        finish(run, bucket, true, whole)?;
    }
    run.draft.put_row(place::task(task.order), &TaskRow { bucket: bucket.to_owned(), waiting, outcome });
    Ok(())
}

/// Gives up the closes of all buckets that have a shard in a group.
pub(super) fn cancel_closes(run: &mut Run<'_>, group: GroupId) -> Result<(), Stop> {
    for (order, task) in all_tasks(run)?.into_iter().filter(|(_, task)| task.outcome.is_none()) {
        if remote_groups(&bucket_row(&run.draft, &task.bucket)?).contains(&group) {
            cancel(run, order)?;
        }
    }
    Ok(())
}

/// Deletes a bucket without asking its group, and gives up its task.
pub(super) fn discard(run: &mut Run<'_>, name: &str, row: &BucketRow, whole: &Fact) -> Result<(), Stop> {
    if let Some(task) = row.task() {
        run.draft.delete(Table::Catalog, place::task(task.order));
    }
    delete(run, name, row, false, whole)
}

/// Gives up the root's spare copy of a bucket that its owners have closed. Returns whether no row of it is left. Otherwise the
/// root's job deletes the rest, and the node repeats the request.
fn clear_spare_for_close(run: &mut Run<'_>, name: &str, clear: Clear) -> Result<bool, Stop> {
    let row = bucket_row(&run.draft, name)?;
    let is_close = matches!(row.task(), Some(Task { kind: TaskKind::Close { .. }, .. }));
    if is_close && row.hides_rows() && run.command.logic >= LOGIC_WITH_KEPT_COPIES {
        clear(run, name)
    } else {
        Ok(true)
    }
}

fn finish(run: &mut Run<'_>, name: &str, is_accepted: bool, whole: &Fact) -> Result<(), Stop> {
    let mut row = bucket_row(&run.draft, name)?;
    match (row.task().map(|task| task.kind.clone()), is_accepted) {
        (Some(TaskKind::Close { keeps_limits }), true) => delete(run, name, &row, keeps_limits, whole),
        // The fork may have taken the retained quota of its name.
        (Some(TaskKind::Fork { .. }), false) => delete(run, name, &row, true, whole),
        (Some(TaskKind::Versioning(versioning)), true) => {
            row.versioning = versioning;
            Ok(reopen(run, name, row)?)
        }
        _ => Ok(reopen(run, name, row)?),
    }
}

/// Stores the row without its task.
fn reopen(run: &mut Run<'_>, bucket: &str, mut row: BucketRow) -> Result<(), ReadError> {
    if let Some(hosting) = &mut row.hosting {
        (hosting.task, hosting.state) = (None, ShardState::Open);
    }
    run.draft.put_row(key::bucket(bucket), &row);
    outbox::publish_bucket(run, bucket)
}

fn delete(run: &mut Run<'_>, name: &str, row: &BucketRow, keeps_limits: bool, whole: &Fact) -> Result<(), Stop> {
    outbox::publish_bucket(run, name)?;
    routes::release(run, name, row, keeps_limits)?;
    retained::retain_if_possible(run, name, row.quota, keeps_limits)?;
    bucket::remove_checked(run, name, row)?;
    let (order, bucket, key) = (run.order(run.facts.len()), name.to_owned(), String::new());
    let detail = FactDetail::default();
    run.facts.push(Fact { order, kind: FactKind::BucketDelete, bucket, key, detail, ..whole.clone() });
    Ok(())
}
