//! Divides the rows of a table into spans with a hash each, and compares such spans with the rows of a snapshot.

use std::ops::ControlFlow;

use types::state::{ReadError, StateRead, Table};

use super::serve::{TABLES, behind, row_len};
use crate::net::requests::SpanHash;

/// The rows of a table after one key, up to and including another. `None` stands for an end of the table.
pub(super) type Range = (Option<Vec<u8>>, Option<Vec<u8>>);

/// The number that stands for [`Compared::Digests`] in a request.
const DIGESTS_CODE: u8 = 3;
/// A digest counts as at most this many bytes of a span, since the length of its body costs nothing to compare.
const DIGEST_WEIGHT_MAX: usize = 4096;

/// What the hashes of spans cover.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Compared {
    /// The keys and values of a table, which has this index in [`TABLES`].
    Rows(u8, Table),
    /// The keys and digests of inline bodies. Neither side reads a pack file.
    Digests,
}

impl Compared {
    /// Its number in a request.
    pub(super) fn code(self) -> u8 {
        match self {
            Self::Rows(index, _) => index,
            Self::Digests => DIGESTS_CODE,
        }
    }

    pub(super) fn from_code(code: u8) -> Option<Self> {
        let rows = TABLES.get(usize::from(code)).map(|table| Self::Rows(code, *table));
        rows.or((code == DIGESTS_CODE).then_some(Self::Digests))
    }

    fn scan(self, state: &dyn StateRead, (after, until): Range, visit: &mut Visit<'_>) -> Result<(), ReadError> {
        let (start, end) = (behind(after), behind(until));
        match self {
            Self::Rows(_, table) => {
                state.scan(table, &start, &end, &mut |key, value| visit(key, value, row_len(key, value)))
            }
            Self::Digests => state.scan_digests(&start, &end, &mut |key, body| {
                visit(key, &body.hash, row_len(key, b"") + body.len as usize)
            }),
        }
    }

    /// How much a row of this length counts towards the end of a span.
    fn weight(self, len: usize) -> usize {
        if self == Self::Digests { len.min(DIGEST_WEIGHT_MAX) } else { len }
    }
}

/// Receives the key of a row, what is hashed with the key, and the length of the whole row.
type Visit<'a> = dyn FnMut(&[u8], &[u8], usize) -> ControlFlow<()> + 'a;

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
    compared: Compared,
    (after, until): Range,
    (span_len, count_max): (usize, usize),
) -> Result<Vec<Span>, ReadError> {
    let (mut spans, mut hasher) = (Vec::new(), blake3::Hasher::new());
    let begin = |after| Span { after, until: Vec::new(), rows: 0, len: 0, hash: [0; 32].into() };
    let (mut open, mut weight) = (begin(after.clone()), 0);
    compared.scan(state, (after, until), &mut |key, value, len| {
        SpanHash::add(&mut hasher, key, value);
        (open.rows, open.len) = (open.rows + 1, open.len + len);
        weight += compared.weight(len);
        key.clone_into(&mut open.until);
        if weight >= span_len {
            weight = 0;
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
    compared: Compared,
    mut after: Option<Vec<u8>>,
    spans: Vec<SpanHash>,
) -> Result<Vec<bool>, ReadError> {
    let mut same = Vec::with_capacity(spans.len());
    for span in spans {
        let (mut hasher, mut len) = (blake3::Hasher::new(), 0);
        let (start, end) = (span.after.map(Vec::from).or(after), Some(Vec::from(span.end)));
        compared.scan(state, (start, end.clone()), &mut |key, value, row_len| {
            SpanHash::add(&mut hasher, key, value);
            len += row_len as u64;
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
    use types::state::{BodyDigest, VisitDigest, Write};

    use super::*;

    const CATALOG: Compared = Compared::Rows(0, Table::Catalog);

    /// Inline bodies of 100 kB whose bytes cannot be read. Each is its key and the first byte of its digest.
    struct OnlyDigests(Vec<(u8, u8)>);

    impl StateRead for OnlyDigests {
        fn get(&self, _: Table, _: &[u8]) -> Result<Option<bytes::Bytes>, ReadError> {
            Err(ReadError("a body was read".to_owned()))
        }

        fn scan(&self, _: Table, _: &[u8], _: &[u8], _: &mut types::state::Visit<'_>) -> Result<(), ReadError> {
            Err(ReadError("bodies were read".to_owned()))
        }

        fn scan_digests(&self, start: &[u8], end: &[u8], visit: &mut VisitDigest<'_>) -> Result<(), ReadError> {
            let mut rows =
                self.0.iter().filter(|(key, _)| [*key][..] >= *start && (end.is_empty() || [*key][..] < *end));
            let _ = rows.try_for_each(|(key, byte)| visit(&[*key], BodyDigest { len: 100_000, hash: [*byte; 32] }));
            Ok(())
        }
    }

    #[test]
    fn inline_bodies_are_compared_without_their_bytes() {
        let ours = OnlyDigests((1..=8).map(|number| (10 * number, 0)).collect());
        let theirs = OnlyDigests(vec![(10, 0), (20, 0), (30, 1), (40, 0), (60, 0), (70, 0), (80, 0)]);
        let spans = split(&ours, Compared::Digests, (None, None), (2 * DIGEST_WEIGHT_MAX, usize::MAX)).unwrap();
        assert!(spans.iter().all(|span| span.len > 200_000), "requests for rows are sized by the bodies");
        let compared = Compared::from_code(Compared::Digests.code()).unwrap();
        assert_eq!(compare(&theirs, compared, None, encode(&spans)).unwrap(), [true, false, false, true]);
    }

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
        let mut spans = split(&ours, CATALOG, (None, None), (2 * row_len(&[0], &[0]), usize::MAX)).unwrap();
        let same = |spans: &[Span]| compare(&theirs, CATALOG, spans[0].after.clone(), encode(spans)).unwrap();
        assert_eq!(same(&spans), [true, false, false, false, true]);
        spans.drain(1..4);
        assert_eq!(same(&spans), [true, true], "the rows between two spans do not count");
    }
}
