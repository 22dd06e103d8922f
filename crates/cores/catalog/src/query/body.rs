//! Where the bytes of an object are.

use core::ops::{ControlFlow, Range};

use bytes::Bytes;
use types::OrderKey;
use types::object::{Placement, SealedKey};
use types::state::{ReadError, StateRead, Table};

use super::scan;
use crate::rows::key::{self, BODY_KEY_LEN, body_key};
use crate::rows::{BodyAt, ObjectRow, PartIndexRow, PartRow, Row};

/// A run of an object's bytes that lies in one place.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Segment {
    /// Where it starts in the object, in bytes.
    pub offset: u64,
    /// Length in bytes, at least 1.
    pub len: u64,
    /// Content digest of the segment.
    pub digest: [u8; 32],
    /// Where it is.
    pub at: SegmentAt,
    /// What it is encrypted with, if it is.
    pub sealed_key: Option<SealedKey>,
}

/// Where a segment is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SegmentAt {
    /// In [`Table::Bodies`], under this key.
    Inline([u8; BODY_KEY_LEN]),
    /// In the vaults.
    Placed(Placement),
}

/// The parts of an object that was uploaded in parts; `None` for others.
pub fn parts(state: &dyn StateRead, object: &ObjectRow) -> Result<Option<PartIndexRow>, ReadError> {
    let BodyAt::Parts(holder) = object.body else { return Ok(None) };
    scan::row(state, &key::part_index(holder))?.map(Some).ok_or_else(|| missing("part index"))
}

/// The rows of the parts under a holder ([`BodyAt::Parts`]) with their numbers, in order.
pub fn part_rows(state: &dyn StateRead, holder: OrderKey) -> Result<Vec<(u16, PartRow)>, ReadError> {
    let mut found = Vec::new();
    scan::visit_prefix(state, &key::parts(holder), |place, value| {
        found.push((key::read_part(place)?.1, PartRow::from_value(value)?));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

/// The segments that a range of an object's bytes touches, in order. Each is whole: the first and the last may
/// reach over the range's ends. What the range has beyond the object is ignored.
pub fn layout(state: &dyn StateRead, object: &ObjectRow, range: Range<u64>) -> Result<Vec<Segment>, ReadError> {
    let whole = |at| {
        let sealed_key = object.sealed_key.clone();
        vec![Segment { offset: 0, len: object.len, digest: object.digest, at, sealed_key }]
    };
    if range.start >= range.end.min(object.len) {
        return Ok(Vec::new());
    }
    match &object.body {
        BodyAt::Nothing => Ok(Vec::new()),
        BodyAt::Inline => Ok(whole(SegmentAt::Inline(body_key(object.order, 0)))),
        BodyAt::Placed(placement) => Ok(whole(SegmentAt::Placed(placement.clone()))),
        BodyAt::Parts(holder) => {
            let index = parts(state, object)?.ok_or_else(|| missing("part index"))?;
            let mut segments = Vec::new();
            let mut offset = 0;
            for part in index.parts {
                let end = offset + part.len;
                if part.len > 0 && offset < range.end && end > range.start {
                    let row: PartRow =
                        scan::row(state, &key::part(*holder, part.number))?.ok_or_else(|| missing("part"))?;
                    let at = match row.body {
                        BodyAt::Inline => SegmentAt::Inline(body_key(row.order, part.number)),
                        BodyAt::Placed(placement) => SegmentAt::Placed(placement),
                        BodyAt::Nothing | BodyAt::Parts(_) => return Err(missing("body of a part")),
                    };
                    let (len, digest, sealed_key) = (part.len, row.digest, row.sealed_key);
                    segments.push(Segment { offset, len, digest, at, sealed_key });
                }
                offset = end;
            }
            Ok(segments)
        }
    }
}

/// The inline bytes of a segment or object: the row of this key ([`ObjectRow::body_key`], [`SegmentAt::Inline`]).
pub fn inline_body(state: &dyn StateRead, body_key: &[u8; BODY_KEY_LEN]) -> Result<Bytes, ReadError> {
    state.get(Table::Bodies, body_key)?.ok_or_else(|| ReadError("an inline body is missing".to_owned()))
}

fn missing(what: &str) -> ReadError {
    ReadError(format!("the {what} of an object is missing"))
}
