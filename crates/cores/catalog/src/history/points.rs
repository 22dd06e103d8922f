//! The snapshots and forks of a bucket, and the position of a point in its history.

use core::ops::ControlFlow;

use types::history::{HistoryRefusal, Origin, Point, is_snapshot_name};
use types::state::{ReadError, StateRead};
use types::{OrderKey, Refusal};

use crate::check::is_bucket_name;
use crate::logic::LOGIC_WITH_FORK_ERASURE;
use crate::query;
use crate::rows::{Base, Row, SnapshotRow, key};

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
    if snapshots(state, bucket)?.iter().all(|(_, row)| row.users == 0) {
        return Ok(Vec::new());
    }
    let with_base = query::buckets(state)?.into_iter().filter_map(|(name, row)| Some((name, row.history?.base?)));
    Ok(with_base.filter(|(name, base)| base.source == bucket && name != bucket).collect())
}

/// The value of [`types::command::Erase::spans_forks`] for a bucket, at the cluster version `logic`.
pub fn erasure_spans_forks(state: &dyn StateRead, bucket: &str, logic: u32) -> Result<bool, ReadError> {
    if logic < LOGIC_WITH_FORK_ERASURE {
        return Ok(false);
    }
    let row = query::bucket(state, bucket)?.unwrap_or_default();
    let is_fork = row.base().is_some_and(|base| base.source != bucket);
    // The progress of a copy in another store can name the key, and belongs to another slot.
    Ok(is_fork || row.replication.is_some() || !forks(state, bucket)?.is_empty())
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

/// Whether a point is the snapshot that undoes a rollback.
pub(crate) fn is_undo(state: &dyn StateRead, bucket: &str, point: &Point) -> Result<bool, ReadError> {
    let Point::Snapshot(name) = point else { return Ok(false) };
    Ok(snapshot(state, bucket, name)?.is_some_and(|row| row.origin == Origin::Undo))
}
