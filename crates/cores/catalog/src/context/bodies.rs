//! Adding and removing the rows that hold a body or refer to its chunks.

use types::limits::PLACEMENT_AGE_NS_MAX;
use types::object::Body;
use types::state::{ReadError, Table};
use types::{OrderKey, Refusal, Timestamp};

use crate::draft::Draft;
use crate::query::part_rows;
use crate::rows::key::{self, body_key};
use crate::rows::{BodyAt, ObjectRow, PartRow};

/// A body must have been placed so recently that collection cannot have taken it: it takes nothing younger
/// than twice that age. A placing clock far ahead would void that bound, so it is refused alike.
pub(crate) fn check_age(body: &Body, now: Timestamp) -> Result<(), Refusal> {
    let Body::Placed(placement) = body else { return Ok(()) };
    let fresh = placement.placed_at >= now.minus_ns(PLACEMENT_AGE_NS_MAX)
        && placement.placed_at <= now.plus_ns(PLACEMENT_AGE_NS_MAX);
    if fresh { Ok(()) } else { Err(Refusal::PlacementTooOld) }
}

/// Keeps the bytes of a body, or a reference to them, for what `order` writes.
pub(crate) fn attach(draft: &mut Draft<'_>, body: &Body, order: OrderKey, number: u16) -> BodyAt {
    match body {
        Body::Inline(bytes) if bytes.is_empty() => BodyAt::Nothing,
        Body::Inline(bytes) => {
            draft.put(Table::Bodies, body_key(order, number), bytes.clone());
            BodyAt::Inline
        }
        Body::Placed(placement) => {
            draft.put(Table::Catalog, key::reference(placement.id, order, number), bytes::Bytes::new());
            BodyAt::Placed(placement.clone())
        }
    }
}

/// Removes what holds, or refers to, the bytes of a version.
pub(crate) fn remove_bytes(draft: &mut Draft<'_>, row: &ObjectRow) -> Result<(), ReadError> {
    if let BodyAt::Parts(holder) = row.body {
        for (number, part) in part_rows(draft, holder)? {
            remove_part(draft, holder, number, &part);
        }
        draft.delete(Table::Catalog, key::part_index(holder));
    } else {
        detach(draft, &row.body, row.order, 0);
    }
    Ok(())
}

/// Removes a part row and its bytes.
pub(crate) fn remove_part(draft: &mut Draft<'_>, holder: OrderKey, number: u16, part: &PartRow) {
    detach(draft, &part.body, part.order, number);
    draft.delete(Table::Catalog, key::part(holder, number));
}

/// Removes the inline bytes, or the reference to the placement, of a body that `order` wrote.
fn detach(draft: &mut Draft<'_>, body: &BodyAt, order: OrderKey, number: u16) {
    match body {
        BodyAt::Inline => draft.delete(Table::Bodies, body_key(order, number)),
        BodyAt::Placed(placement) => draft.delete(Table::Catalog, key::reference(placement.id, order, number)),
        BodyAt::Nothing | BodyAt::Parts(_) => {}
    }
}
