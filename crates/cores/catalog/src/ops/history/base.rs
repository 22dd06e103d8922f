//! `*` Giving a bucket a base, by a rollback or a fork, and taking it away. None of these commands reads an object.

use types::command::CreateBucket;
use types::fact::Fact;
use types::history::{HistoryRefusal, Origin, Point, Taken, is_snapshot_name};
use types::{OrderKey, Outcome};

use super::snapshot;
use super::timeline::{self, update};
use crate::context::{Run, Stop, bucket_row};
use crate::history;
use crate::ops::{new_bucket, new_task, routes};
use crate::query;
use crate::rows::{Base, BucketRow, RuleRow, TaskKind, key};

/// The most gaps in a window. Beyond that the two oldest are merged, and the time between them is no longer readable.
const GAPS_MAX: usize = 16;

/// Returns the snapshot that undoes the rollback.
pub(super) fn roll_back(run: &mut Run<'_>, bucket: &str, to: &Point, restores_settings: bool) -> Result<Taken, Stop> {
    bucket_row(&run.draft, bucket)?.ensure_no_base(bucket)?;
    let rollback = timeline::terms(run, restores_settings || history::is_undo(&run.draft, bucket, to)?);
    let base = Base { is_settling: true, rollback, ..acquire(run, bucket, to)? };
    snapshot::ensure_below_limit(run, bucket, Origin::Undo)?;
    let undo = snapshot::take_unnamed(run, bucket, ("undo", Origin::Undo), base.id)?;
    update(run, bucket, |history| history.base = Some(base))?;
    Ok(undo)
}

/// Creates a fork in the group of its source, with which it shares bodies. Returns the snapshot that it starts from, or a task.
pub(super) fn fork(
    run: &mut Run<'_>,
    bucket: &str,
    (source, at): (&str, &Point),
    fact: &Fact,
) -> Result<Outcome, Stop> {
    let from = bucket_row(&run.draft, source)?;
    from.ensure_unsharded()?;
    from.ensure_settled()?;
    let create = CreateBucket {
        bucket: bucket.to_owned(),
        region: from.region.clone(),
        ownership: from.ownership,
        ..CreateBucket::default()
    };
    new_bucket::insert(run, &create)?;
    routes::ensure_fork_stays(run, bucket, from.route())?;
    if let Some(route) = from.route() {
        routes::assign(run, bucket, route.fresh(), fact)?;
    }
    let row = BucketRow {
        encrypted: from.encrypted,
        kms_key: from.kms_key.clone(),
        ignores_leading_slash: from.ignores_leading_slash,
        ..bucket_row(&run.draft, bucket)?
    };
    if new_task::remote_groups(&row).is_empty() {
        run.draft.put_row(key::bucket(bucket), &row);
        return attach_fork(run, bucket, source, at).map(Outcome::Snapshot);
    }
    if matches!(at, Point::Snapshot(name) if !is_snapshot_name(name)) {
        return Err(HistoryRefusal::NoSuchSnapshot.into());
    }
    let kind = TaskKind::Fork { source: source.to_owned(), source_created: from.created, at: at.clone() };
    new_task::begin(run, bucket, row, kind)
}

/// Checks whether [`attach_fork`] would succeed, and changes nothing.
pub(crate) fn ensure_forkable(run: &Run<'_>, source: &str, at: &Point) -> Result<(), Stop> {
    if matches!(at, Point::Time(_)) {
        snapshot::ensure_below_limit(run, source, Origin::Pinned)?;
    }
    timeline::position(run, source, at).map(drop)
}

/// Gives a new bucket its base. Returns the snapshot that the fork starts from.
pub(crate) fn attach_fork(run: &mut Run<'_>, bucket: &str, source: &str, at: &Point) -> Result<Taken, Stop> {
    ensure_forkable(run, source, at)?;
    // Without the source's rule, repair would copy the shared bodies to the default placement.
    if let (Some(rule), None) = (query::rule(&run.draft, source)?, query::rule(&run.draft, bucket)?) {
        let mut storage = query::storage(&run.draft)?;
        storage.generation += 1;
        run.draft.put_row(key::storage(), &storage);
        run.draft.put_row(key::rule(bucket), &RuleRow { rule });
    }
    let base = acquire(run, source, at)?;
    let taken = Taken { name: base.snapshot.clone(), position: base.position };
    update(run, bucket, |history| history.base = Some(base))?;
    Ok(taken)
}

pub(super) fn detach(run: &mut Run<'_>, bucket: &str) -> Result<(), Stop> {
    let base = Base { is_settling: true, ..of_fork(run, bucket)? };
    update(run, bucket, |history| history.base = Some(base))
}

pub(super) fn drop_inherited(run: &mut Run<'_>, bucket: &str) -> Result<(), Stop> {
    let base = of_fork(run, bucket)?;
    end(run, bucket, &base)
}

pub(super) fn finish(run: &mut Run<'_>, bucket: &str, id: OrderKey) -> Result<(), Stop> {
    let row = bucket_row(&run.draft, bucket)?;
    let base = row.base().filter(|base| base.id == id && base.is_settling).ok_or(HistoryRefusal::NoSuchBase)?;
    end(run, bucket, base)
}

/// Refuses to delete a bucket that has snapshots, a window or a schedule. A fork gives up its base: what it inherits stays in the
/// source. History rows and marks that are left over are pruned later.
pub(crate) fn before_bucket_deletion(run: &mut Run<'_>, bucket: &str, row: &BucketRow) -> Result<(), Stop> {
    ensure_unconfigured(row)?;
    row.base().map_or(Ok(()), |base| end(run, bucket, base))
}

/// Refuses a bucket that has snapshots, a window or a schedule.
pub(crate) fn ensure_unconfigured(row: &BucketRow) -> Result<(), HistoryRefusal> {
    let is_configured = row.history.as_ref().is_some_and(|history| history.is_configured());
    if is_configured { Err(HistoryRefusal::HasHistory) } else { Ok(()) }
}

/// Removes the base, the window, the schedule and the snapshots of a bucket, unless a snapshot is retained or in use.
pub(crate) fn discard(run: &mut Run<'_>, bucket: &str) -> Result<(), Stop> {
    let row = bucket_row(&run.draft, bucket)?;
    row.base().map_or(Ok(()), |base| end(run, bucket, base))?;
    for (name, snapshot) in history::snapshots(&run.draft, bucket)? {
        snapshot::remove(run, bucket, &name, &snapshot)?;
    }
    update(run, bucket, |history| {
        (history.newest, history.window, history.former, history.schedule) = (None, None, None, None);
    })
}

fn of_fork(run: &Run<'_>, bucket: &str) -> Result<Base, Stop> {
    let row = bucket_row(&run.draft, bucket)?;
    Ok(row.base().filter(|base| base.source != bucket).ok_or(HistoryRefusal::NoSuchBase)?.clone())
}

/// Adds a user to the snapshot at a point. A time is pinned as a snapshot first, unless it already is.
fn acquire(run: &mut Run<'_>, source: &str, at: &Point) -> Result<Base, Stop> {
    let position = timeline::position(run, source, at)?;
    let name = match at {
        Point::Snapshot(name) => name.clone(),
        Point::Time(_) => {
            match history::snapshots(&run.draft, source)?.into_iter().find(|(_, row)| row.position == position) {
                Some((name, _)) => name,
                None => snapshot::take_unnamed(run, source, ("time", Origin::Pinned), position)?.name,
            }
        }
    };
    let mut row = snapshot::load(run, source, &name)?;
    row.users += 1;
    snapshot::store(run, source, &name, &row);
    Ok(Base {
        id: run.order(0),
        source: source.to_owned(),
        snapshot: name,
        position,
        is_settling: false,
        rollback: None,
    })
}

/// Removes the base of a bucket, and releases its snapshot.
fn end(run: &mut Run<'_>, bucket: &str, base: &Base) -> Result<(), Stop> {
    let now = run.timestamp;
    update(run, bucket, |history| {
        history.base = None;
        for window in history.windows_mut() {
            window.gaps.push((base.id.timestamp, now));
            if window.gaps.len() > GAPS_MAX {
                let (start, _) = window.gaps.remove(0);
                window.gaps[0].0 = start;
            }
        }
    })?;
    let mut row = snapshot::load(run, &base.source, &base.snapshot)?;
    row.users = row.users.saturating_sub(1);
    snapshot::store(run, &base.source, &base.snapshot, &row);
    if row.origin == Origin::Pinned && row.users == 0 && !row.is_preserved(now) {
        snapshot::delete(run, &base.source, &base.snapshot)?;
    }
    Ok(())
}
