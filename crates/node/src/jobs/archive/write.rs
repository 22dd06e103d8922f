//! Chooses the next segment to append or rewrite, stores its body, and proposes it.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;
use catalog::{notify, query};
use ledger::Entry;
use ledger::side::names;
use ledger::tree::root_of_hashes;
use store::log::{LogError, LogFiles, LogRow, decode_tile, encode_tile};
use store::state::{Snapshot, State as _};
use types::archive::{ArchivedTile, Expiry, LedgerSegment, SEGMENT_TILES_MAX, TILE_ENTRIES};
use types::fact::FactKind;
use types::object::Body;
use types::state::{ReadError, StateRead};
use types::storage::ConfigureStorage;
use types::{Op, OrderKey, Outcome, Timestamp};

use super::{ArchiveError, stale_segment};
use crate::blobs::writer::BodyWriter;
use crate::group::handle::Group;
use crate::host::lifetime::{blocking, blocking_here};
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
struct Task {
    entries: Range<u64>,
    old: Option<LedgerSegment>,
    expires: bool,
}

impl Writer {
    /// Returns whether it has written a segment.
    pub(super) async fn step(&mut self, group: &Arc<Group>) -> Result<bool, ArchiveError> {
        if !group.duty.is_mine()
            || group.readiness.check().is_err()
            || group.cluster.logic() < catalog::LOGIC_WITH_ARCHIVE
        {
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
        let segment = Box::new(store(group, view, task, body).await?);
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
        let tiles = (group.host.config.storage.segment_entries / TILE_ENTRIES).clamp(1, SEGMENT_TILES_MAX as u64);
        let first = query::archive(view.as_ref())?.end;
        let entries = first..first + tiles * TILE_ENTRIES;
        if entries.end <= group.ledger.certified().head.size.min(group.ledger.log.len()) {
            return Ok(Some(Task { entries, old: None, expires: false }));
        }
        Ok(self.expired(view.as_ref(), now)?.map(|old| rewrite(old, true)))
    }

    /// The next segment that the retention concerns.
    fn expired(&mut self, view: &dyn StateRead, now: Timestamp) -> Result<Option<LedgerSegment>, ReadError> {
        let Some(seconds) = query::storage(view)?.retention_seconds else { return Ok(None) };
        let (mut delivered, expired) = (u64::MAX, query::archive(view)?.expired);
        for target in notify::targets(view)? {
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

/// Stores the body of a segment, one tile at a time.
async fn store(group: &Group, view: Snapshot, task: Task, mut body: BodyWriter) -> Result<LedgerSegment, ArchiveError> {
    let erased =
        Arc::new(blocking_here(|| query::forgotten(view.as_ref(), task.entries.clone(), OrderKey::default()))?);
    let (mut archived, mut spared, mut first_entry, mut last) = (Vec::new(), 0, Bytes::new(), Timestamp::ZERO);
    let mut expiry = task.old.and_then(|old| old.expiry);
    for range in tiles(task.entries.clone()) {
        let (log, view, erased) = (group.ledger.log.clone(), view.clone(), erased.clone());
        let encode = move || {
            let mut rows = read_tile(&log, range.clone(), expiry.is_some())?;
            forget(view.as_ref(), &erased, range.start, &mut rows)?;
            let spared = if task.expires { expire(view.as_ref(), &mut rows)? } else { 0 };
            let (bytes, root) = (encode_tile(&rows), root_of_hashes(rows.iter().map(|row| row.leaf)));
            // A rewritten segment is the only copy, so a defect here must not reach it.
            if log.hashes(1, range.start / TILE_ENTRIES..range.end / TILE_ENTRIES)? != root
                || decode_tile(&bytes, &root).as_ref() != Some(&rows)
            {
                log.suspect();
                return Err(ArchiveError::Log(unreadable(format!(
                    "the tile at entry {} does not match its root",
                    range.start
                ))));
            }
            Ok((bytes, root, spared, rows[0].entry, entry_of(&rows[rows.len() - 1])?.order.timestamp))
        };
        let (bytes, root, kept, first, ends) = blocking(encode).await??;
        if archived.is_empty() {
            first_entry = Bytes::copy_from_slice(&first);
        }
        archived.push(ArchivedTile { root, len: u32::try_from(bytes.len()).map_err(unreadable)? });
        (spared, last) = (spared + kept, ends);
        body.write(bytes.into()).await?;
    }
    if task.expires {
        expiry = Some(Expiry { at: group.host.cluster_clock.now(), spared });
    }
    let Body::Placed(placement) = body.finish().await?.body else { unreachable!("an internal body is never inline") };
    Ok(LedgerSegment {
        first: task.entries.start,
        tiles: archived,
        placement,
        first_entry,
        last,
        forgotten: erased.last,
        expiry,
    })
}

/// The local files may still have details that the archive has lost to the retention.
fn read_tile(log: &LogFiles, range: Range<u64>, has_expired: bool) -> Result<Vec<LogRow>, LogError> {
    if has_expired { Ok(log.archive()?.tile(range.start / TILE_ENTRIES)?.to_vec()) } else { Files(log).rows(range) }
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
