//! Serves snapshots of the stored state.
//!
//! The server holds a view of the state at its last cut. The client (`rows.rs`) compares hashes of row ranges,
//! fetches the ranges that differ, and then fetches the log entries that it lacks.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ledger::tree::Frontier;
use minicbor::bytes::ByteVec;
use parking_lot::Mutex;
use store::log::{LogError, LogFiles, LogRow};
use store::state::{Snapshot, StateError};
use types::limits::SNAPSHOT_PIECE_LEN_MAX;
use types::state::{ReadError, StateRead as _, Table};
use types::versions::LOGIC_WITH_PACKS;

use super::pieces::{Pieces, RowRange};
use super::spans::{self, Compared};
use crate::group::state::StateStore;
use crate::host::keys::random;
use crate::host::lifetime::{Stopping, blocking};
use crate::net::requests::{Reply, SpanHash, respond};
use crate::net::responses::{Entries, Offer, Rows, Same};
use crate::replica::log::{Files, tiles};
use crate::replica::seal::{SealError, SealMarker};

/// Snapshots that are held for others at a time, and for how long after the last request.
const HELD_MAX: usize = 4;
const HELD_FOR: Duration = Duration::from_secs(60);

/// The tables that go over, in this order; the ledger's entries go on their own.
pub(crate) const TABLES: [Table; 3] = [Table::Catalog, Table::Bodies, Table::Retry];

/// Bytes of a row or an entry, about.
pub(crate) fn row_len(key: &[u8], value: &[u8]) -> usize {
    key.len() + value.len() + 16
}

#[derive(Clone)]
struct Held {
    number: u64,
    state: Snapshot,
    /// Entries of the log below the cut.
    size: u64,
    pieces: Arc<Pieces>,
    used: Instant,
}

/// Why a request for a snapshot was rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServeError {
    #[error("too many snapshots are being fetched from this node")]
    TooMany,
    #[error("the snapshot is no longer available")]
    Expired,
    #[error("nothing is stored here yet")]
    Empty,
    #[error("no such table")]
    NoSuchTable,
    #[error("the piece is too far beyond those that were requested before")]
    TooFarAhead,
    #[error("the spans are out of order")]
    Unsorted,
    #[error(transparent)]
    State(#[from] StateError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Marker(#[from] SealError),
    #[error("{0}")]
    Frontier(String),
    #[error(transparent)]
    Stopping(#[from] Stopping),
}

/// The snapshots that other nodes are fetching from this one.
pub(crate) struct Snapshots {
    state: Arc<StateStore>,
    log: Arc<LogFiles>,
    held: Mutex<Vec<Held>>,
}

impl Snapshots {
    pub(crate) fn new(state: Arc<StateStore>, log: Arc<LogFiles>) -> Self {
        Self { state, log, held: Mutex::default() }
    }

    /// Holds a snapshot for another member.
    pub(crate) async fn offer(&self, logic: u32) -> Result<Offer, ServeError> {
        let stored = self.state.stored_owned();
        let (state, applied) = stored.frozen()?;
        let marker = applied.ok_or(ServeError::Empty)?;
        let frontier = SealMarker::from_bytes(&marker)?.frontier;
        let size = Frontier::from_bytes(&frontier).map_err(|error| ServeError::Frontier(error.to_string()))?.size();
        let number = self.hold(state, size)?;
        // The digest of a body that is still a row costs a read, and requests are sized for digests that cost none.
        let has_digests = Some(logic >= LOGIC_WITH_PACKS && stored.is_migrated());
        let tables = blocking(move || TABLES.map(|table| stored.size_of(table)).to_vec()).await?;
        Ok(Offer { number, marker: marker.into(), has_piece_indices: Some(true), tables: Some(tables), has_digests })
    }

    /// Gives rows of a snapshot that is held: those behind a key, up to another and with it. Without an `index`,
    /// gives their first piece.
    pub(crate) async fn rows(
        &self,
        number: u64,
        table: u8,
        (after, until): (Option<Vec<u8>>, Option<Vec<u8>>),
        index: Option<u32>,
        reply: Reply<Rows>,
    ) -> Result<Bytes, ServeError> {
        let Held { state, pieces, .. } = self.find(number)?;
        let table = *TABLES.get(usize::from(table)).ok_or(ServeError::NoSuchTable)?;
        let range = RowRange { table, after, until };
        let read = move || {
            let piece = match index {
                Some(index) => pieces.read(state.as_ref(), &range, index as usize)?,
                None => range.first_piece(state.as_ref(), SNAPSHOT_PIECE_LEN_MAX)?,
            };
            Ok(respond(reply, piece))
        };
        blocking(read).await?
    }

    /// Gives the first piece of each range, until the response is full.
    pub(crate) async fn row_ranges(
        &self,
        number: u64,
        table: u8,
        ranges: Vec<(Option<ByteVec>, Option<ByteVec>)>,
        reply: Reply<Vec<Rows>>,
    ) -> Result<Bytes, ServeError> {
        let Held { state, .. } = self.find(number)?;
        let table = *TABLES.get(usize::from(table)).ok_or(ServeError::NoSuchTable)?;
        let read = move || {
            let (mut pieces, mut free_len) = (Vec::new(), SNAPSHOT_PIECE_LEN_MAX);
            for (after, until) in ranges {
                let range = RowRange { table, after: after.map(Vec::from), until: until.map(Vec::from) };
                let piece = range.first_piece(state.as_ref(), free_len)?;
                free_len = free_len.saturating_sub(piece.rows.iter().map(|(key, value)| row_len(key, value)).sum());
                pieces.push(piece);
                if free_len == 0 {
                    break;
                }
            }
            Ok(respond(reply, pieces))
        };
        blocking(read).await?
    }

    /// Compares spans of rows behind a key with those of a snapshot that is held.
    pub(crate) async fn compare(
        &self,
        number: u64,
        table: u8,
        after: Option<Vec<u8>>,
        spans: Vec<SpanHash>,
    ) -> Result<Same, ServeError> {
        let Held { state, .. } = self.find(number)?;
        let compared = Compared::from_code(table).ok_or(ServeError::NoSuchTable)?;
        if !spans.is_sorted_by(|a, b| a.end < b.end) {
            return Err(ServeError::Unsorted);
        }
        let same = blocking(move || spans::compare(state.as_ref(), compared, after, spans)).await??;
        Ok(Same { same })
    }

    /// Gives entries of the log of a snapshot that is held.
    pub(crate) async fn entries(
        &self,
        number: u64,
        from: u64,
        until: Option<u64>,
        reply: Reply<Entries>,
    ) -> Result<Bytes, ServeError> {
        let end = self.find(number)?.size.min(until.unwrap_or(u64::MAX));
        let log = self.log.clone();
        let read = move || {
            let (mut piece, mut len) = (Entries { entries: Vec::new() }, 0);
            for range in tiles(from..end) {
                let rows = Files(&log).rows(range)?.into_iter().take_while(|row| {
                    let fits = len < SNAPSHOT_PIECE_LEN_MAX;
                    len += row_len(&row.entry, &row.side);
                    fits
                });
                piece.entries.extend(rows.map(wire_row));
                if len >= SNAPSHOT_PIECE_LEN_MAX {
                    break;
                }
            }
            Ok(respond(reply, piece))
        };
        blocking(read).await?
    }

    /// An inline body, for a member whose own copy is damaged. That member compares it with its digest.
    pub(crate) async fn inline_body(&self, key: Vec<u8>) -> Result<Bytes, ServeError> {
        let state = self.state.clone();
        Ok(blocking(move || state.read(|rows| rows.get(Table::Bodies, &key))).await??.unwrap_or_default())
    }

    /// The same for ledger rows: those of a range that lie in its first tile.
    pub(crate) async fn ledger_rows(&self, from: u64, until: u64) -> Result<Vec<(ByteVec, ByteVec)>, ServeError> {
        let (log, until) = (self.log.clone(), until.min(self.log.len()));
        let rows = blocking(move || Files(&log).rows(tiles(from..until).next().unwrap_or_default())).await??;
        Ok(rows.into_iter().map(wire_row).collect())
    }

    /// Lets go of those that nobody has asked for in a while.
    pub(crate) fn expire(&self) {
        self.held.lock().retain(|held| held.used.elapsed() < HELD_FOR);
    }

    /// Lets go of one that its asker has done with.
    pub(crate) fn release(&self, number: u64) {
        self.held.lock().retain(|held| held.number != number);
    }

    fn hold(&self, state: Snapshot, size: u64) -> Result<u64, ServeError> {
        self.expire();
        let mut held = self.held.lock();
        if held.len() >= HELD_MAX {
            return Err(ServeError::TooMany);
        }
        let number = u64::from_be_bytes(random());
        held.push(Held { number, state, size, pieces: Arc::default(), used: Instant::now() });
        Ok(number)
    }

    fn find(&self, number: u64) -> Result<Held, ServeError> {
        let mut held = self.held.lock();
        let held = held.iter_mut().find(|held| held.number == number).ok_or(ServeError::Expired)?;
        held.used = Instant::now();
        Ok(held.clone())
    }
}

fn wire_row(row: LogRow) -> (ByteVec, ByteVec) {
    (row.entry.to_vec().into(), Vec::from(row.side).into())
}

/// The first key behind this one; nothing where there is none, as a scan takes it.
pub(super) fn behind(key: Option<Vec<u8>>) -> Vec<u8> {
    key.map_or(Vec::new(), |mut key| {
        key.push(0);
        key
    })
}
