//! Reads tiles of the ledger's archive: the catalog says where each is, and the caller supplies the chunks.

use core::ops::Range;
use std::collections::VecDeque;
use std::sync::Arc;

use bodies::chunk::WireChunk;
use bytes::Bytes;
use catalog::query;
use ledger::Entry;
use ledger::tree::Hash;
use parking_lot::Mutex;
use store::log::{Archive, LogError, LogRow, NameIndex, decode_tile, is_tile_of};
use store::state::FjallState;
use types::archive::{LedgerSegment, TILE_ENTRIES};
use types::limits::CHUNK_LEN;
use types::object::PlacementId;
use types::state::StateRead;

/// Decoded tiles that are kept; usually 120 kB each.
const TILES_KEPT: usize = 16;
/// Whole chunks that are kept for readers that go through the archive in order.
const CHUNKS_KEPT: usize = 2;

/// Returns the stored state, or `None` once the node has stopped.
pub type CurrentState = Box<dyn Fn() -> Option<Arc<FjallState>> + Send + Sync>;
/// Returns a range of a verified chunk, or why it cannot be read.
pub type ReadChunk = Box<dyn Fn(WireChunk, Range<usize>) -> Result<Bytes, String> + Send + Sync>;

/// The archive of one ledger.
pub struct ArchiveReader {
    state: CurrentState,
    read: ReadChunk,
    tiles: Recent<u64, Arc<[LogRow]>>,
    chunks: Recent<u32, Bytes>,
}

/// The newest few parts of bodies. The body is in the key, so nothing of a replaced segment is served.
struct Recent<K, V>(Mutex<VecDeque<((PlacementId, K), V)>>, usize);

impl ArchiveReader {
    /// Reads nothing yet.
    #[must_use]
    pub fn new(state: CurrentState, read: ReadChunk) -> Self {
        Self { state, read, tiles: Recent(Mutex::default(), TILES_KEPT), chunks: Recent(Mutex::default(), CHUNKS_KEPT) }
    }

    fn segment_of(&self, index: u64) -> Result<LedgerSegment, LogError> {
        segment_of((self.state)().ok_or_else(|| unreadable("the node is stopping"))?.as_ref(), index)
    }

    /// Bytes of a segment's body. A reader that `continues` gets whole chunks, which the next tiles need too.
    fn bytes(&self, segment: &LedgerSegment, mut range: Range<u64>, continues: bool) -> Result<Vec<u8>, LogError> {
        let (body, mut bytes) = (&segment.placement, Vec::new());
        while !range.is_empty() {
            let (number, start) = (range.start / CHUNK_LEN as u64, (range.start % CHUNK_LEN as u64) as usize);
            let chunk = body.chunks.get(number as usize).filter(|chunk| start < chunk.len as usize);
            let chunk =
                WireChunk::new(body.id, body.placed_at, number as u32, *chunk.ok_or_else(|| malformed(segment))?);
            let (key, len) = ((body.id, chunk.index), chunk.chunk.len as usize);
            let wanted = start..len.min(start + (range.end - range.start) as usize);
            let read =
                |range| (self.read)(chunk, range).map_err(|why| unreadable(format!("{}: {why}", segment.name())));
            let part = match self.chunks.get(&key) {
                Some(whole) => whole.slice(wanted.clone()),
                None if continues => self.chunks.keep(key, read(0..len)?).slice(wanted.clone()),
                None => read(wanted.clone())?,
            };
            bytes.extend_from_slice(&part);
            range.start += wanted.len() as u64;
        }
        Ok(bytes)
    }
}

impl Archive for ArchiveReader {
    fn tile(&self, tile: u64) -> Result<Arc<[LogRow]>, LogError> {
        let segment = self.segment_of(tile * TILE_ENTRIES)?;
        if let Some(gap) = segment.gaps().find(|gap| gap.contains(&(tile * TILE_ENTRIES))) {
            return Err(LogError::Lost(gap));
        }
        let body = segment.placement.id;
        if let Some(rows) = self.tiles.get(&(body, tile)) {
            return Ok(rows);
        }
        let (archived, range) = segment.tile_of(tile * TILE_ENTRIES).ok_or_else(|| malformed(&segment))?;
        let continues = self.tiles.get(&(body, tile.wrapping_sub(1))).is_some();
        let rows = decode_tile(&self.bytes(&segment, range, continues)?, &archived.root);
        Ok(self.tiles.keep((body, tile), rows.ok_or_else(|| malformed(&segment))?.into()))
    }

    fn holds(&self, tile: u64, rows: &[LogRow]) -> Result<bool, LogError> {
        let segment = self.segment_of(tile * TILE_ENTRIES)?;
        let (_, range) = segment.tile_of(tile * TILE_ENTRIES).ok_or_else(|| malformed(&segment))?;
        // The caller compares the tiles of a segment in order.
        let continues = tile * TILE_ENTRIES > segment.first;
        Ok(is_tile_of(&self.bytes(&segment, range, continues)?, rows))
    }

    fn segment(&self, index: u64) -> Result<(Range<u64>, [u8; Entry::LEN]), LogError> {
        let segment = self.segment_of(index)?;
        let unknown = |_| segment.gaps().next().map_or_else(|| malformed(&segment), LogError::Lost);
        Ok((segment.entries(), segment.first_entry[..].try_into().map_err(unknown)?))
    }

    fn names(&self, index: u64) -> Result<(Range<u64>, Option<NameIndex>), LogError> {
        let segment = self.segment_of(index)?;
        let end = segment.placement.len();
        let bytes =
            segment.names_len.and_then(|len| self.bytes(&segment, end.saturating_sub(len.into())..end, false).ok());
        Ok((segment.entries(), bytes.map(|bytes| NameIndex::new(segment.first, &bytes))))
    }

    fn reload(&self, tile: u64) -> Result<(), LogError> {
        let segment = self.segment_of(tile * TILE_ENTRIES)?;
        let (_, range) = segment.tile_of(tile * TILE_ENTRIES).ok_or_else(|| malformed(&segment))?;
        for number in range.start.div_ceil(CHUNK_LEN as u64)..range.end.div_ceil(CHUNK_LEN as u64) {
            self.chunks.0.lock().retain(|(key, _)| *key != (segment.placement.id, number as u32));
            let start = number * CHUNK_LEN as u64;
            self.bytes(&segment, start..start + 1, true)?;
        }
        Ok(())
    }
}

impl<K: PartialEq, V: Clone> Recent<K, V> {
    fn get(&self, key: &(PlacementId, K)) -> Option<V> {
        self.0.lock().iter().find(|(known, _)| known == key).map(|(_, value)| value.clone())
    }

    fn keep(&self, key: (PlacementId, K), value: V) -> V {
        let mut recent = self.0.lock();
        recent.truncate(self.1 - 1);
        recent.push_front((key, value.clone()));
        value
    }
}

/// The roots of the archived tiles from one tile to the end of its segment.
pub fn tile_roots(state: &dyn StateRead, tile: u64) -> Result<Vec<Hash>, LogError> {
    let segment = segment_of(state, tile * TILE_ENTRIES)?;
    let skipped = tile.saturating_sub(segment.first / TILE_ENTRIES) as usize;
    Ok(segment.tiles.iter().skip(skipped).map(|tile| tile.root).collect())
}

fn segment_of(state: &dyn StateRead, index: u64) -> Result<LedgerSegment, LogError> {
    let row = query::segment_of(state, index).map_err(unreadable)?;
    row.map(|row| row.segment).ok_or_else(|| unreadable(format!("no segment holds entry {index}")))
}

fn malformed(segment: &LedgerSegment) -> LogError {
    unreadable(format!("the segment of {} does not match its roots", segment.name()))
}

/// The error for a segment that cannot be read.
pub fn unreadable(reason: impl core::fmt::Display) -> LogError {
    LogError::Archive(reason.to_string())
}
