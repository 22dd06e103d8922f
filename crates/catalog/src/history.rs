//! Reading the history of a bucket: snapshots, past objects, inherited objects, differences, and the work that is left for
//! background jobs. `docs/formats/history.md` describes the rows and the rules.
//!
//! A *position* is an order key. A bucket at a position holds the writes that are ordered before it. Resolve a position and read at
//! it from the same view of the state, because the history rows may be pruned in between otherwise.

mod diff;
mod pending;
pub(crate) mod record;
mod remote;
mod settings;
pub(crate) mod view;

pub(crate) use diff::is_same;
pub use diff::{Diff, DiffEntry, DiffPage, diff};
pub(crate) use pending::Needs;
pub use pending::{
    KeysPage, PruneCursor, PrunePage, is_tick_due, pending_seals, prune_candidates, settle_candidates, settles_for,
};
pub use remote::{RemoteRollback, remote_rollback};
pub(crate) use settings::NO_SETTINGS_AT_A_TIME;
pub use settings::{current_settings, snapshot_settings};

use core::ops::ControlFlow;

use types::attributes::CannedAcl;
use types::command::{VersionSelector, Versioning};
use types::history::{HistoryRefusal, Point, is_snapshot_name};
use types::state::{ReadError, StateRead};
use types::{OrderKey, Refusal};

use crate::check::is_bucket_name;
use crate::query::{self, ListObjects, ListVersions, Listed, ObjectsPage, VersionsPage};
use crate::rows::{Base, BucketRow, ObjectRow, Row, SnapshotRow, key};
use view::View;

/// A snapshot.
pub fn snapshot(state: &dyn StateRead, bucket: &str, name: &str) -> Result<Option<SnapshotRow>, ReadError> {
    if !is_bucket_name(bucket) || !is_snapshot_name(name) {
        return Ok(None);
    }
    query::row(state, &key::history::snapshot(bucket, name))
}

/// The snapshots of a bucket, oldest position first.
pub fn snapshots(state: &dyn StateRead, bucket: &str) -> Result<Vec<(String, SnapshotRow)>, ReadError> {
    let mut found = Vec::new();
    if is_bucket_name(bucket) {
        query::visit_prefix(state, &key::history::snapshot(bucket, ""), |place, value| {
            found.push((key::history::read_named(place)?.1, SnapshotRow::from_value(value)?));
            Ok(ControlFlow::Continue(()))
        })?;
    }
    found.sort_by_key(|(_, row)| row.position);
    Ok(found)
}

/// The forks that read from a bucket, by name.
pub fn forks(state: &dyn StateRead, bucket: &str) -> Result<Vec<(String, Base)>, ReadError> {
    let with_base = query::buckets(state)?.into_iter().filter_map(|(name, row)| Some((name, row.history?.base?)));
    Ok(with_base.filter(|(name, base)| base.source == bucket && name != bucket).collect())
}

/// The position of a point, or why it cannot be read. For a time, the caller must ensure that the state has every write up to it.
pub fn resolve(state: &dyn StateRead, bucket: &str, point: &Point) -> Result<Result<OrderKey, Refusal>, ReadError> {
    let Some(row) = query::bucket(state, bucket)? else { return Ok(Err(Refusal::NoSuchBucket)) };
    if let Err(refusal) = row.ensure_unsharded() {
        return Ok(Err(refusal));
    }
    let position = match point {
        Point::Snapshot(name) => {
            snapshot(state, bucket, name)?.map(|snapshot| snapshot.position).ok_or(HistoryRefusal::NoSuchSnapshot)
        }
        Point::Time(time) if row.history.is_some_and(|history| history.covers(*time)) => Ok(OrderKey::block(*time)),
        Point::Time(_) => Err(HistoryRefusal::TimeUnavailable),
    };
    Ok(position.map_err(Refusal::from))
}

/// The object that a key had at a position, without its ACL and locks. It is never a delete marker.
pub fn object_at(
    state: &dyn StateRead,
    bucket: &str,
    key: &str,
    position: OrderKey,
) -> Result<Option<ObjectRow>, ReadError> {
    if !query::possible(bucket, key) {
        return Ok(None);
    }
    Ok(row_at(state, bucket, key, position)?.map(without_access))
}

/// Like [`query::visit_objects`], at a position. The rows are as they were stored: their ACLs and locks must not be used.
pub fn visit_objects_at(
    state: &dyn StateRead,
    list: &ListObjects<'_>,
    position: OrderKey,
    visit: &mut dyn FnMut(Listed<'_>),
) -> Result<Option<String>, ReadError> {
    query::visit_stored_objects(&View::at(state, list.bucket, position), list, visit)
}

/// Like [`query::list_objects`], at a position.
pub fn list_objects_at(
    state: &dyn StateRead,
    list: &ListObjects<'_>,
    position: OrderKey,
) -> Result<ObjectsPage, ReadError> {
    let mut page = ObjectsPage::default();
    page.next = visit_objects_at(state, list, position, &mut |entry| match entry {
        Listed::Object(key, row) => page.objects.push((key.to_owned(), without_access(row.clone()))),
        Listed::Prefix(prefix) => page.prefixes.push(prefix.to_owned()),
    })?;
    Ok(page)
}

/// Like [`query::list_versions`], at a position. Each key has one version: the one that was current.
pub fn list_versions_at(
    state: &dyn StateRead,
    list: &ListVersions<'_>,
    position: OrderKey,
) -> Result<VersionsPage, ReadError> {
    Ok(list_objects_at(state, &list.of_objects(), position)?.into())
}

/// Visits the objects of a bucket at a position whose keys are above `after`, in key order, until `visit` breaks.
pub fn each_object_at(
    state: &dyn StateRead,
    bucket: &str,
    position: OrderKey,
    after: Option<&str>,
    mut visit: impl FnMut(&str, ObjectRow) -> ControlFlow<()>,
) -> Result<(), ReadError> {
    if !is_bucket_name(bucket) {
        return Ok(());
    }
    let (start, end) = view::bounds(bucket, "", after);
    query::visit_range(&View::at(state, bucket, position), (&start, &end), |place, value| {
        let row = ObjectRow::from_value(value)?;
        Ok(if row.marker { ControlFlow::Continue(()) } else { visit(&key::read_object(place)?.1, without_access(row)) })
    })
}

/// A version of an object in a bucket that may have a base.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Found {
    /// The version. A stored one may be a delete marker.
    pub row: ObjectRow,
    /// It comes from the base, and depends on the slot of the key in the source bucket.
    pub is_inherited: bool,
}

/// Like [`query::object`], for a caller that has the row of the bucket.
pub fn live_object(
    state: &dyn StateRead,
    bucket: &str,
    row: &BucketRow,
    key: &str,
    version: Option<VersionSelector>,
) -> Result<Option<Found>, ReadError> {
    let stored = || -> Result<Option<Found>, ReadError> {
        Ok(query::stored_object(state, bucket, key, version)?.map(|row| Found { row, is_inherited: false }))
    };
    let Some(base) = row.base().filter(|_| query::possible(bucket, key)) else { return stored() };
    if record::is_marked(state, bucket, key, base)? {
        return stored();
    }
    let from_base = row_at(state, &base.source, key, base.position)?
        .map(|old| Found { row: inherited(old, base.source != bucket), is_inherited: true })
        .filter(|found| version.is_none_or(|version| version == found.row.selector()));
    // A rollback leaves the stored versions of a versioned bucket below the restored one.
    Ok(match version.filter(|_| row.versioning != Versioning::Off) {
        None => from_base,
        Some(VersionSelector::Null) => from_base.or(stored()?),
        Some(VersionSelector::Id(_)) => stored()?.or(from_base),
    })
}

/// The object that a key had at a position, as it was stored.
pub(crate) fn row_at(
    state: &dyn StateRead,
    bucket: &str,
    key: &str,
    position: OrderKey,
) -> Result<Option<ObjectRow>, ReadError> {
    // The current row is read first. If a write replaces it meanwhile, the second read finds its history row.
    let current = query::row(state, &key::object(bucket, key))?;
    let past = record::first_after(state, bucket, key, position)?;
    Ok(past.map(|(_, row)| row).or(current).filter(|row| !row.marker && row.order <= position))
}

/// A past row as a rollback, a restore or a fork brings it back. Old locks are dropped. A fork is unversioned, and an ACL that
/// the source's rules override must not take effect in it.
pub(crate) fn inherited(mut row: ObjectRow, is_fork: bool) -> ObjectRow {
    (row.attributes.retention, row.attributes.legal_hold, row.null_below) = (None, None, None);
    if is_fork {
        (row.null, row.attributes.acl) = (true, CannedAcl::Private);
    }
    row
}

fn without_access(row: ObjectRow) -> ObjectRow {
    let mut row = inherited(row, false);
    row.attributes.acl = CannedAcl::Private;
    row
}
