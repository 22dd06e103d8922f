//! Copies the rows and ledger entries of one snapshot that a member holds into a local state.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use catalog::digest::StateDigest;
use ledger::Entry;
use ledger::tree::leaf_hash;
use minicbor::bytes::ByteVec;
use store::log::LogRow;
use store::state::{FjallState, State as _, StateBatch};
use types::OrderKey;
use types::Timestamp;
use types::limits::{SNAPSHOT_PIECE_LEN_MAX, SNAPSHOT_SPAN_LEN};
use types::state::{StateRead as _, Table, Write};

use super::effort::Effort;
use super::pipeline::Pipeline;
use super::serve::{TABLES, row_len};
use crate::host::Host;
use crate::host::folder::StateFolder;
use crate::host::lifetime::blocking;
use crate::net::Link;
use crate::net::requests::{Ask, AskError, Request, Response, SpanHash};
use crate::net::responses::{Entries, Offer, Rows, Same};
use crate::replica::log::check_row;
use crate::replica::rows;

/// How long a request for a piece may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the giver may take to hear that it is over.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// Bytes of the spans that are compared in one request: below what a request may have.
const SPANS_LEN_MAX: usize = 40 << 10;
/// Log entries that are requested together until a response has shown their size.
const FIRST_ENTRIES: u64 = 256;

/// A state that is not complete yet, or not any more.
pub(super) struct Staged {
    pub(super) state: FjallState,
    pub(super) folder: StateFolder,
    /// The newest cut that rows are of.
    pub(super) cut: Timestamp,
    /// It has the entries of the log from this one on, and as many.
    pub(super) entries_from: u64,
    pub(super) entries_len: u64,
    /// The entries below `entries_from` are archived, and the local log is empty.
    pub(super) skips_archive: bool,
    /// The entries below `entries_from` end with a gap, which the local log has not reached.
    pub(super) skips_gap: bool,
    /// Where the last entry stands that is here or in the log's files.
    pub(super) last: Option<OrderKey>,
}

/// Why a state was not fetched.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    #[error("no other member can be reached")]
    Nobody,
    #[error("the member that serves the snapshot: {0}")]
    Request(#[from] AskError),
    #[error("the snapshot is at cut {0}, and a later one is needed")]
    Old(Timestamp),
    #[error("the received snapshot is invalid: {0}")]
    Unsound(String),
    #[error("the ledger has a new gap, so the transfer starts again")]
    NewGap,
    #[error("it cannot be stored here: {0}")]
    Store(String),
}

pub(super) fn unsound(error: impl core::fmt::Display) -> FetchError {
    FetchError::Unsound(error.to_string())
}

pub(super) fn not_stored(error: impl core::fmt::Display) -> FetchError {
    FetchError::Store(error.to_string())
}

/// A range of a table's rows: behind the first key, up to the second and with it.
type Range = (Option<Vec<u8>>, Option<Vec<u8>>);

/// The member that serves a snapshot. Each request owns a clone, so that it can run as a task.
#[derive(Clone)]
pub(super) struct Peer {
    pub(super) host: Arc<Host>,
    pub(super) link: Arc<dyn Link>,
}

impl Peer {
    fn pipeline<T: Send + 'static>(&self) -> Pipeline<T> {
        Pipeline::new(self.link.round_trip())
    }

    pub(super) async fn ask<T: Response>(self, request: Ask<T>) -> Result<T, FetchError> {
        self.host.running().map_err(not_stored)?;
        match request.send(self.link.as_ref(), REQUEST_TIMEOUT).await {
            Err(AskError::Malformed(error)) => Err(unsound(error)),
            response => Ok(response?),
        }
    }

    /// A few snapshots are held at a time; one of which nothing is heard is let go of after a while.
    pub(super) async fn release(&self, offer: &Offer) {
        let _ = Request::release(offer.number).send(self.link.as_ref(), RELEASE_TIMEOUT).await;
    }

    /// One response with the first of the log entries in `from..until`. An older build sends too many.
    async fn entries(self, number: u64, from: u64, until: u64) -> Result<Entries, FetchError> {
        let mut piece: Entries = self.ask(Request::entries(number, from, Some(until))).await?;
        if piece.entries.is_empty() {
            return Err(unsound("it lacks entries of its log"));
        }
        piece.entries.truncate(usize::try_from(until - from).unwrap_or(usize::MAX));
        Ok(piece)
    }
}

/// Where the state comes from, and where to.
pub(super) struct Source {
    pub(super) peer: Peer,
    pub(super) number: u64,
    /// See [`Offer::has_piece_indices`].
    pub(super) has_piece_indices: bool,
    pub(super) state: FjallState,
    pub(super) effort: Arc<Effort>,
}

impl Source {
    pub(super) async fn take_tables(&self) -> Result<(), FetchError> {
        for (index, table) in (0..).zip(TABLES) {
            self.take_table(index, table).await?;
        }
        Ok(())
    }

    pub(super) async fn check_digest(&self, digest: Vec<u8>) -> Result<(), FetchError> {
        let (state, effort) = (self.state.clone(), self.effort.clone());
        let check = move || {
            let mut found = StateDigest::new();
            let scanned = state.scan(Table::Catalog, b"", b"", &mut |key, value| {
                found.add(key, value);
                effort.note_checked();
                ControlFlow::Continue(())
            });
            scanned.map_err(not_stored)?;
            let is_same = found.to_bytes()[..] == digest[..];
            if is_same { Ok(()) } else { Err(unsound("its rows do not match the digest that it was sealed with")) }
        };
        blocking(check).await.map_err(not_stored)?
    }

    /// Brings the rows of a table to where the snapshot's are.
    async fn take_table(&self, index: u8, table: Table) -> Result<(), FetchError> {
        let differing = self.compare((index, table)).await?;
        for rest in self.take_first_pieces((index, table), differing).await? {
            self.take_range((index, table), rest).await?;
        }
        Ok(())
    }

    /// The ranges of a table that may differ from the snapshot's. The next spans are hashed while the peer compares.
    async fn compare(&self, (index, table): (u8, Table)) -> Result<Vec<Range>, FetchError> {
        let (mut pipeline, mut hashed, mut is_hashed) = (self.peer.pipeline(), None::<Vec<u8>>, false);
        let (mut behind, mut differing): (Option<Vec<u8>>, Vec<Range>) = (None, Vec::new());
        loop {
            while !pipeline.is_full() && !is_hashed {
                let (state, start) = (self.state.clone(), hashed.clone());
                let spans = blocking(move || spans_of(&state, table, start.as_deref()));
                let (spans, is_last) = spans.await.map_err(not_stored)??;
                is_hashed = is_last;
                let Some(last) = spans.last() else { continue };
                self.effort.note_checked();
                let after = hashed.replace(last.end.to_vec());
                let request = Request::compare(self.number, index, after.map(Into::into), spans.clone());
                let same = self.peer.clone().ask(request);
                pipeline.push(async move { (spans, same.await) });
            }
            let Some((spans, same)) = pipeline.next().await.map_err(not_stored)? else { break };
            let Same { same } = same?;
            self.effort.note_checked();
            if same.len() != spans.len() {
                return Err(unsound("it did not compare what it was asked to"));
            }
            for (SpanHash { end, .. }, is_same) in spans.into_iter().zip(same) {
                let end = Vec::from(end);
                match differing.last_mut().filter(|(_, until)| *until == behind) {
                    _ if is_same => {}
                    Some((_, until)) => *until = Some(end.clone()),
                    None => differing.push((behind.clone(), Some(end.clone()))),
                }
                behind = Some(end);
            }
        }
        match differing.last_mut().filter(|(_, until)| *until == behind) {
            Some((_, until)) => *until = None,
            None => differing.push((behind, None)),
        }
        Ok(differing)
    }

    /// Fetches the first piece of each range, which is all of most ranges. Returns what is left of the others.
    async fn take_first_pieces(
        &self,
        (index, table): (u8, Table),
        ranges: Vec<Range>,
    ) -> Result<Vec<Range>, FetchError> {
        let (mut pipeline, mut ranges, mut left) = (self.peer.pipeline(), ranges.into_iter(), Vec::new());
        loop {
            while !pipeline.is_full()
                && let Some(range) = ranges.next()
            {
                let (peer, (after, until)) = (self.peer.clone(), range.clone());
                let request = Request::rows(self.number, index, after.map(Into::into), until.map(Into::into));
                pipeline.push(async move { (range, peer.ask(request).await) });
            }
            let Some((range, piece)) = pipeline.next().await.map_err(not_stored)? else { return Ok(left) };
            left.extend(self.store(table, range, piece?).await?);
        }
    }

    async fn take_range(&self, (index, table): (u8, Table), range: Range) -> Result<(), FetchError> {
        if !self.has_piece_indices {
            let mut left = vec![range];
            while !left.is_empty() {
                left = self.take_first_pieces((index, table), left).await?;
            }
            return Ok(());
        }
        let (after, until) = (range.0.clone().map(ByteVec::from), range.1.clone().map(ByteVec::from));
        let (mut pipeline, mut requested, mut left) = (self.peer.pipeline(), 0, Some(range));
        while let Some(range) = left {
            while !pipeline.is_full() {
                let request = Request::rows_piece(self.number, index, after.clone(), until.clone(), requested);
                pipeline.push(self.peer.clone().ask(request));
                requested += 1;
            }
            let piece = pipeline.next().await.map_err(not_stored)?.expect("the window has just been filled");
            left = self.store(table, range, piece?).await?;
        }
        Ok(())
    }

    /// Stores the first piece of a range. Returns the rest of the range, if there is one.
    async fn store(&self, table: Table, (after, until): Range, piece: Rows) -> Result<Option<Range>, FetchError> {
        if !piece.is_between(after.as_deref(), until.as_deref()) || (piece.rows.is_empty() && !piece.is_last) {
            return Err(unsound("its rows are out of order"));
        }
        self.peer.host.has_space().map_err(not_stored)?;
        self.peer.host.metrics.fetched_state(piece.rows.iter().map(|(key, value)| row_len(key, value)).sum());
        let end = if piece.is_last { until.clone() } else { piece.rows.last().map(|(key, _)| key.to_vec()) };
        let rest = (!piece.is_last).then(|| (end.clone(), until));
        let state = self.state.clone();
        blocking(move || replace(&state, table, (after, end), piece)).await.map_err(not_stored)??;
        Ok(rest)
    }

    pub(super) async fn take_entries(&self, staged: &mut Staged, size: u64) -> Result<(), FetchError> {
        let (mut pipeline, mut requested) = (self.peer.pipeline(), staged.entries_from + staged.entries_len);
        let mut per_request = FIRST_ENTRIES;
        loop {
            while !pipeline.is_full() && requested < size {
                let until = size.min(requested + per_request);
                let piece = self.peer.clone().entries(self.number, requested, until);
                pipeline.push(async move { (until, piece.await) });
                requested = until;
            }
            let Some((until, piece)) = pipeline.next().await.map_err(not_stored)? else { return Ok(()) };
            let mut piece = piece?;
            loop {
                // A quarter of a response is left for entries that are larger than these.
                let len: usize = piece.entries.iter().map(|(entry, side)| row_len(entry, side)).sum();
                per_request = (SNAPSHOT_PIECE_LEN_MAX * 3 / 4 / (len / piece.entries.len())).max(1) as u64;
                self.store_entries(staged, piece).await?;
                let next = staged.entries_from + staged.entries_len;
                if next >= until {
                    break;
                }
                piece = self.peer.clone().entries(self.number, next, until).await?;
            }
        }
    }

    /// Checks and stores the entries that follow those already staged.
    async fn store_entries(&self, staged: &mut Staged, piece: Entries) -> Result<(), FetchError> {
        let (mut next, mut last) = (staged.entries_from + staged.entries_len, staged.last);
        let mut writes = Vec::with_capacity(piece.entries.len());
        for (entry, side) in piece.entries {
            self.peer.host.metrics.fetched_state(row_len(&entry, &side));
            let entry = entry.as_slice().try_into().map_err(|_| unsound("an entry has the wrong length"))?;
            // The root covers the entry, and nothing else the side record.
            check_row(next, &entry, &side).map_err(unsound)?;
            // This member will sign these entries, so it checks their order instead of trusting the sender.
            let order = Entry::from_bytes(&entry).map_err(|error| unsound(format!("entry {next}: {error}")))?.order;
            if last.replace(order).is_some_and(|last| order <= last) {
                return Err(unsound(format!("entry {next} is not ordered after the previous entry")));
            }
            let row = LogRow { entry, leaf: leaf_hash(&entry), side: Vec::from(side).into() };
            writes.push(rows::single(next, &row));
            next += 1;
        }
        let state = self.state.clone();
        blocking(move || apply(&state, writes)).await.map_err(not_stored)??;
        (staged.entries_len, staged.last) = (next - staged.entries_from, last);
        Ok(())
    }
}

fn apply(state: &FjallState, writes: Vec<Write>) -> Result<(), FetchError> {
    // No marker yet: a state without one stands nowhere.
    state.apply(StateBatch { writes, applied: Vec::new() }).map_err(not_stored)
}

/// The first key behind this one.
fn behind(key: Option<&[u8]>) -> Vec<u8> {
    key.map_or(Vec::new(), |key| [key, &[0]].concat())
}

/// Hashes over the rows behind a key, as many as fit into a request; whether they are the last.
fn spans_of(state: &FjallState, table: Table, after: Option<&[u8]>) -> Result<(Vec<SpanHash>, bool), FetchError> {
    let (mut spans, mut spans_len, mut is_last) = (Vec::new(), 0, true);
    let (mut hasher, mut len, mut end) = (blake3::Hasher::new(), 0, Vec::new());
    let scanned = state.scan(table, &behind(after), b"", &mut |key, value| {
        if len >= SNAPSHOT_SPAN_LEN {
            spans_len += end.len() + 48;
            spans.push(SpanHash::new(core::mem::take(&mut end), &hasher));
            hasher.reset();
            len = 0;
            if spans_len >= SPANS_LEN_MAX {
                is_last = false;
                return ControlFlow::Break(());
            }
        }
        SpanHash::add(&mut hasher, key, value);
        len += row_len(key, value);
        end.clear();
        end.extend_from_slice(key);
        ControlFlow::Continue(())
    });
    scanned.map_err(not_stored)?;
    if len > 0 {
        spans.push(SpanHash::new(end, &hasher));
    }
    Ok((spans, is_last))
}

/// Puts rows in the place of those that are there between two keys.
fn replace(state: &FjallState, table: Table, (after, until): Range, piece: Rows) -> Result<(), FetchError> {
    let mut writes = Vec::with_capacity(piece.rows.len());
    let end = until.map_or(Vec::new(), |until| behind(Some(&until)));
    let mut rows = piece.rows.iter().map(|(key, _)| key.as_slice()).peekable();
    let scanned = state.scan(table, &behind(after.as_deref()), &end, &mut |key, _| {
        while rows.next_if(|row| *row < key).is_some() {}
        if rows.peek().is_none_or(|row| *row != key) {
            writes.push(Write { table, key: key.to_vec().into(), value: None });
        }
        ControlFlow::Continue(())
    });
    scanned.map_err(not_stored)?;
    for (key, value) in piece.rows {
        writes.push(Write { table, key: Vec::from(key).into(), value: Some(Vec::from(value).into()) });
    }
    apply(state, writes)
}
