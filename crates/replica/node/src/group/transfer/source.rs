//! The member that serves a snapshot, and the copy of its ledger entries into a local state. `rows.rs` copies the rows.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use catalog::digest::StateDigest;
use ledger::Entry;
use ledger::tree::leaf_hash;
use store::log::LogRow;
use store::state::{FjallState, State as _, StateBatch};
use types::OrderKey;
use types::Timestamp;
use types::limits::SNAPSHOT_PIECE_LEN_MAX;
use types::state::{StateRead as _, Table, Write};

use super::effort::Effort;
use super::pipeline::Pipeline;
use super::progress::Progress;
use super::serve::row_len;
use crate::host::Host;
use crate::host::folder::StateFolder;
use crate::host::lifetime::blocking;
use crate::net::Link;
use crate::net::requests::{Ask, AskError, Request, Response};
use crate::net::responses::{Entries, Offer};
use crate::replica::log::check_row;
use crate::replica::rows;

/// How long a request for a piece may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the giver may take to hear that it is over.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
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

/// The member that serves a snapshot. Each request owns a clone, so that it can run as a task.
#[derive(Clone)]
pub(super) struct Peer {
    pub(super) host: Arc<Host>,
    pub(super) link: Arc<dyn Link>,
}

impl Peer {
    pub(super) fn pipeline<T: Send + 'static>(&self) -> Pipeline<T> {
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
    /// Whether the peer compares spans that are apart, and sends several ranges at once.
    pub(super) has_row_ranges: bool,
    /// Whether inline bodies are compared by their stored digests, which does not notice damaged bytes.
    pub(super) compares_digests: bool,
    pub(super) state: FjallState,
    pub(super) effort: Arc<Effort>,
    pub(super) progress: Arc<Progress>,
}

impl Source {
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
        self.progress.add_entries(writes.len() as u64);
        let state = self.state.clone();
        blocking(move || apply(&state, writes)).await.map_err(not_stored)??;
        (staged.entries_len, staged.last) = (next - staged.entries_from, last);
        Ok(())
    }
}

pub(super) fn apply(state: &FjallState, writes: Vec<Write>) -> Result<(), FetchError> {
    // No marker yet: a state without one stands nowhere.
    state.apply(StateBatch { writes, applied: Vec::new() }).map_err(not_stored)
}
