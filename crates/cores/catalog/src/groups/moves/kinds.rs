//! The kinds of rows that a move carries, by the first byte of their keys.

use types::OrderKey;
use types::groups::{Bookmark, MovedRow, Span};
use types::object::{Placement, PlacementId};
use types::state::{ReadError, Table};

use crate::rows::import::tombstones_since;
use crate::rows::key::{self, moves as place};
use crate::rows::{BodyAt, HoldRow, ObjectRow, PartRow, Row};

pub(crate) const CURRENT: u8 = b'o';
pub(crate) const VERSION: u8 = b'v';
pub(crate) const HOLD: u8 = b'H';
pub(crate) const UPLOAD: u8 = b'u';
pub(crate) const PAST: u8 = b'h';
pub(crate) const SNAPSHOT: u8 = b'S';
pub(crate) const SETTINGS: u8 = b'G';
pub(crate) const TOMBSTONE: u8 = b'I';
pub(crate) const WINDOW: u8 = b'w';
pub(crate) const COMPLETION: u8 = b'c';

/// The stages of the first copy. The queue follows them.
pub(crate) const STAGES: [u8; 10] =
    [CURRENT, VERSION, HOLD, UPLOAD, PAST, SNAPSHOT, SETTINGS, TOMBSTONE, WINDOW, COMPLETION];
/// The stages whose rows a group deletes when it has lost their keys. Retry rows expire, and tombstones name no key.
pub(crate) const CLEARED_STAGES: usize = 7;

/// Whether the first copy is complete, and pages come from the queue.
#[must_use]
pub fn is_following(bookmark: &Bookmark) -> bool {
    usize::from(bookmark.stage) >= STAGES.len()
}

pub(crate) fn table(tag: u8) -> Table {
    if matches!(tag, WINDOW | COMPLETION) { Table::Retry } else { Table::Catalog }
}

pub(crate) fn prefix(tag: u8, (bucket, created): (&str, OrderKey)) -> Vec<u8> {
    if tag == TOMBSTONE { tombstones_since(created) } else { place::rows_of(tag, bucket) }
}

/// The key of the reference that keeps a pinned body.
pub(crate) fn pin_reference(body: PlacementId) -> Vec<u8> {
    key::reference(body, OrderKey::default(), place::PIN_NUMBER)
}

/// The object key in the key of a row; `None` for a row of the whole bucket.
pub(crate) fn object_of(row: &[u8]) -> Result<Option<String>, ReadError> {
    Ok(match row.first().copied().unwrap_or_default() {
        CURRENT | WINDOW => Some(key::read_object(row)?.1),
        VERSION | HOLD | UPLOAD | PAST | COMPLETION => Some(key::read_upload(row)?.1),
        _ => None,
    })
}

/// Whether a row moves with a span of a bucket. Tombstones hide their keys, so every span takes all of them.
pub(crate) fn belongs(row: &[u8], bucket: (&str, OrderKey), span: Span) -> Result<bool, ReadError> {
    let Some(tag) = row.first().copied().filter(|tag| STAGES.contains(tag) && row.starts_with(&prefix(*tag, bucket)))
    else {
        return Ok(false);
    };
    Ok(span == Span::ALL || tag == TOMBSTONE || object_of(row)?.is_some_and(|object| span.holds(&object)))
}

/// The version whose bytes a row owns.
pub(crate) fn owned_version(tag: u8, value: &[u8]) -> Result<Option<ObjectRow>, ReadError> {
    match tag {
        _ if value.is_empty() => Ok(None),
        CURRENT | VERSION => ObjectRow::from_value(value).map(Some),
        HOLD => Ok(HoldRow::from_value(value)?.retired),
        _ => Ok(None),
    }
}

pub(crate) fn owned_placements(row: &MovedRow) -> Result<Vec<Placement>, ReadError> {
    let tag = row.key.0.first().copied().unwrap_or_default();
    let mut bodies = Vec::from_iter(owned_version(tag, &row.value.0)?.map(|version| version.body));
    for (_, part, _) in &row.parts {
        bodies.push(PartRow::from_value(&part.0)?.body);
    }
    let placed = |body| if let BodyAt::Placed(placement) = body { Some(placement) } else { None };
    Ok(bodies.into_iter().filter_map(placed).collect())
}
