//! Chooses the next segment to append or rewrite, stores its body, and proposes it.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;
use catalog::{notify, query};
use ledger::Entry;
use ledger::side::names;
use ledger::tree::Hash;
use store::log::{LogError, LogFiles, LogRow, NameIndex, decode_tile, encode_tile, is_tile_of};
use store::state::{Snapshot, State as _};
use types::archive::{ArchivedTile, Expiry, LedgerSegment, SEGMENT_TILES_MAX, TILE_ENTRIES};
use types::fact::FactKind;
use types::object::{Body, Placement, PlacementId};
use types::state::{ReadError, StateRead};
use types::storage::ConfigureStorage;
use types::{Op, OrderKey, Outcome, Timestamp};

use super::{ArchiveError, stale_segment};
use crate::blobs::writer::BodyWriter;
use crate::group::handle::Group;
use crate::host::keys::random;
use crate::host::lifetime::{blocking, blocking_here};
use crate::host::progress;
use crate::replica::archive::unreadable;
use crate::replica::log::{Files, forget, tiles, without_readable};

/// A segment in which the retention has spared entries is rewritten after this time, because their versions may be gone.
const REVISIT_AFTER_NS: u64 = 30 * 24 * 3600 * 1_000_000_000;
/// Between two searches for such segments.
const SEARCH_EVERY_NS: u64 = 3600 * 1_000_000_000;

/// How far this member has looked. A new member on duty begins again.
#[derive(Default)]
pub(super) struct Writer {
    /// The archive reflects the erasures up to this one.
    forgotten: OrderKey,
    /// The search for spared entries continues at this index, and begins no earlier than this time.
    revisit: (u64, Timestamp),
}

/// A segment to write.
pub(super) struct Task {
    pub(super) entries: Range<u64>,
    pub(super) old: Option<LedgerSegment>,
    pub(super) expires: bool,
}

/// Returns the rows of a tile that cannot be read in the usual way, or [`LogError::Lost`] to make it a gap.
pub(super) type Salvage = Arc<dyn Fn(Range<u64>, LogError) -> Result<Vec<LogRow>, LogError> + Send + Sync>;

/// A tile that is ready to be stored. A lost tile has only its root.
#[derive(Default)]
struct Encoded {
    root: [u8; 32],
    bytes: Vec<u8>,
    rows: Vec<LogRow>,
    spared: u32,
}

impl Writer {
    /// Returns whether it has written a segment.
    pub(super) async fn step(&mut self, group: &Arc<Group>) -> Result<bool, ArchiveError> {
        if group.cluster.logic() < catalog::LOGIC_WITH_ARCHIVE {
            return Ok(false);
        }
        let Some(task) = blocking_here(|| self.next(group))? else { return Ok(false) };
        // An erasure waits for the unreferenced bodies that were placed before it began. So the time of placement is fixed first,
        // and nothing is written while an earlier erasure still searches for its entries.
        let body = BodyWriter::internal(group.blobs.clone())?;
        group.reads.catch_up_everywhere().await?;
        let view: Snapshot = Arc::new(group.state.view());
        if !query::erasing(view.as_ref(), 1)?.is_empty() {
            return Ok(false);
        }
        let replaces = task.old.as_ref().map(|old| old.placement.id);
        let segment = Box::new(store(group, view, task, body, Arc::new(|_, error| Err(error))).await?);
        let outcome =
            group.writes.execute("", Op::ConfigureStorage(ConfigureStorage::Archive { segment, replaces })).await?;
        // The next choice must see this segment, and is made from the stored state.
        group.ledger.wait_signed(group.state.overlay.newest_timestamp()).await;
        Ok(outcome == Outcome::Done)
    }

    fn next(&mut self, group: &Group) -> Result<Option<Task>, ReadError> {
        let (view, now) = (group.state.stored().snapshot(), group.host.cluster_clock.now());
        let rewrite = |old: LedgerSegment, expires| Task { entries: old.entries(), expires, old: Some(old) };
        match stale_segment(
            view.as_ref(),
            self.forgotten,
            OrderKey { timestamp: Timestamp(u64::MAX), ..OrderKey::default() },
        )? {
            ControlFlow::Break(row) => return Ok(Some(rewrite(row.segment, false))),
            ControlFlow::Continue(last) => self.forgotten = last,
        }
        let first = query::archive(view.as_ref())?.end;
        let entries = first..first + segment_entries(group);
        if entries.end <= group.ledger.certified().head.size.min(group.ledger.log.len()) {
            return Ok(Some(Task { entries, old: None, expires: false }));
        }
        // The job is not marked as one that deletes, because erasures and the trimming of the ledger need its other work.
        if group.cluster.is_quarantined() {
            return Ok(None);
        }
        Ok(self.expired(view.as_ref(), now)?.map(|old| rewrite(old, true)))
    }

    /// The next segment that the retention concerns.
    fn expired(&mut self, view: &dyn StateRead, now: Timestamp) -> Result<Option<LedgerSegment>, ReadError> {
        let Some(seconds) = query::storage(view)?.retention_at(now) else { return Ok(None) };
        let (mut delivered, expired) = (u64::MAX, query::archive(view)?.expired);
        // A copy in another store compares both sides instead.
        for target in notify::targets(view)?.into_iter().filter(|row| row.target.store.is_none()) {
            delivered =
                delivered.min(notify::progress(view, &target.target.name)?.map_or(0, |progress| progress.cursor.index));
        }
        let is_old = |segment: &LedgerSegment| {
            segment.last < now.minus_ns(seconds.saturating_mul(1_000_000_000)) && segment.entries().end <= delivered
        };
        let mut found = query::segment_of(view, expired)?.map(|row| row.segment).filter(is_old);
        if found.is_none() && self.revisit.1 <= now {
            query::each_segment(view, self.revisit.0, |row| {
                let Some(Expiry { at, spared }) = row.segment.expiry else { return ControlFlow::Break(()) };
                found = Some(row.segment)
                    .filter(|segment| spared > 0 && at.plus_ns(REVISIT_AFTER_NS) < now && is_old(segment));
                if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })?;
            self.revisit = found.as_ref().map_or((0, now.plus_ns(SEARCH_EVERY_NS)), |segment| (segment.first, now));
        }
        Ok(found)
    }
}

/// The entries of a new segment.
pub(super) fn segment_entries(group: &Group) -> u64 {
    (group.host.config.storage.segment_entries / TILE_ENTRIES).clamp(1, SEGMENT_TILES_MAX as u64) * TILE_ENTRIES
}

/// Stores the body of a segment, one tile at a time.
pub(super) async fn store(
    group: &Group,
    view: Snapshot,
    task: Task,
    mut body: BodyWriter,
    salvage: Salvage,
) -> Result<LedgerSegment, ArchiveError> {
    let Task { entries, old, expires } = task;
    let erased = Arc::new(blocking_here(|| query::forgotten(view.as_ref(), entries.clone(), OrderKey::default()))?);
    let (now, mut name_index) = (group.host.cluster_clock.now(), NameIndex::new(entries.start, &[]));
    let mut segment = LedgerSegment {
        first: entries.start,
        tiles: Vec::new(),
        placement: Placement { id: PlacementId(random()), placed_at: now, chunks: Vec::new() },
        first_entry: old.as_ref().map(|old| old.first_entry.clone()).unwrap_or_default(),
        // If the last entry is lost, a later time only delays the retention.
        last: old.as_ref().map_or(now, |old| old.last),
        forgotten: erased.last,
        expiry: old.as_ref().and_then(|old| old.expiry),
        names_len: None,
    };
    let (has_expired, mut spared) = (segment.expiry.is_some(), 0);
    let (log, base) = blocking_here(|| group.ledger.log_at(entries.start))?;
    for range in tiles(entries.clone()) {
        let (log, view, erased, salvage) = (log.clone(), view.clone(), erased.clone(), salvage.clone());
        let (is_first, is_last) = (range.start == entries.start, range.end == entries.end);
        let is_gap = old.iter().flat_map(LedgerSegment::gaps).any(|gap| gap.contains(&range.start));
        let work = move || {
            let own = range.start - base..range.end - base;
            let salvaged = |error| salvage(range.clone(), error).map(|rows| (rows, None));
            let read = || read_tile(&log, own.clone(), has_expired).or_else(salvaged);
            let (mut rows, sealed_root) = match (!is_gap).then(read) {
                None | Some(Err(LogError::Lost(_))) => (Vec::new(), None),
                Some(tile) => tile?,
            };
            forget(view.as_ref(), &erased, range.start, &mut rows)?;
            let spared = if expires { expire(view.as_ref(), &mut rows)? } else { 0 };
            Ok::<_, ArchiveError>(Encoded { spared, ..encode(&log, own.start / TILE_ENTRIES, rows, sealed_root)? })
        };
        let tile = blocking(work).await??;
        progress::advance();
        if let Some(row) = tile.rows.first().filter(|_| is_first) {
            segment.first_entry = Bytes::copy_from_slice(&row.entry);
        }
        if let Some(row) = tile.rows.last().filter(|_| is_last) {
            segment.last = entry_of(row)?.order.timestamp;
        }
        for row in &tile.rows {
            if let Some((bucket, key)) = names(&row.side).map_err(unreadable)? {
                name_index.insert(bucket, key);
            }
        }
        segment.tiles.push(ArchivedTile { root: tile.root, len: u32::try_from(tile.bytes.len()).map_err(unreadable)? });
        spared += tile.spared;
        body.write(tile.bytes.into()).await?;
    }
    if expires {
        segment.expiry = Some(Expiry { at: group.host.cluster_clock.now(), spared });
    }
    if group.cluster.logic() >= catalog::LOGIC_WITH_LEDGER_GAPS {
        let bytes = name_index.to_bytes();
        segment.names_len = Some(u32::try_from(bytes.len()).map_err(unreadable)?);
        body.write(bytes.into()).await?;
    }
    if segment.tiles.iter().any(|tile| tile.len > 0) {
        let Body::Placed(placement) = body.finish().await?.body else {
            unreachable!("an internal body is never inline")
        };
        segment.placement = placement;
    }
    Ok(segment)
}

fn encode(log: &LogFiles, tile: u64, rows: Vec<LogRow>, sealed_root: Option<Hash>) -> Result<Encoded, LogError> {
    let root: [u8; 32] = log.hashes(1, tile..tile + 1)?.try_into().expect("one hash was read");
    if rows.is_empty() {
        return Ok(Encoded { root, ..Encoded::default() });
    }
    let bytes = encode_tile(&rows);
    // A rewritten segment is the only copy, so a defect here must not reach it.
    let is_intact = if sealed_root == Some(root) {
        is_tile_of(&bytes, &rows)
    } else {
        decode_tile(&bytes, &root).as_ref() == Some(&rows)
    };
    if !is_intact {
        log.suspect();
        return Err(unreadable(format!("the tile at entry {} does not match its root", tile * TILE_ENTRIES)));
    }
    Ok(Encoded { root, bytes, rows, spared: 0 })
}

/// Returns the verified rows of a tile, and their root if it is known from their sealing.
fn read_tile(log: &LogFiles, range: Range<u64>, has_expired: bool) -> Result<(Vec<LogRow>, Option<Hash>), LogError> {
    // The local files may still have details that the archive has lost to the retention.
    if has_expired {
        return Ok((log.archive()?.tile(range.start / TILE_ENTRIES)?.to_vec(), None));
    }
    match log.sealed_tile(range.clone()) {
        Some(sealed) => Ok((sealed.rows, Some(sealed.root))),
        None => Ok((Files(log).rows(range)?, None)),
    }
}

/// Removes the details of writes to objects, unless their versions still exist. Returns how many those are.
fn expire(state: &dyn StateRead, rows: &mut [LogRow]) -> Result<u32, ArchiveError> {
    use FactKind::{Complete, Copy, Delete, ObjectChange, Put, Transact, UploadAbort, UploadCreate, UploadPart};
    let mut spared = 0;
    for row in rows {
        let entry = entry_of(row)?;
        let is_write = matches!(
            entry.kind,
            Put | Delete | Copy | Complete | UploadCreate | UploadPart | UploadAbort | ObjectChange | Transact
        );
        let Some((bucket, key)) = names(&row.side).map_err(unreadable)?.filter(|_| is_write) else { continue };
        if query::is_write_kept(state, bucket, key, entry.order)? {
            spared += 1;
        } else if let Some(side) = without_readable(row) {
            row.side = side;
        }
    }
    Ok(spared)
}

fn entry_of(row: &LogRow) -> Result<Entry, LogError> {
    Entry::from_bytes(&row.entry).map_err(unreadable)
}
