//! The versions of one key: which row is current, which are below it, and what goes when one goes.
//!
//! Whoever has any version has a current row; it is the newest. At most one version is `null`: the current
//! one, or the noncurrent one that the current row names in `null_below`.
//!
//! Every version that goes, goes here; what is locked is refused before anything is changed. In a bucket with history, the current
//! row is recorded before it changes ([`record`]).

use core::ops::ControlFlow;

use types::OrderKey;
use types::command::Versioning;
use types::state::{ReadError, StateRead, Table};

use super::bodies::remove_bytes;
use super::record;
use super::stop::Stop;
use crate::draft::Draft;
use crate::lock::Removal;
use crate::query::Name;
use crate::rows::import::{TombstoneRow, tombstone_key};
use crate::rows::{BucketRow, ObjectRow, Row, key};

/// The current row, which may be a delete marker. A key that still reads from the bucket's base is refused.
pub(crate) fn current(draft: &Draft<'_>, name: Name<'_>) -> Result<Option<ObjectRow>, Stop> {
    if record::is_unsettled(draft, name)? {
        return Err(Stop::Unsettled);
    }
    Ok(draft.row(key::object_on_stack(name.bucket, name.key).as_ref())?)
}

/// Makes `new` the current version, over `current`, as the versioning of the bucket has it.
pub(crate) fn write(
    draft: &mut Draft<'_>,
    name: Name<'_>,
    versioning: Versioning,
    current: Option<ObjectRow>,
    mut new: ObjectRow,
) -> Result<(), Stop> {
    // Buckets with locks are versioned for good, so nothing locked is ever replaced. Should that change, it is refused here.
    let replacement = Removal { now: new.order.timestamp, bypass: false };
    new.null = versioning != Versioning::Enabled;
    new.null_below = None;
    let mut replaced = None;
    if let Some(current) = current {
        record::change(draft, name, &current)?;
        if new.null && current.null {
            replacement.check(&current.attributes)?;
            retire(draft, name, &current)?;
            replaced = Some(current);
        } else {
            let below = if current.null { Some(current.order) } else { current.null_below };
            if let Some(order) = below.filter(|_| new.null) {
                replaced = remove_below(draft, name, order, replacement)?;
            } else {
                new.null_below = below;
            }
            demote(draft, name, current);
        }
    }
    if let Some(replaced) = replaced.filter(|_| new.origin().is_none()) {
        note_removal(draft, name, &replaced)?;
    }
    draft.put_row(key::object_on_stack(name.bucket, name.key), &new);
    Ok(())
}

/// Removes a version for good, unless it is locked. `version` is one that [`crate::query::named_version`] gave, or the current row.
pub(crate) fn remove(
    draft: &mut Draft<'_>,
    name: Name<'_>,
    mut current: ObjectRow,
    version: OrderKey,
    removal: Removal,
) -> Result<(), Stop> {
    if version != current.order {
        if let Some(removed) = remove_below(draft, name, version, removal)? {
            note_removal(draft, name, &removed)?;
        }
        if current.null_below == Some(version) {
            current.null_below = None;
            draft.put_row(key::object(name.bucket, name.key), &current);
        }
        return Ok(());
    }
    removal.check(&current.attributes)?;
    note_removal(draft, name, &current)?;
    record::change(draft, name, &current)?;
    retire(draft, name, &current)?;
    match newest_below(draft, name, current.order)? {
        None => draft.delete(Table::Catalog, key::object(name.bucket, name.key)),
        Some(mut next) => {
            draft.delete(Table::Catalog, key::version(name.bucket, name.key, next.order));
            next.null_below = current.null_below.filter(|order| *order != next.order);
            draft.put_row(key::object(name.bucket, name.key), &next);
        }
    }
    Ok(())
}

/// Stores a version whose attributes have changed. `current` names the current version of the key.
pub(crate) fn replace(draft: &mut Draft<'_>, name: Name<'_>, current: OrderKey, row: &ObjectRow) {
    let is_current = row.order == current;
    let place =
        if is_current { key::object(name.bucket, name.key) } else { key::version(name.bucket, name.key, row.order) };
    draft.put_row(place, row);
}

/// Whether the key has more than its current version.
pub(crate) fn has_below(draft: &Draft<'_>, name: Name<'_>) -> Result<bool, ReadError> {
    draft.any(Table::Catalog, &key::versions_of(name.bucket, name.key))
}

fn demote(draft: &mut Draft<'_>, name: Name<'_>, mut row: ObjectRow) {
    row.null_below = None;
    draft.put_row(key::version(name.bucket, name.key, row.order), &row);
}

/// Seeks from the current version. From the start of the key, the scan would pass every newer version that has been removed.
fn newest_below(draft: &Draft<'_>, name: Name<'_>, current: OrderKey) -> Result<Option<ObjectRow>, ReadError> {
    let start = key::version(name.bucket, name.key, current);
    let end = key::successor(&key::versions_of(name.bucket, name.key));
    let mut found = None;
    draft.scan(Table::Catalog, &start, &end, &mut |_, value| {
        found = Some(ObjectRow::from_value(value));
        ControlFlow::Break(())
    })?;
    found.transpose()
}

fn remove_below(
    draft: &mut Draft<'_>,
    name: Name<'_>,
    order: OrderKey,
    removal: Removal,
) -> Result<Option<ObjectRow>, Stop> {
    let place = key::version(name.bucket, name.key, order);
    let found = draft.row::<ObjectRow>(&place)?;
    if let Some(row) = &found {
        removal.check(&row.attributes)?;
        retire(draft, name, row)?;
        draft.delete(Table::Catalog, place);
    }
    Ok(found)
}

/// Removes the bytes of a version that goes, unless history rows need them.
fn retire(draft: &mut Draft<'_>, name: Name<'_>, row: &ObjectRow) -> Result<(), ReadError> {
    if record::take_over(draft, name, row)? { Ok(()) } else { remove_bytes(draft, row) }
}

/// Notes that a version is removed, so that no later import brings it back.
fn note_removal(draft: &mut Draft<'_>, name: Name<'_>, row: &ObjectRow) -> Result<(), ReadError> {
    let Some(origin) = row.origin() else { return Ok(()) };
    let Some(bucket) = draft.row::<BucketRow>(&key::bucket(name.bucket))? else { return Ok(()) };
    let place = tombstone_key(&bucket, name.key);
    let before = draft.row::<TombstoneRow>(&place)?.map_or(0, |row| row.modified_ms);
    draft.put_row(place, &TombstoneRow { modified_ms: before.max(origin.modified_ms), is_revived: false });
    Ok(())
}
