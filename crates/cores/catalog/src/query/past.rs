//! What one key held at an earlier position, and whether it still reads from a base.

use core::ops::ControlFlow;

use types::OrderKey;
use types::attributes::CannedAcl;
use types::state::{ReadError, StateRead};

use super::scan;
use crate::rows::{Base, MarkRow, ObjectRow, Row, key};

/// The object that a key had at a position, as it was stored.
pub(crate) fn row_at(
    state: &dyn StateRead,
    bucket: &str,
    key: &str,
    position: OrderKey,
) -> Result<Option<ObjectRow>, ReadError> {
    // The current row is read first. If a write replaces it meanwhile, the second read finds its history row.
    let current = scan::row(state, &key::object(bucket, key))?;
    let past = first_after(state, bucket, key, position)?;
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

/// The first history row of a key that was written after a position, and the write that made it.
pub(crate) fn first_after(
    state: &dyn StateRead,
    bucket: &str,
    object: &str,
    position: OrderKey,
) -> Result<Option<(OrderKey, ObjectRow)>, ReadError> {
    let mut start = key::history::past(bucket, object, position);
    start.push(0);
    let mut found = None;
    scan::visit_range(state, (&start, &key::successor(&key::history::past_of(bucket, object))), |place, value| {
        found = Some((key::history::read(place)?.2, ObjectRow::from_value(value)?));
        Ok(ControlFlow::Break(()))
    })?;
    Ok(found)
}

/// Whether a key has a settle mark for this base. Marks for earlier bases stay until they are pruned.
pub(crate) fn is_marked(state: &dyn StateRead, bucket: &str, object: &str, base: &Base) -> Result<bool, ReadError> {
    Ok(scan::row::<MarkRow>(state, &key::history::mark(bucket, object))?.is_some_and(|mark| mark.base == base.id))
}
