//! Reads a page in the source: first every row of the span, and then the rows that the queue names, as they are by then.

use core::ops::ControlFlow;

use bytes::Bytes;
use types::groups::{Bookmark, FrozenBucket, MovedRow, RowPage, Value};
use types::limits::PARTS_MAX;
use types::state::{ReadError, StateRead, Table};
use types::{OrderKey, Timestamp};

use super::kinds::{self, CURRENT, STAGES, UPLOAD};
use crate::draft::Draft;
use crate::query;
use crate::rows::key::{self, moves as place};
use crate::rows::{BodyAt, Outgoing, PartRow, QueuedRow, Row, body_key};

/// Rows that one page looks at, including those of other spans.
const VISITS_MAX: usize = 20_000;

/// A page ends when it has reached one of these.
#[derive(Clone, Copy, Debug)]
pub struct PageLimits {
    /// Rows and parts.
    pub rows: usize,
    /// Their bytes, with inline bodies.
    pub len: usize,
    /// Bytes of the large bodies that they refer to.
    pub placed_len: u64,
}

impl Default for PageLimits {
    /// The settings of a snapshot, which are the longest row, fit into a command beside a full page.
    fn default() -> Self {
        Self { rows: 2000, len: 768 << 10, placed_len: 32 << 20 }
    }
}

/// Returns the page, and whether the source has no more for now.
pub(super) fn read(
    state: &dyn StateRead,
    bucket: &str,
    outgoing: &Outgoing,
    (bookmark, executed): (&Bookmark, Timestamp),
    limits: PageLimits,
) -> Result<(RowPage, bool), ReadError> {
    let row = query::bucket(state, bucket)?.unwrap_or_default();
    let page = RowPage { next: bookmark.clone(), ..RowPage::default() };
    let mut reader = Reader { state, page, left: limits, visits: 0 };
    while let Some(&tag) = STAGES.get(usize::from(reader.page.next.stage)) {
        let scanned =
            reader.scan(kinds::table(tag), &kinds::prefix(tag, (bucket, row.created)), |reader, place, value| {
                let is_expired = kinds::table(tag) == Table::Retry && crate::retry::is_expired(value, executed);
                if is_expired || !kinds::belongs(place, (bucket, row.created), outgoing.transfer.span)? {
                    return Ok(Added::Whole);
                }
                reader.add(place, Bytes::copy_from_slice(value), None)
            })?;
        if scanned == Added::Partly {
            return Ok((reader.page, false));
        }
        reader.page.next = Bookmark { stage: reader.page.next.stage + 1, ..Bookmark::default() };
    }
    // Commands on different keys are executed in any order, so the queue has gaps above `executed`. A freeze follows them all.
    let upto = if outgoing.frozen.is_some() { Timestamp(u64::MAX) } else { executed };
    let queue = place::queue(bucket);
    let scanned = reader.scan(Table::Catalog, &queue, |reader, place, value| {
        let order = place[queue.len()..].first_chunk().map(OrderKey::from_bytes).ok_or_else(|| key::foreign(place))?;
        if order.timestamp > upto {
            return Ok(Added::Later);
        }
        reader.add_queued(bucket, order, &QueuedRow::from_value(value)?)
    })?;
    let is_current = scanned != Added::Partly;
    let frozen = outgoing.frozen.filter(|_| is_current);
    if let Some((freeze, _)) = frozen {
        let (knows_copies, copies_behind_since) = crate::replication::handover(state, bucket, &row)?;
        reader.page.end = Some(FrozenBucket { freeze, row: Value(row.to_value()), knows_copies, copies_behind_since });
    }
    Ok((reader.page, is_current))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Added {
    Whole,
    /// The page is full, and the next one begins with the same row.
    Partly,
    /// The row is not due yet.
    Later,
}

struct Reader<'a> {
    state: &'a dyn StateRead,
    page: RowPage,
    left: PageLimits,
    visits: usize,
}

impl Reader<'_> {
    /// Visits the rows under a prefix from the bookmark on, and moves the bookmark past those that were added whole.
    fn scan(
        &mut self,
        table: Table,
        prefix: &[u8],
        mut visit: impl FnMut(&mut Self, &[u8], &[u8]) -> Result<Added, ReadError>,
    ) -> Result<Added, ReadError> {
        let (state, start) = (self.state, self.page.next.from.0.to_vec().max(prefix.to_vec()));
        let mut added = Ok(Added::Whole);
        state.scan(table, &start, &key::successor(prefix), &mut |place, value| {
            self.visits += 1;
            let is_full = self.is_full() || self.visits > VISITS_MAX;
            added = if is_full { Ok(Added::Partly) } else { visit(self, place, value) };
            if !matches!(added, Ok(Added::Whole)) {
                return ControlFlow::Break(());
            }
            (self.page.next.from, self.page.next.part) = (Value([place, &[0]].concat().into()), None);
            ControlFlow::Continue(())
        })?;
        added
    }

    fn is_full(&self) -> bool {
        self.left.rows == 0 || self.left.len == 0 || self.left.placed_len == 0
    }

    fn add_queued(&mut self, bucket: &str, order: OrderKey, queued: &QueuedRow) -> Result<Added, ReadError> {
        let (place, tag) = (&queued.key.0[..], queued.key.0.first().copied().unwrap_or_default());
        let value = self.state.get(kinds::table(tag), place)?.unwrap_or_default();
        // A key that is overwritten all the time is sent once, for its last write.
        if tag == CURRENT
            && let Some(version) = kinds::owned_version(tag, &value)?
            && version.order.timestamp > order.timestamp
            && Draft::new(self.state).any(Table::Catalog, &place::queued_by(bucket, version.order))?
        {
            return Ok(Added::Whole);
        }
        self.add(place, value, queued.part)
    }

    /// Adds a row with its bytes or its parts. With `only`, the other parts have not changed.
    fn add(&mut self, place: &[u8], value: Bytes, only: Option<u16>) -> Result<Added, ReadError> {
        let tag = place.first().copied().unwrap_or_default();
        let (mut attached, mut holder) = (Bytes::new(), None);
        if let Some(version) = kinds::owned_version(tag, &value)? {
            attached = self.bytes(&version.body, version.order, 0)?;
            if let BodyAt::Parts(parts) = version.body {
                (attached, holder) =
                    (self.state.get(Table::Catalog, &key::part_index(parts))?.unwrap_or_default(), Some(parts));
            }
        } else if tag == UPLOAD && !value.is_empty() {
            holder = Some(key::read_upload(place)?.2);
        }
        let (key, value) = (Value(Bytes::copy_from_slice(place)), Value(value));
        let mut row = MovedRow { key, value, attached: Value(attached), ..MovedRow::default() };
        self.count(row.held_len());
        let added = holder.map_or(Ok(Added::Whole), |holder| self.add_parts(&mut row, holder, only))?;
        self.page.rows.push(row);
        Ok(added)
    }

    /// Adds at least one part, if there is one.
    fn add_parts(&mut self, row: &mut MovedRow, holder: OrderKey, only: Option<u16>) -> Result<Added, ReadError> {
        let resumed = self.page.next.part.filter(|(begun, _)| *begun == holder).map(|(_, number)| number);
        let (first, mut last) = only.map_or((resumed.unwrap_or(1), PARTS_MAX), |number| (number, number));
        let (state, mut added) = (self.state, Added::Whole);
        query::visit_range(state, (&key::part(holder, first), &key::part(holder, last + 1)), |place, value| {
            let (number, part) = (key::read_part(place)?.1, PartRow::from_value(value)?);
            if self.is_full() && !row.parts.is_empty() {
                (last, added, self.page.next.part) = (number - 1, Added::Partly, Some((holder, number)));
                return Ok(ControlFlow::Break(()));
            }
            let inline = self.bytes(&part.body, part.order, number)?;
            self.count(value.len() + inline.len());
            row.parts.push((number, Value(Bytes::copy_from_slice(value)), Value(inline)));
            Ok(ControlFlow::Continue(()))
        })?;
        row.numbers = Some((first, last));
        Ok(added)
    }

    /// The inline bytes of a body. Counts those of a large one.
    fn bytes(&mut self, body: &BodyAt, order: OrderKey, number: u16) -> Result<Bytes, ReadError> {
        if let BodyAt::Placed(placement) = body {
            self.left.placed_len = self.left.placed_len.saturating_sub(placement.len());
        }
        if *body == BodyAt::Inline {
            query::inline_body(self.state, &body_key(order, number))
        } else {
            Ok(Bytes::new())
        }
    }

    fn count(&mut self, len: usize) {
        (self.left.rows, self.left.len) = (self.left.rows.saturating_sub(1), self.left.len.saturating_sub(len));
    }
}
