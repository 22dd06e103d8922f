//! The versions of one key: which row is current, which are below it, and what goes when one goes.
//!
//! Whoever has any version has a current row; it is the newest. At most one version is `null`: the current
//! one, or the noncurrent one that the current row names in `null_below`.
//!
//! Every version that goes, goes here; what is locked is refused before anything is changed. In a bucket with history, the current
//! row is recorded before it changes ([`record`]).

use core::ops::ControlFlow;

use types::OrderKey;
use types::command::{VersionSelector, Versioning};
use types::state::{ReadError, Table};

use crate::draft::Draft;
use crate::execute::Stop;
use crate::history::record;
use crate::import;
use crate::lock::Removal;
use crate::rows::{BodyAt, BucketRow, History, ObjectRow, PartRow, Row, body_key, key};

/// A key of a bucket.
#[derive(Clone, Copy)]
pub(crate) struct Name<'a> {
    pub(crate) bucket: &'a str,
    pub(crate) key: &'a str,
    /// The history of the bucket, if it has one, and the order key under which a change of the key is recorded there.
    pub(crate) history: Option<(&'a History, OrderKey)>,
}

impl<'a> Name<'a> {
    /// A key as the write `order` reads and changes it.
    pub(crate) fn of(row: &'a BucketRow, bucket: &'a str, key: &'a str, order: OrderKey) -> Self {
        Self { bucket, key, history: row.history.as_deref().map(|history| (history, order)) }
    }

    /// The stored versions of a key, without regard to a base. Changes are not recorded.
    pub(crate) fn stored(bucket: &'a str, key: &'a str) -> Self {
        Self { bucket, key, history: None }
    }
}

/// The current row, which may be a delete marker. A key that still reads from the bucket's base is refused.
pub(crate) fn current(draft: &Draft<'_>, name: Name<'_>) -> Result<Option<ObjectRow>, Stop> {
    if record::is_unsettled(draft, name)? {
        return Err(Stop::Unsettled);
    }
    Ok(draft.row(&key::object(name.bucket, name.key))?)
}

/// The version that a client names, given the current row.
pub(crate) fn named(
    draft: &Draft<'_>,
    name: Name<'_>,
    current: Option<&ObjectRow>,
    version: VersionSelector,
) -> Result<Option<ObjectRow>, ReadError> {
    let Some(current) = current else { return Ok(None) };
    if current.selector() == version {
        return Ok(Some(current.clone()));
    }
    let order = match version {
        VersionSelector::Id(order) => order,
        VersionSelector::Null => match current.null_below {
            Some(order) => order,
            None => return Ok(None),
        },
    };
    let row: Option<ObjectRow> = draft.row(&key::version(name.bucket, name.key, order))?;
    Ok(row.filter(|row| row.selector() == version))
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
        import::note_removal(draft, name, &replaced)?;
    }
    draft.put_row(key::object(name.bucket, name.key), &new);
    Ok(())
}

/// Removes a version for good, unless it is locked. `version` is one that [`named`] gave, or the current row.
pub(crate) fn remove(
    draft: &mut Draft<'_>,
    name: Name<'_>,
    mut current: ObjectRow,
    version: OrderKey,
    removal: Removal,
) -> Result<(), Stop> {
    if version != current.order {
        if let Some(removed) = remove_below(draft, name, version, removal)? {
            import::note_removal(draft, name, &removed)?;
        }
        if current.null_below == Some(version) {
            current.null_below = None;
            draft.put_row(key::object(name.bucket, name.key), &current);
        }
        return Ok(());
    }
    removal.check(&current.attributes)?;
    import::note_removal(draft, name, &current)?;
    record::change(draft, name, &current)?;
    retire(draft, name, &current)?;
    match newest_below(draft, name)? {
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

fn newest_below(draft: &Draft<'_>, name: Name<'_>) -> Result<Option<ObjectRow>, ReadError> {
    let mut found = None;
    draft.scan_prefix(Table::Catalog, &key::versions_of(name.bucket, name.key), &mut |_, value| {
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

/// Removes what holds, or refers to, the bytes of a version.
pub(crate) fn remove_bytes(draft: &mut Draft<'_>, row: &ObjectRow) -> Result<(), ReadError> {
    if let BodyAt::Parts(holder) = row.body {
        for (number, part) in parts(draft, holder)? {
            remove_part(draft, holder, number, &part);
        }
        draft.delete(Table::Catalog, key::part_index(holder));
    } else {
        detach(draft, &row.body, row.order, 0);
    }
    Ok(())
}

/// All parts under a holder, in rising order of number.
pub(crate) fn parts(draft: &Draft<'_>, holder: OrderKey) -> Result<Vec<(u16, PartRow)>, ReadError> {
    let mut found: Result<Vec<(u16, PartRow)>, ReadError> = Ok(Vec::new());
    draft.scan_prefix(Table::Catalog, &key::parts(holder), &mut |place, value| {
        let part = key::read_part(place).and_then(|(_, number)| Ok((number, PartRow::from_value(value)?)));
        match (&mut found, part) {
            (Ok(parts), Ok(part)) => parts.push(part),
            (_, Err(error)) => found = Err(error),
            (Err(_), Ok(_)) => {}
        }
        if found.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    found
}

/// Removes a part row and its bytes.
pub(crate) fn remove_part(draft: &mut Draft<'_>, holder: OrderKey, number: u16, part: &PartRow) {
    detach(draft, &part.body, part.order, number);
    draft.delete(Table::Catalog, key::part(holder, number));
}

/// Removes the inline bytes, or the reference to the placement, of a body that `order` wrote.
fn detach(draft: &mut Draft<'_>, body: &BodyAt, order: OrderKey, number: u16) {
    match body {
        BodyAt::Inline => draft.delete(Table::Bodies, body_key(order, number).to_vec()),
        BodyAt::Placed(placement) => draft.delete(Table::Catalog, key::reference(placement.id, order, number)),
        BodyAt::Nothing | BodyAt::Parts(_) => {}
    }
}
