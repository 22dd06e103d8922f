//! Visits the rows that describe a body. Unlike [`query::each_body`] it joins no rows, so it also works on a segment of a
//! backup, and finds a part that has lost its object.

use core::ops::ControlFlow;

use bodies::chunk::content_digest;
use catalog::query::{self, ObjectPlace};
use catalog::rows::{BodyAt, ObjectRow, PartRow, SegmentRow, body_key};
use types::OrderKey;
use types::state::{ReadError, StateRead};

/// A body as a row describes it.
pub(crate) struct Described<'a> {
    pub(crate) owner: Owner<'a>,
    pub(crate) order: OrderKey,
    /// Zero unless it is a part.
    pub(crate) number: u16,
    pub(crate) len: u64,
    pub(crate) digest: [u8; 32],
    pub(crate) at: &'a BodyAt,
}

impl Described<'_> {
    /// Whether it is an inline body that is missing, cannot be read, or does not match its digest.
    pub(crate) fn is_damaged_inline(&self, rows: &dyn StateRead) -> bool {
        let read = || query::inline_body(rows, &body_key(self.order, self.number));
        *self.at == BodyAt::Inline && !read().is_ok_and(|bytes| *blake3::hash(&bytes).as_bytes() == self.digest)
    }
}

pub(crate) enum Owner<'a> {
    Object(&'a ObjectPlace, &'a ObjectRow),
    /// With the upload or object that holds it.
    Part(OrderKey, &'a PartRow),
    /// A segment of the ledger's archive, by its name.
    Segment(&'a str),
}

/// Visits all versions, then all parts, then the segments of the archive.
pub(crate) fn each_row(rows: &dyn StateRead, visit: &mut dyn FnMut(&Described<'_>)) -> Result<(), ReadError> {
    query::each_object(rows, |place, row| {
        let ObjectRow { order, len, digest, .. } = row;
        visit(&Described { owner: Owner::Object(&place, &row), order, number: 0, len, digest, at: &row.body });
        ControlFlow::Continue(())
    })?;
    query::each_part(rows, |holder, number, row| {
        let PartRow { order, len, digest, .. } = row;
        visit(&Described { owner: Owner::Part(holder, &row), order, number, len, digest, at: &row.body });
        ControlFlow::Continue(())
    })?;
    query::each_segment(rows, 0, |SegmentRow { order, segment }| {
        let (len, digest) = (segment.placement.len(), content_digest(&segment.placement.chunks));
        let (name, at) = (segment.name(), &BodyAt::Placed(segment.placement));
        visit(&Described { owner: Owner::Segment(&name), order, number: 0, len, digest, at });
        ControlFlow::Continue(())
    })
}
