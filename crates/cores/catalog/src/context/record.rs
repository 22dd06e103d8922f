//! The per-key rows of history: history rows, the holds that keep their bytes, and settle marks.
//!
//! A write to a bucket without history calls these functions too. They read and write nothing for it.

use types::OrderKey;
use types::state::{ReadError, StateRead, Table};

use super::bodies;
use crate::draft::Draft;
use crate::query::{Name, first_after, is_marked};
use crate::rows::{Base, BodyAt, HoldRow, MarkRow, ObjectRow, key};

/// Records the current row of a key before a write replaces, changes or removes it, if a snapshot or the window needs the row.
pub(crate) fn change(draft: &mut Draft<'_>, name: Name<'_>, current: &ObjectRow) -> Result<(), ReadError> {
    let Some((history, until)) = name.history else { return Ok(()) };
    if history.kept_window().is_none() {
        let Some(newest) = history.newest.filter(|newest| current.order <= *newest) else { return Ok(()) };
        // An old version may change or become current again any number of times. Snapshots only read the first change.
        if first_after(draft, name.bucket, name.key, newest)?.is_some() {
            return Ok(());
        }
    }
    draft.put_row(key::history::past(name.bucket, name.key, until), current);
    if current.body != BodyAt::Nothing {
        let place = key::history::hold(name.bucket, name.key, current.order);
        let mut hold: HoldRow = draft.row(&place)?.unwrap_or_default();
        hold.rows += 1;
        draft.put_row(place, &hold);
    }
    Ok(())
}

/// Hands the bytes of a version that leaves the bucket to its hold. Returns whether it has one.
pub(super) fn take_over(draft: &mut Draft<'_>, name: Name<'_>, version: &ObjectRow) -> Result<bool, ReadError> {
    if name.history.is_none() {
        return Ok(false);
    }
    let place = key::history::hold(name.bucket, name.key, version.order);
    let Some(hold) = draft.row::<HoldRow>(&place)? else { return Ok(false) };
    draft.put_row(place, &HoldRow { retired: Some(version.clone()), ..hold });
    Ok(true)
}

/// Removes a history row. The bytes of a version that has left the bucket go with its last history row.
pub(crate) fn remove(draft: &mut Draft<'_>, name: Name<'_>, until: OrderKey, row: &ObjectRow) -> Result<(), ReadError> {
    draft.delete(Table::Catalog, key::history::past(name.bucket, name.key, until));
    if row.body == BodyAt::Nothing {
        return Ok(());
    }
    let place = key::history::hold(name.bucket, name.key, row.order);
    let hold: HoldRow = draft.row(&place)?.ok_or_else(|| ReadError("a history row has no hold".to_owned()))?;
    if hold.rows > 1 {
        draft.put_row(place, &HoldRow { rows: hold.rows - 1, ..hold });
        return Ok(());
    }
    draft.delete(Table::Catalog, place);
    hold.retired.map_or(Ok(()), |version| bodies::remove_bytes(draft, &version))
}

/// Whether a key still reads from the base of its bucket.
pub(crate) fn is_unsettled(state: &dyn StateRead, name: Name<'_>) -> Result<bool, ReadError> {
    base_of(name).map_or(Ok(false), |base| Ok(!is_marked(state, name.bucket, name.key, base)?))
}

/// Makes a key read from its stored rows, if the bucket has a base.
pub(crate) fn mark_settled(draft: &mut Draft<'_>, name: Name<'_>) {
    if let Some(base) = base_of(name) {
        draft.put_row(key::history::mark(name.bucket, name.key), &MarkRow { base: base.id });
    }
}

fn base_of(name: Name<'_>) -> Option<&Base> {
    name.history?.0.base.as_ref()
}
