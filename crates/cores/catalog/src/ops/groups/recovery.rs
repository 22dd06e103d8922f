//! `*` The stages of a restored root's recovery. `merge` decides which rows it takes.
//!
//! The root first *waits*: it sends nothing and refuses changes until every group has offered its rows or was skipped. A skipped
//! group still owes its rows. Until they arrive, the root refuses changes to its buckets, and marks the others that clients change.
//!
//! A root that knows no group cannot wait, and is *alone*. It marks every change, so that it can take the other rows of a newer
//! group whenever one reports.

use types::groups::{Generation, GroupRefusal, Route, Stamp, Subject};
use types::identity::IdentityChange;
use types::state::{ReadError, Table};
use types::{GroupId, Op, ReplicaId};

use super::marks;
use crate::check::ensure;
use crate::context::{Run, Stop};
use crate::groups::{self, recovery};
use crate::logic::LOGIC_WITH_ROOT_RECOVERY;
use crate::ops::outbox;
use crate::ops::standing::{load_group, touch_map};
use crate::query;
use crate::rows::key::groups as place;
use crate::rows::{GroupRow, RecoveryRow, StampRow};

/// The subjects that clients may change while a group may still offer its rows. After that, the root's rows win for all subjects.
const MARKS_MAX: u32 = 50_000;

/// Begins to wait for all groups. It must precede the new terms, whose stamps are not those of the backup.
pub(super) fn begin(run: &mut Run<'_>, founder: ReplicaId) -> Result<(), ReadError> {
    if !groups::groups(&run.draft)?.iter().any(GroupRow::is_following) {
        return begin_alone(run, founder);
    }
    keep_floor(run)?;
    let Some(mut progress) = recovery::progress(&run.draft)? else { return Ok(()) };
    (progress.awaited, progress.has_revocations) = (Vec::new(), false);
    for mut row in groups::groups(&run.draft)?.into_iter().filter(GroupRow::is_following) {
        progress.awaited.push(row.profile.group);
        row.owes_rows.get_or_insert((row.outbox.term, row.outbox.head));
        row.is_unheard = true;
        run.draft.put_row(place::group(row.profile.group), &row);
    }
    run.draft.put_row(place::RECOVERY, &progress);
    Ok(())
}

/// A group that the root does not know was added after all that the root has sent.
fn begin_alone(run: &mut Run<'_>, founder: ReplicaId) -> Result<(), ReadError> {
    if run.command.logic >= LOGIC_WITH_ROOT_RECOVERY {
        let earlier = recovery::progress(&run.draft)?.unwrap_or_default();
        let floor = groups::groups(&run.draft)?.iter().filter_map(|row| row.outbox.stamp).fold(earlier.floor, Ord::max);
        let alone = earlier.alone.max(Some(Generation { founder, since: run.timestamp }));
        run.draft.put_row(place::RECOVERY, &RecoveryRow { floor, has_continued: true, alone, ..earlier });
    }
    Ok(())
}

/// Records how new the rows are, unless the root has sent nothing since it last did so. Neither a second restore nor a change
/// in quarantine may pass for a change that the groups have seen.
pub(super) fn keep_floor(run: &mut Run<'_>) -> Result<(), ReadError> {
    let rows = groups::groups(&run.draft)?;
    let earlier = recovery::progress(&run.draft)?;
    let is_kept = earlier.as_ref().is_some_and(|progress| !progress.has_continued);
    if run.command.logic < LOGIC_WITH_ROOT_RECOVERY || is_kept || !rows.iter().any(GroupRow::is_following) {
        return Ok(());
    }
    // The marks of a root that was alone cover all its changes, and the groups that still owe their rows have seen none of them.
    if let Some(earlier) = earlier.clone().filter(|earlier| earlier.alone.is_some() && is_owed_rows(&rows)) {
        run.draft.put_row(place::RECOVERY, &RecoveryRow { has_continued: false, alone: None, marks: 0, ..earlier });
        return Ok(());
    }
    let floor = rows.iter().filter_map(|row| row.outbox.stamp).max().unwrap_or_default();
    run.draft.put_row(place::RECOVERY, &RecoveryRow { floor, ..RecoveryRow::default() });
    // The buckets of skipped groups are still as old as they were after the earlier restore.
    let mut kept = Vec::new();
    if let Some(earlier) = earlier {
        for (name, row) in query::buckets(&run.draft)? {
            if row.route().is_some_and(|route| is_owed(route, &rows)) {
                let subject = Subject::Bucket(name);
                let mark = marks::get(run, &subject)?;
                kept.push(mark.unwrap_or(StampRow { subject, stamp: earlier.floor, groups: Vec::new() }));
            }
        }
    }
    marks::clear(run)?;
    for StampRow { subject, stamp, groups } in kept {
        marks::set(run, &subject, stamp, groups);
    }
    Ok(())
}

/// Also waits for a group of which the root has only now learned, unless the root no longer waits for any.
pub(super) fn expect(run: &mut Run<'_>, group: GroupId) -> Result<(), ReadError> {
    let waiting = recovery::progress(&run.draft)?.filter(|progress| !progress.awaited.is_empty());
    if let Some(mut progress) = waiting.filter(|progress| !progress.awaited.contains(&group)) {
        progress.awaited.push(group);
        run.draft.put_row(place::RECOVERY, &progress);
    }
    Ok(())
}

/// Continues without a group. It stays in the cluster, so revocations still wait for it.
pub(super) fn skip(run: &mut Run<'_>, group: GroupId) -> Result<(), Stop> {
    let row = load_group(run, group)?;
    ensure(row.is_unheard || row.owes_rows.is_some(), "the root group was not restored, or has this group's rows")?;
    if row.is_unheard {
        run.draft.put_row(place::group(group), &GroupRow { is_unheard: false, ..row });
        outbox::publish_heard(run, group)?;
    }
    Ok(stop_waiting(run, group)?)
}

/// Follows the last page of a group that was not restored.
pub(super) fn record_revocations(run: &mut Run<'_>) -> Result<(), ReadError> {
    if let Some(progress) = recovery::progress(&run.draft)?.filter(|progress| !progress.has_continued) {
        run.draft.put_row(place::RECOVERY, &RecoveryRow { has_revocations: true, ..progress });
    }
    Ok(())
}

/// Follows the last page of a group, its removal, or a skip.
pub(super) fn stop_waiting(run: &mut Run<'_>, group: GroupId) -> Result<(), ReadError> {
    let Some(mut progress) = recovery::progress(&run.draft)? else { return Ok(()) };
    progress.awaited.retain(|awaited| *awaited != group);
    progress.has_continued = progress.awaited.is_empty();
    if is_owed_rows(&groups::groups(&run.draft)?) || progress.alone.is_some() {
        run.draft.put_row(place::RECOVERY, &progress);
    } else {
        end(run)?;
    }
    touch_map(run)
}

/// Precedes a client's change of a subject.
pub(crate) fn before_change(run: &mut Run<'_>, subject: &Subject) -> Result<(), Stop> {
    let Some(mut progress) = recovery::progress(&run.draft)? else { return Ok(()) };
    let stamp = Stamp { generation: groups::generation(&run.draft)?.max(progress.alone), change: run.order(0) };
    if !progress.awaited.is_empty() {
        if groups::needs_recovered_rows(&run.command.op, &run.command.principal) {
            return Err(GroupRefusal::Stale.into());
        }
        // Without the mark, the next offer would delete the key.
        marks::set(run, subject, stamp, Vec::new());
        return Ok(());
    }
    if !progress.has_continued {
        return Ok(());
    }
    if let Subject::Bucket(name) = subject {
        // The mark would make all the settings of the backup newer than those of the bucket's groups.
        let rows = groups::groups(&run.draft)?;
        if groups::route(&run.draft, name)?.is_some_and(|route| is_owed(&route, &rows)) {
            return Err(GroupRefusal::Stale.into());
        }
    } else if progress.alone.is_none() {
        return Ok(());
    } else if is_refused_deletion(run)? && is_owed_rows(&groups::groups(&run.draft)?) {
        // The refusal would tell the client that the key or the role is revoked, and leave no mark to keep an offered one out.
        return Err(GroupRefusal::Stale.into());
    }
    progress.marks += u32::from(marks::get(run, subject)?.is_none());
    if progress.marks > MARKS_MAX {
        return Ok(end(run)?);
    }
    marks::set(run, subject, stamp, Vec::new());
    run.draft.put_row(place::RECOVERY, &progress);
    Ok(())
}

/// Whether the command deletes a key or a role that the root lacks.
fn is_refused_deletion(run: &Run<'_>) -> Result<bool, ReadError> {
    Ok(match &run.command.op {
        Op::DeleteAccessKey(delete) => query::access_key(&run.draft, &delete.access_key)?.is_none(),
        Op::ChangeIdentity(change) => {
            matches!(&**change, IdentityChange::DeleteRole(name) if query::role(&run.draft, name)?.is_none())
        }
        _ => false,
    })
}

fn is_owed_rows(rows: &[GroupRow]) -> bool {
    rows.iter().any(|row| row.is_following() && row.owes_rows.is_some())
}

/// Whether a bucket has owners beside the root, and all of them owe their rows.
fn is_owed(route: &Route, rows: &[GroupRow]) -> bool {
    let mut owners = rows.iter().filter(|row| row.is_following() && route.has(row.profile.group)).peekable();
    owners.peek().is_some() && owners.all(|row| row.owes_rows.is_some())
}

fn end(run: &mut Run<'_>) -> Result<(), ReadError> {
    run.draft.delete(Table::Catalog, place::RECOVERY);
    marks::clear(run)
}
