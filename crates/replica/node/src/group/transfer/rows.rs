//! Brings the rows of a local state to those of a snapshot, by fetching only the rows that differ.
//!
//! Hashes of spans are compared first. A span that differs is divided and compared again, so that a few changed rows in
//! each span do not cost the whole table.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use minicbor::bytes::ByteVec;
use placement::space::Class;
use store::state::FjallState;
use types::limits::{SNAPSHOT_PIECE_LEN_MAX, SNAPSHOT_SPAN_LEN};
use types::state::{ReadError, StateRead as _, Table, Write};

use super::serve::{TABLES, behind, row_len};
use super::source::{FetchError, Source, apply, not_stored, unsound};
use super::spans::{self, Compared, Range, Span};
use crate::host::lifetime::blocking;
use crate::net::requests::Request;
use crate::net::responses::{Rows, Same};

/// The sizes into which a span that differs is divided, one after the other.
const FINER_SPAN_LENS: [usize; 2] = [SNAPSHOT_SPAN_LEN / 16, SNAPSHOT_SPAN_LEN / 128];
/// The spans that are compared and fetched before the next ones. This bounds the memory.
const SPANS_AT_ONCE: usize = 1024;
/// The spans of one request, so that several requests are in flight and the peer reads for only a short time.
const SPANS_PER_REQUEST_MAX: usize = 256;
/// The bytes of the spans or ranges in one request: below what a request may have.
const REQUEST_LEN_MAX: usize = 40 << 10;

impl Source {
    pub(super) async fn take_tables(&self) -> Result<(), FetchError> {
        if self.compares_digests {
            // The group has the cluster version with packs, which a new member cannot know from its own state.
            let state = self.state.clone();
            blocking(move || state.enable_packs()).await.map_err(not_stored)?.map_err(not_stored)?;
        }
        for (index, table) in (0..).zip(TABLES) {
            let by_digests = table == Table::Bodies && self.compares_digests;
            let compared = if by_digests { Compared::Digests } else { Compared::Rows(index, table) };
            TableCopy { source: self, index, table, compared }.take().await?;
        }
        Ok(())
    }
}

/// The work on one table.
struct TableCopy<'a> {
    source: &'a Source,
    index: u8,
    table: Table,
    compared: Compared,
}

impl TableCopy<'_> {
    async fn take(&self) -> Result<(), FetchError> {
        let (mut spans, mut end) = (self.spans_after(None).await?, None);
        while let Some(last) = spans.last() {
            end = Some(last.until.clone());
            // The next spans are hashed while the peer compares these.
            (spans, ()) = tokio::try_join!(self.spans_after(end.clone()), self.take_spans(spans))?;
        }
        self.take_range((end, None)).await
    }

    async fn spans_after(&self, after: Option<Vec<u8>>) -> Result<Vec<Span>, FetchError> {
        let compared = self.compared;
        self.read(move |state| spans::split(state, compared, (after, None), (SNAPSHOT_SPAN_LEN, SPANS_AT_ONCE))).await
    }

    async fn take_spans(&self, spans: Vec<Span>) -> Result<(), FetchError> {
        let (mut differing, compared) = (self.differing(spans).await?, self.compared);
        let mut smallest = Vec::new();
        for span_len in FINER_SPAN_LENS.into_iter().filter(|_| self.source.has_row_ranges) {
            smallest.extend(differing.extract_if(.., |span| span.rows == 1));
            let divide = move |state: &FjallState| {
                let parts = |span: Span| spans::split(state, compared, span.into_range(), (span_len, usize::MAX));
                Ok(differing.into_iter().map(parts).collect::<Result<Vec<_>, _>>()?.concat())
            };
            differing = self.differing(self.read(divide).await?).await?;
        }
        differing.append(&mut smallest);
        differing.sort_unstable_by(|a, b| a.until.cmp(&b.until));
        self.take_ranges(merged(differing)).await
    }

    /// The spans whose rows are not those of the snapshot.
    async fn differing(&self, spans: Vec<Span>) -> Result<Vec<Span>, FetchError> {
        let Source { peer, number, effort, .. } = self.source;
        let (mut pipeline, mut spans, mut differing) = (peer.pipeline(), VecDeque::from(spans), Vec::new());
        loop {
            while !pipeline.is_full() && !spans.is_empty() {
                let asked = take_front(&mut spans, |span| (span.request_len(), 1), SPANS_PER_REQUEST_MAX);
                let after = asked[0].after.clone().map(Into::into);
                let same =
                    peer.clone().ask(Request::compare(*number, self.compared.code(), after, spans::encode(&asked)));
                pipeline.push(async move { (asked, same.await) });
            }
            let Some((asked, same)) = pipeline.next().await.map_err(not_stored)? else { return Ok(differing) };
            let Same { same } = same?;
            if same.len() != asked.len() {
                return Err(unsound("it did not compare what it was asked to"));
            }
            effort.note_checked();
            for (span, is_same) in asked.into_iter().zip(same) {
                if is_same {
                    self.source.progress.add_rows(self.index, span.rows);
                } else {
                    differing.push(span);
                }
            }
        }
    }

    /// Fetches ranges, each given with the bytes of its local rows. Small ones share a request.
    async fn take_ranges(&self, mut ranges: VecDeque<(Range, usize)>) -> Result<(), FetchError> {
        let (mut pipeline, mut long) = (self.source.peer.pipeline(), Vec::new());
        // Half of a response is left for rows that are new.
        let len_max = if self.source.has_row_ranges { SNAPSHOT_PIECE_LEN_MAX / 2 } else { 0 };
        let size =
            |((after, until), len): &(Range, usize)| (after.iter().chain(until).map(Vec::len).sum::<usize>() + 8, *len);
        loop {
            while !pipeline.is_full() && !ranges.is_empty() {
                let asked = take_front(&mut ranges, size, len_max);
                let pieces = self.first_pieces(asked.iter().map(|(range, _)| range.clone()).collect());
                pipeline.push(async move { (asked, pieces.await) });
            }
            let Some((mut asked, pieces)) = pipeline.next().await.map_err(not_stored)? else { break };
            let pieces = pieces?;
            if pieces.is_empty() || pieces.len() > asked.len() {
                return Err(unsound("it did not send the ranges that it was asked for"));
            }
            ranges.extend(asked.split_off(pieces.len()));
            long.extend(self.store(asked.into_iter().map(|(range, _)| range).zip(pieces).collect()).await?);
        }
        for range in long {
            self.take_range(range).await?;
        }
        Ok(())
    }

    /// The first piece of each of the first ranges. An older build is asked for one range at a time.
    fn first_pieces(&self, ranges: Vec<Range>) -> impl Future<Output = Result<Vec<Rows>, FetchError>> + use<> {
        let (peer, number, index) = (self.source.peer.clone(), self.source.number, self.index);
        let mut ranges: Vec<_> =
            ranges.into_iter().map(|(after, until)| (after.map(ByteVec::from), until.map(ByteVec::from))).collect();
        async move {
            if ranges.len() > 1 {
                return peer.ask(Request::row_ranges(number, index, ranges)).await;
            }
            let (after, until) = ranges.pop().unwrap_or_default();
            Ok(vec![peer.ask(Request::rows(number, index, after, until)).await?])
        }
    }

    /// Fetches a range of any length.
    async fn take_range(&self, range: Range) -> Result<(), FetchError> {
        let Source { peer, number, has_piece_indices, .. } = self.source;
        let (after, until) = (range.0.clone().map(ByteVec::from), range.1.clone().map(ByteVec::from));
        let (mut pipeline, mut requested, mut left) = (peer.pipeline(), 0, Some(range));
        while let Some(range) = left {
            while *has_piece_indices && !pipeline.is_full() {
                let request = Request::rows_piece(*number, self.index, after.clone(), until.clone(), requested);
                pipeline.push(peer.clone().ask(request));
                requested += 1;
            }
            let piece = match pipeline.next().await.map_err(not_stored)? {
                Some(piece) => piece?,
                None => self.first_pieces(vec![range.clone()]).await?.swap_remove(0),
            };
            left = self.store(vec![(range, piece)]).await?.pop();
        }
        Ok(())
    }

    /// Stores the first piece of each range. Returns what is left of the ranges.
    async fn store(&self, pieces: Vec<(Range, Rows)>) -> Result<Vec<Range>, FetchError> {
        let (host, table) = (&self.source.peer.host, self.table);
        host.admit(Class::Client, 0).map_err(not_stored)?;
        let (mut covered, mut left) = (Vec::with_capacity(pieces.len()), Vec::new());
        for ((after, until), piece) in pieces {
            if !piece.is_between(after.as_deref(), until.as_deref()) || (piece.rows.is_empty() && !piece.is_last) {
                return Err(unsound("its rows are out of order"));
            }
            host.metrics.fetched_state(piece.rows.iter().map(|(key, value)| row_len(key, value)).sum());
            self.source.progress.add_rows(self.index, piece.rows.len() as u64);
            let end = if piece.is_last { until.clone() } else { piece.rows.last().map(|(key, _)| key.to_vec()) };
            left.extend((!piece.is_last).then(|| (end.clone(), until)));
            covered.push(((after, end), piece));
        }
        let state = self.source.state.clone();
        let replace_all =
            move || covered.into_iter().try_for_each(|(range, piece)| replace(&state, table, range, piece));
        blocking(replace_all).await.map_err(not_stored)??;
        Ok(left)
    }

    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&FjallState) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, FetchError> {
        let state = self.source.state.clone();
        let found = blocking(move || read(&state)).await.map_err(not_stored)?.map_err(not_stored)?;
        self.source.effort.note_checked();
        Ok(found)
    }
}

/// Removes the first items for one request: at least one, and more while their request bytes and their weight fit.
fn take_front<T>(items: &mut VecDeque<T>, size: impl Fn(&T) -> (usize, usize), weight_max: usize) -> Vec<T> {
    let (mut len, mut weight) = (0, 0);
    let fits = |item: &&T| {
        let (more_len, more_weight) = size(item);
        (len, weight) = (len + more_len, weight + more_weight);
        len <= REQUEST_LEN_MAX && weight <= weight_max
    };
    let count = items.iter().take_while(fits).count().max(1);
    items.drain(..count).collect()
}

/// Joins adjacent spans into ranges, each with the bytes of its local rows.
fn merged(spans: Vec<Span>) -> VecDeque<(Range, usize)> {
    let mut ranges = VecDeque::<(Range, usize)>::new();
    for span in spans {
        let len = span.len;
        match ranges.back_mut().filter(|((_, until), _)| *until == span.after) {
            Some(((_, until), joined_len)) => (*until, *joined_len) = (Some(span.until), *joined_len + len),
            None => ranges.push_back((span.into_range(), len)),
        }
    }
    ranges
}

/// Puts rows in the place of those that are in a range.
fn replace(state: &FjallState, table: Table, (after, until): Range, piece: Rows) -> Result<(), FetchError> {
    let mut writes = Vec::with_capacity(piece.rows.len());
    let mut rows = piece.rows.iter().map(|(key, _)| key.as_slice()).peekable();
    let mut visit = |key: &[u8]| {
        while rows.next_if(|row| *row < key).is_some() {}
        if rows.peek().is_none_or(|row| *row != key) {
            writes.push(Write { table, key: key.to_vec().into(), value: None });
        }
        ControlFlow::Continue(())
    };
    let (start, end) = (behind(after), behind(until));
    let scanned = if table == Table::Bodies {
        state.scan_digests(&start, &end, &mut |key, _| visit(key))
    } else {
        state.scan(table, &start, &end, &mut |key, _| visit(key))
    };
    scanned.map_err(not_stored)?;
    for (key, value) in piece.rows {
        writes.push(Write { table, key: Vec::from(key).into(), value: Some(Vec::from(value).into()) });
    }
    apply(state, writes)
}
