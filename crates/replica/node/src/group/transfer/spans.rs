//! Divides the rows of a table into spans with a hash each, and compares such spans with the rows of a snapshot.

use std::ops::ControlFlow;

use types::state::{ReadError, StateRead, Table};

use super::serve::{behind, row_len};
use crate::net::requests::SpanHash;

/// The rows of a table after one key, up to and including another. `None` stands for an end of the table.
pub(super) type Range = (Option<Vec<u8>>, Option<Vec<u8>>);

/// The local rows of a range. Its end is the key of its last row, unless it is the end of a larger span.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Span {
    pub(super) after: Option<Vec<u8>>,
    pub(super) until: Vec<u8>,
    pub(super) rows: u64,
    pub(super) len: usize,
    hash: blake3::Hash,
}

impl Span {
    pub(super) fn into_range(self) -> Range {
        (self.after, Some(self.until))
    }

    /// An upper bound of its size in a request.
    pub(super) fn request_len(&self) -> usize {
        self.after.as_ref().map_or(0, Vec::len) + self.until.len() + 56
    }
}

/// Consecutive spans of at least `span_len` bytes from the beginning of a range, at most `count_max` of them. They end
/// with the last row that they cover.
pub(super) fn split(
    state: &dyn StateRead,
    table: Table,
    (after, until): Range,
    (span_len, count_max): (usize, usize),
) -> Result<Vec<Span>, ReadError> {
    let (mut spans, mut hasher) = (Vec::new(), blake3::Hasher::new());
    let begin = |after| Span { after, until: Vec::new(), rows: 0, len: 0, hash: [0; 32].into() };
    let mut open = begin(after.clone());
    state.scan(table, &behind(after), &behind(until), &mut |key, value| {
        SpanHash::add(&mut hasher, key, value);
        (open.rows, open.len) = (open.rows + 1, open.len + row_len(key, value));
        key.clone_into(&mut open.until);
        if open.len >= span_len {
            spans.push(Span { hash: hasher.finalize(), ..core::mem::replace(&mut open, begin(Some(key.to_vec()))) });
            hasher.reset();
        }
        if spans.len() < count_max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    spans.extend((open.rows > 0).then(|| Span { hash: hasher.finalize(), ..open }));
    Ok(spans)
}

/// The spans as a request has them. Only one that does not continue its predecessor names its beginning.
pub(super) fn encode(spans: &[Span]) -> Vec<SpanHash> {
    let mut end = spans.first().and_then(|first| first.after.as_ref());
    let mut encoded = Vec::with_capacity(spans.len());
    for span in spans {
        encoded.push(SpanHash {
            end: span.until.clone().into(),
            hash: span.hash.as_bytes().to_vec().into(),
            after: span.after.clone().filter(|after| Some(after) != end).map(Into::into),
            len: Some(span.len as u64),
        });
        end = Some(&span.until);
    }
    encoded
}

/// Which of the spans that follow a key have the same rows in `state`.
pub(super) fn compare(
    state: &dyn StateRead,
    table: Table,
    mut after: Option<Vec<u8>>,
    spans: Vec<SpanHash>,
) -> Result<Vec<bool>, ReadError> {
    let mut same = Vec::with_capacity(spans.len());
    for span in spans {
        let (mut hasher, mut len) = (blake3::Hasher::new(), 0);
        let (start, end) = (span.after.map(Vec::from).or(after), Some(Vec::from(span.end)));
        state.scan(table, &behind(start), &behind(end.clone()), &mut |key, value| {
            SpanHash::add(&mut hasher, key, value);
            len += row_len(key, value) as u64;
            // Gigabytes may have been written between two old keys, and the request would time out again and again.
            if span.len.is_some_and(|theirs| len > theirs) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        same.push(span.hash[..] == hasher.finalize().as_bytes()[..]);
        after = end;
    }
    Ok(same)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use store::state::{MemState, State as _, StateBatch};
    use types::state::Write;

    use super::*;

    fn state(rows: impl Iterator<Item = (u8, u8)>) -> MemState {
        let row =
            |(key, value)| Write { table: Table::Catalog, key: vec![key].into(), value: Some(vec![value].into()) };
        let state = MemState::default();
        state.apply(StateBatch { writes: rows.map(row).collect(), applied: Vec::new() }).unwrap();
        state
    }

    #[test]
    fn a_span_differs_if_a_row_was_added_changed_or_removed() {
        let ours = state((1..=10).map(|number| (10 * number, 0)));
        let theirs = state(
            [(10, 0), (20, 0), (25, 0), (30, 0), (40, 0), (50, 1), (60, 0), (70, 0), (90, 0), (100, 0)].into_iter(),
        );
        let mut spans = split(&ours, Table::Catalog, (None, None), (2 * row_len(&[0], &[0]), usize::MAX)).unwrap();
        let same = |spans: &[Span]| compare(&theirs, Table::Catalog, spans[0].after.clone(), encode(spans)).unwrap();
        assert_eq!(same(&spans), [true, false, false, false, true]);
        spans.drain(1..4);
        assert_eq!(same(&spans), [true, true], "the rows between two spans do not count");
    }
}
