//! `*` A group's part of a bucket: following the root's row, deciding tasks, and setting orphans aside.

use bytes::Bytes;
use types::attributes::Quota;
use types::command::Versioning;
use types::groups::{GroupRefusal, Item, Route, Verdict};
use types::history::Taken;
use types::state::{ReadError, StateRead, Table};
use types::{GroupId, Outcome, Refusal, Timestamp};

use super::holding::{self, Basis};
use super::legacy;
use crate::context::{Run, Stop, bucket_row};
use crate::groups::subject;
use crate::logic::LOGIC_WITH_KEPT_COPIES;
use crate::ops::{bucket, configure, history, notify, replication, retained};
use crate::query;
use crate::rows::key::{self, groups as place};
use crate::rows::notify::RulesRow;
use crate::rows::{BucketRow, Row, ShardState, Task, TaskKind};

/// Applies the checked item of a bucket.
pub(super) fn copy(
    run: &mut Run<'_>,
    group: GroupId,
    name: &str,
    item: &Item,
    (basis, guard): (Basis, Option<Timestamp>),
) -> Result<(), Stop> {
    let value = item.rows.first().filter(|value| !value.0.is_empty());
    let sent = value.map(|value| BucketRow::from_value(&value.0)).transpose()?;
    let owned = sent.as_ref().filter(|row| row.route().is_some_and(|route| route.has(group)));
    let task = owned.and_then(BucketRow::task).cloned();
    // A task is decided once: the root may already have acted on the verdict.
    let stored = run.draft.row::<Verdict>(&place::verdict(name))?;
    let decided = stored.clone().filter(|verdict| task.as_ref().is_some_and(|task| task.order == verdict.task));
    if stored != decided {
        run.draft.delete(Table::Catalog, place::verdict(name));
    }

    let mut local = query::bucket(&run.draft, name)?;
    let mut is_blocked = false;
    // The name alone does not identify a bucket: it may have been deleted and created again since this group last heard of it.
    if let Some(earlier) = local.take_if(|row| sent.as_ref().is_none_or(|sent| sent.created != row.created)) {
        is_blocked = !retire(run, name, &earlier, sent.is_some(), basis)?;
    }
    let Some(sent) = sent else { return Ok(()) };

    let (is_undecided, has_moved) = (decided.is_none(), sent.route().is_some_and(Route::has_moved));
    let mut outcome = match (&task, decided) {
        (None, _) => None,
        (Some(_), Some(verdict)) => Some(verdict.outcome),
        (Some(task), None) => Some(decide(run, name, task, (local.as_ref(), is_blocked))?),
    };
    let accepted = task.as_ref().filter(|_| !matches!(outcome, Some(Outcome::Refused(_)))).map(|task| &task.kind);
    let is_fork = matches!(task, Some(Task { kind: TaskKind::Fork { .. }, .. }));
    if !is_blocked && (accepted.is_some() || !is_fork) {
        let (is_new, before) = (local.is_none(), local.as_ref().and_then(BucketRow::route).cloned());
        install(run, name, item, &merge(sent, local, group, (accepted, guard.is_some())), guard.filter(|_| !is_new))?;
        holding::follow(run, name, before, basis)?;
        if let (Some(TaskKind::Fork { source, at, .. }), true) = (accepted, is_new) {
            outcome = Some(Outcome::Snapshot(history::attach_fork(run, name, source, at)?));
        }
    }
    // A restored group may get the close together with the route, and learns only from the route which keys it lacks.
    if is_undecided && matches!(accepted, Some(TaskKind::Close { .. })) {
        if !is_blocked && reopen_if_incomplete(run, name)? {
            outcome = Some(Outcome::Refused(GroupRefusal::Missing.into()));
        } else if is_blocked && has_moved && run.command.logic >= LOGIC_WITH_KEPT_COPIES {
            outcome = Some(Outcome::Refused(GroupRefusal::Orphaned.into()));
        }
    }
    if let Some((task, outcome)) = task.zip(outcome) {
        run.draft.put_row(place::verdict(name), &Verdict { task: task.order, outcome });
    }
    Ok(())
}

/// Deletes a bucket that has no contents, and the mark of an orphan.
pub(super) fn remove(run: &mut Run<'_>, name: &str, row: &BucketRow) -> Result<(), Stop> {
    let keeps_rule = !matches!(row.task(), Some(Task { kind: TaskKind::Close { keeps_limits: false }, .. }));
    // The root keeps the quota.
    retained::retain_if_possible(run, name, Quota::default(), keeps_rule)?;
    run.draft.delete(Table::Catalog, place::orphan(name));
    bucket::remove_checked(run, name, row)
}

/// Deletes a bucket that the root no longer has here, or hides it if it has contents. Returns whether it is gone.
fn retire(run: &mut Run<'_>, name: &str, row: &BucketRow, has_successor: bool, basis: Basis) -> Result<bool, Stop> {
    // Even an empty share must be claimed, or a restored root would serve the objects that were deleted since the move.
    let is_claimed = holding::lose(run, name, row, basis)? && row.shard_state() != ShardState::Closed;
    let mut row = bucket_row(&run.draft, name)?;
    row.hosting.iter_mut().for_each(|hosting| hosting.plan = None);
    if !is_claimed && refusal(bucket::ensure_deletable(&run.draft, name, &row))?.is_none() {
        return remove(run, name, &row).map(|()| true);
    }
    if let Some(hosting) = &mut row.hosting {
        hosting.state = if has_successor { ShardState::Blocking } else { ShardState::Orphaned };
        hosting.task = None;
    }
    run.draft.put_row(key::bucket(name), &row);
    // What a move has left is deleted without an administrator.
    if row.hosting.as_ref().is_some_and(|hosting| hosting.route.has(hosting.here)) {
        run.draft.put(Table::Catalog, place::orphan(name), Bytes::new());
    }
    // Without its lifecycle and its rules, an orphan neither loses objects nor sends events.
    configure::forget(run, name);
    notify::copy_rules(run, name, &[])?;
    Ok(false)
}

/// The verdict on a new task. `local` is this group's row of the same bucket. An accepted fork still has to be made.
fn decide(
    run: &Run<'_>,
    name: &str,
    task: &Task,
    (local, is_blocked): (Option<&BucketRow>, bool),
) -> Result<Outcome, ReadError> {
    let checked = match (&task.kind, local) {
        (TaskKind::Close { .. }, Some(row)) => bucket::ensure_deletable(&run.draft, name, row),
        // Only a guarded group can have a lock that the root does not know.
        (TaskKind::Versioning(Versioning::Suspended), Some(row)) if row.lock.is_some() => {
            Err(Refusal::VersioningLocked.into())
        }
        (TaskKind::Versioning(_), Some(row)) => row.ensure_no_base(name).map_err(Stop::from),
        (TaskKind::Close { .. } | TaskKind::Versioning(_), None) => Ok(()),
        // A restored root asks for a fork that was made before.
        (TaskKind::Fork { .. }, Some(row)) => {
            let taken = row.base().map(|base| Taken { name: base.snapshot.clone(), position: base.position });
            return Ok(taken.map_or(Outcome::Done, Outcome::Snapshot));
        }
        (TaskKind::Fork { .. }, None) if is_blocked => Err(GroupRefusal::Orphaned.into()),
        (TaskKind::Fork { source, source_created, at }, None) => {
            let row = query::bucket(&run.draft, source)?.filter(|row| row.created == *source_created);
            let settled = row.map_or(Err(Refusal::NoSuchBucket), |row| row.ensure_settled());
            settled.map_err(Stop::from).and_then(|()| history::ensure_forkable(run, source, at))
        }
    };
    Ok(refusal(checked)?.map_or(Outcome::Done, Outcome::Refused))
}

/// Reopens a shard that this command has closed, if it lacks keys. Returns whether it does.
fn reopen_if_incomplete(run: &mut Run<'_>, name: &str) -> Result<bool, ReadError> {
    let Some(mut row) = query::bucket(&run.draft, name)?.filter(|row| bucket::lacks_keys(run, row)) else {
        return Ok(false);
    };
    row.hosting.iter_mut().for_each(|hosting| hosting.state = ShardState::Open);
    run.draft.put_row(key::bucket(name), &row);
    Ok(true)
}

/// The root's row, with what belongs to this group.
fn merge(
    mut sent: BucketRow,
    local: Option<BucketRow>,
    group: GroupId,
    (accepted, is_guarded): (Option<&TaskKind>, bool),
) -> BucketRow {
    let root_access = sent.access();
    sent.history = None;
    if let Some(local) = local {
        if is_guarded {
            legacy::keep_protection(&mut sent, &local);
        }
        if local.hosting.is_some_and(|hosting| hosting.root_access == root_access) {
            sent.access_changed = local.access_changed;
        }
        sent.history = local.history;
    }
    if let Some(TaskKind::Versioning(versioning)) = accepted {
        sent.versioning = *versioning;
    }
    if let Some(hosting) = &mut sent.hosting {
        let is_closed = matches!(accepted, Some(TaskKind::Close { .. }));
        hosting.state = if is_closed { ShardState::Closed } else { ShardState::Open };
        (hosting.here, hosting.is_stale, hosting.root_access) = (group, false, root_access);
        hosting.gate = None;
    }
    sent
}

/// `guard` is that of [`legacy::guard`], if the group had the bucket before.
fn install(run: &mut Run<'_>, name: &str, item: &Item, row: &BucketRow, guard: Option<Timestamp>) -> Result<(), Stop> {
    // A root that was restored from a later backup knows an orphan again.
    if run.draft.get(Table::Catalog, &place::orphan(name))?.is_some() {
        run.draft.delete(Table::Catalog, place::orphan(name));
    }
    run.draft.put_row(key::bucket(name), row);
    replication::prune(&mut run.draft, name, Some(row))?;
    let is_withdrawn = guard.map_or(Ok(false), |restored| legacy::is_withdrawn(run, name, item, restored))?;
    store_settings(run, name, item, !is_withdrawn)
}

/// Stores the rows of an item other than the bucket's own.
pub(super) fn store_settings(run: &mut Run<'_>, name: &str, item: &Item, with_lifecycle: bool) -> Result<(), Stop> {
    let [_, documents @ .., lifecycle, rules] = &item.rows[..] else { return Ok(()) };
    for (place, value) in subject::places(&item.subject).into_iter().skip(1).zip(documents) {
        subject::store(&mut run.draft, place, value)?;
    }
    if with_lifecycle {
        subject::store(&mut run.draft, key::lifecycle(name), lifecycle)?;
    }
    let rules = if rules.0.is_empty() { RulesRow::default() } else { RulesRow::from_value(&rules.0)? };
    notify::copy_rules(run, name, rules.current())
}

/// Separates the refusal of a check from a failed read.
pub(super) fn refusal(checked: Result<(), Stop>) -> Result<Option<Refusal>, ReadError> {
    match checked {
        Ok(()) => Ok(None),
        Err(Stop::Read(error)) => Err(error),
        Err(Stop::Refused(refusal)) => Ok(Some(refusal)),
        Err(_) => Err(ReadError("the check of a task has no result".to_owned())),
    }
}
