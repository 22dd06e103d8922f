//! Presents the current rows of one bucket as they were at a position, or as its base makes them. Listings and differences scan
//! these views as they scan the state.

use core::cmp::Ordering;
use core::ops::ControlFlow;
use std::sync::LazyLock;

use bytes::Bytes;
use types::OrderKey;
use types::state::{ReadError, StateRead, Table, Visit};

use super::cursor::Cursor;
use super::rewrite::Rewrite;
use super::scan;
use crate::rows::{self, Base, BucketRow, MarkRow, ObjectRow, Row, key};

/// Stands for a key that has rows but no object in the view. It is a delete marker, so a listing counts it as work and skips it.
static ABSENT: LazyLock<Bytes> = LazyLock::new(|| rows::marker(OrderKey::default()).to_value());

/// A state whose scans show one bucket. They must start among that bucket's current rows.
pub(crate) struct View<'a> {
    state: &'a dyn StateRead,
    bucket: &'a str,
    kind: Kind<'a>,
}

enum Kind<'a> {
    Stored,
    At(OrderKey),
    Based(&'a Base, Rewrite),
}

impl<'a> View<'a> {
    /// The bucket as it is now. Without its row, the stored objects.
    pub(crate) fn live(state: &'a dyn StateRead, bucket: &'a str, row: Option<&'a BucketRow>) -> Self {
        let based = row
            .and_then(|row| row.base().map(|base| Kind::Based(base, Rewrite::of_base(bucket, row.versioning, base))));
        Self { state, bucket, kind: based.unwrap_or(Kind::Stored) }
    }

    /// The bucket at a position.
    pub(crate) fn at(state: &'a dyn StateRead, bucket: &'a str, position: OrderKey) -> Self {
        Self { state, bucket, kind: Kind::At(position) }
    }

    /// Merges the current rows with the history rows.
    fn scan_at(&self, position: OrderKey, range: (&[u8], &[u8]), visit: &mut Visit<'_>) -> Result<(), ReadError> {
        let mut changed = ChangedKeys::new(self.state, self.bucket, position, range)?;
        let mut show = |place: &[u8], value: Option<&[u8]>| -> Result<ControlFlow<()>, ReadError> {
            Ok(match value {
                Some(value) if order_of(value)? <= position => visit(place, value),
                _ => visit(place, &ABSENT),
            })
        };
        let mut flow = ControlFlow::Continue(());
        scan::visit_range(self.state, range, |place, value| {
            while changed.place().is_some_and(|next| next < place) {
                flow = show(&changed.place, changed.value.as_deref())?;
                if flow.is_break() {
                    return Ok(flow);
                }
                changed.advance()?;
            }
            if changed.place() == Some(place) {
                flow = show(place, changed.value.as_deref().or(Some(value)))?;
                changed.advance()?;
            } else {
                flow = show(place, Some(value))?;
            }
            Ok(flow)
        })?;
        while flow.is_continue() && changed.place().is_some() {
            flow = show(&changed.place, changed.value.as_deref())?;
            changed.advance()?;
        }
        Ok(())
    }

    /// Takes settled keys from the stored rows, and the others from the base.
    fn scan_based(
        &self,
        base: &Base,
        rewrite: Rewrite,
        range: (&[u8], &[u8]),
        visit: &mut Visit<'_>,
    ) -> Result<(), ReadError> {
        let (stored, source) =
            (View::live(self.state, self.bucket, None), View::at(self.state, &base.source, base.position));
        let mut pairs = Pairs::new(&stored, &source, range);
        let mut marks = Marks::new(self.state, self.bucket, base);
        let mut place = key::objects(self.bucket, "");
        let name_at = place.len();
        while let Some(Pair { name, left, right }) = pairs.pop()? {
            let value = if left == right || marks.has(&name)? {
                left
            } else {
                let row = |value: Option<Bytes>| value.map(|value| ObjectRow::from_value(&value)).transpose();
                rewrite.preview(base, row(left)?, row(right)?).map(|row| row.to_value())
            };
            place.truncate(name_at);
            place.extend_from_slice(&name);
            if visit(&place, value.as_ref().unwrap_or(&ABSENT)).is_break() {
                break;
            }
        }
        Ok(())
    }
}

impl StateRead for View<'_> {
    fn get(&self, _: Table, _: &[u8]) -> Result<Option<Bytes>, ReadError> {
        Err(ReadError("a view of a bucket can only be scanned".to_owned()))
    }

    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), ReadError> {
        match self.kind {
            _ if start >= end => Ok(()),
            Kind::Stored => self.state.scan(table, start, end, visit),
            Kind::At(position) => self.scan_at(position, (start, end), visit),
            Kind::Based(base, rewrite) => self.scan_based(base, rewrite, (start, end), visit),
        }
    }
}

/// Whether a row of a view stands for a key without any version.
pub(super) fn is_absent(row: &ObjectRow) -> bool {
    row.marker && row.order == OrderKey::default()
}

/// The range of the current rows whose object keys start with `prefix` and are above `after`.
pub(crate) fn bounds(bucket: &str, prefix: &str, after: Option<&str>) -> (Vec<u8>, Vec<u8>) {
    let first = key::objects(bucket, prefix);
    let end = key::successor(&first);
    let above = after.map(|after| [key::object(bucket, after), vec![0]].concat());
    (above.unwrap_or_default().max(first), end)
}

/// The keys that have history rows, in order.
struct ChangedKeys<'a> {
    cursor: Cursor<'a>,
    position: [u8; OrderKey::LEN],
    /// Where the object key begins, in the keys of current rows and of history rows alike.
    name_at: usize,
    /// The key of the current row of the object key at hand.
    place: Vec<u8>,
    /// Its first history row after the position. `None`: it has not changed since.
    value: Option<Bytes>,
    is_done: bool,
}

impl<'a> ChangedKeys<'a> {
    fn new(
        state: &'a dyn StateRead,
        bucket: &str,
        position: OrderKey,
        (start, end): (&[u8], &[u8]),
    ) -> Result<Self, ReadError> {
        let (place, past) = (key::objects(bucket, ""), key::history::past_in(bucket));
        let translate = |bound: &[u8]| match bound.strip_prefix(&place[..]) {
            Some(name) => name.iter().fold(past.clone(), |mut escaped, byte| {
                escaped.push(*byte);
                escaped.extend((*byte == 0).then_some(0xff));
                escaped
            }),
            None => key::successor(&past),
        };
        let cursor = Cursor::range(state, translate(start), translate(end));
        let (position, name_at) = (position.to_bytes(), place.len());
        let mut keys = Self { cursor, position, name_at, place, value: None, is_done: false };
        keys.advance()?;
        Ok(keys)
    }

    fn place(&self) -> Option<&[u8]> {
        (!self.is_done).then_some(&self.place[..])
    }

    /// Moves to the next key. It seeks over the rows of a key that has many.
    fn advance(&mut self) -> Result<(), ReadError> {
        let Some((first, value)) = self.cursor.pop()? else {
            self.is_done = true;
            return Ok(());
        };
        let name_end = first.len().checked_sub(OrderKey::LEN + 2).filter(|end| *end >= self.name_at);
        let name_end = name_end.ok_or_else(|| key::foreign(&first))?;
        let (rows_of_key, until) = first.split_at(name_end + 2);
        self.place.truncate(self.name_at);
        let mut escaped = first[self.name_at..name_end].iter();
        while let Some(&byte) = escaped.next() {
            self.place.push(byte);
            if byte == 0 {
                escaped.next();
            }
        }
        self.value = (until > &self.position[..]).then_some(value);
        if self.value.is_none() && self.has_more(rows_of_key)? {
            self.cursor.seek(&[rows_of_key, &self.position[..], &[0][..]].concat());
            if self.has_more(rows_of_key)? {
                self.value = self.cursor.pop()?.map(|(_, value)| value);
            }
        }
        if self.has_more(rows_of_key)? {
            self.cursor.seek(&key::successor(rows_of_key));
        }
        Ok(())
    }

    fn has_more(&mut self, rows_of_key: &[u8]) -> Result<bool, ReadError> {
        Ok(self.cursor.peek()?.is_some_and(|(place, _)| place.starts_with(rows_of_key)))
    }
}

/// The order key of an object row, without decoding the rest.
fn order_of(value: &[u8]) -> Result<OrderKey, ReadError> {
    let mut decoder = minicbor::Decoder::new(value.get(1..).unwrap_or_default());
    let order = decoder.array().and_then(|_| decoder.decode());
    order.map_err(|error| ReadError(format!("an object row is broken: {error}")))
}

/// The rows of two views side by side, by object key.
pub(crate) struct Pairs<'a> {
    /// The cursor of each view, and where the object key begins in its rows.
    sides: [(Cursor<'a>, usize); 2],
}

/// An object key, and its row in each view.
pub(crate) struct Pair {
    pub(crate) name: Bytes,
    pub(crate) left: Option<Bytes>,
    pub(crate) right: Option<Bytes>,
}

impl<'a> Pairs<'a> {
    /// The range is one of the left view. The right view may show another bucket.
    pub(crate) fn new(left: &'a View<'a>, right: &'a View<'a>, (start, end): (&[u8], &[u8])) -> Self {
        let given = key::objects(left.bucket, "");
        let side = |view: &'a View<'a>| {
            let prefix = key::objects(view.bucket, "");
            let translate = |bound: &[u8]| match bound.strip_prefix(&given[..]) {
                Some(name) => [&prefix[..], name].concat(),
                None => key::successor(&prefix),
            };
            (Cursor::range(view, translate(start), translate(end)), prefix.len())
        };
        Self { sides: [side(left), side(right)] }
    }

    pub(crate) fn pop(&mut self) -> Result<Option<Pair>, ReadError> {
        let [(left, left_at), (right, right_at)] = &mut self.sides;
        let left_name = left.peek()?.map(|(place, _)| place.slice(*left_at..));
        let right_name = right.peek()?.map(|(place, _)| place.slice(*right_at..));
        let (order, name) = match (left_name, right_name) {
            (None, None) => return Ok(None),
            (Some(name), None) => (Ordering::Less, name),
            (None, Some(name)) => (Ordering::Greater, name),
            (Some(left), Some(right)) => (left.cmp(&right), left.min(right)),
        };
        let left = if order.is_le() { left.pop()? } else { None };
        let right = if order.is_ge() { right.pop()? } else { None };
        Ok(Some(Pair { name, left: left.map(|(_, value)| value), right: right.map(|(_, value)| value) }))
    }
}

/// Finds the settle marks of object keys that are asked for in rising order.
struct Marks<'a> {
    cursor: Cursor<'a>,
    prefix: Vec<u8>,
    /// The value of a mark for the base.
    settled: Bytes,
}

impl<'a> Marks<'a> {
    fn new(state: &'a dyn StateRead, bucket: &str, base: &Base) -> Self {
        let prefix = key::history::mark(bucket, "");
        Self { cursor: Cursor::new(state, &prefix), prefix, settled: MarkRow { base: base.id }.to_value() }
    }

    fn has(&mut self, name: &[u8]) -> Result<bool, ReadError> {
        let wanted = [&self.prefix[..], name].concat();
        self.cursor.seek(&wanted);
        Ok(self.cursor.peek()?.is_some_and(|(place, value)| *place == wanted && *value == self.settled))
    }
}
