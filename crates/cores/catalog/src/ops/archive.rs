//! `*` Segments of the ledger's archive. Execution cannot read the ledger, so each member compares a segment with its own
//! entries before it drops them.

use bytes::Bytes;
use types::archive::{LedgerSegment, RETENTION_DELAY_NS, SEGMENT_TILES_MAX, TILE_ENTRIES, inherited_from};
use types::object::{Body, PlacementId};
use types::state::Table;
use types::{Outcome, Refusal};

use crate::check::ensure;
use crate::context::{Run, Stop, bodies};
use crate::logic::LOGIC_WITH_LEDGER_GAPS;
use crate::query;
use crate::rows::{ArchiveRow, FormerRetention, SegmentRow, StorageRow, key};

/// Checks what needs no state.
pub(super) fn check(segment: &LedgerSegment) -> Result<(), Refusal> {
    ensure((1..=SEGMENT_TILES_MAX).contains(&segment.tiles.len()), "a segment has 1 to 256 tiles")?;
    ensure(segment.first.is_multiple_of(TILE_ENTRIES), "a segment begins with a tile")?;
    let len: u64 = segment.tiles.iter().map(|tile| u64::from(tile.len)).sum();
    let len = len + u64::from(segment.names_len.unwrap_or(0));
    ensure(len == segment.placement.len(), "the tiles of a segment fill its body")
}

/// A longer retention applies at once, and a shorter one after a delay. Repeating the setting does not restart the delay.
pub(super) fn set_retention(run: &Run<'_>, storage: &mut StorageRow, seconds: Option<u64>) {
    if run.command.logic >= LOGIC_WITH_LEDGER_GAPS && seconds != storage.retention_seconds {
        let former = FormerRetention {
            until: run.timestamp.plus_ns(RETENTION_DELAY_NS),
            seconds: storage.retention_at(run.timestamp),
        };
        let is_shorter = seconds.unwrap_or(u64::MAX) < former.seconds.unwrap_or(u64::MAX);
        storage.former_retention = is_shorter.then_some(former);
    }
    storage.retention_seconds = seconds;
}

pub(super) fn put(
    run: &mut Run<'_>,
    segment: &LedgerSegment,
    replaces: Option<PlacementId>,
    accepts_loss: bool,
) -> Result<Outcome, Stop> {
    if segment.has_body() {
        bodies::check_age(&Body::Placed(segment.placement.clone()), run.timestamp)?;
    }
    let (mut archive, entries) = (query::archive(&run.draft)?, segment.entries());
    let erased = query::forgotten(&run.draft, entries.clone(), segment.forgotten)?;
    ensure(erased.entries.is_empty(), "the segment lacks an erasure")?;
    let old = query::segment_of(&run.draft, segment.first)?;
    ensure(old.as_ref().map(|old| old.segment.placement.id) == replaces, "another member has written this segment")?;
    let old_gaps = old.iter().flat_map(|old| old.segment.gaps());
    if accepts_loss && inherited_from(segment.first).is_some() {
        // The other totals describe the group's own ledger.
        archive.loss.get_or_insert_default().at = run.timestamp;
    } else if accepts_loss {
        let loss = archive.loss.get_or_insert_default();
        loss.entries = loss.entries.saturating_sub(old_gaps.map(|gap| gap.end - gap.start).sum());
        loss.at = run.timestamp;
        for gap in segment.gaps() {
            (loss.entries, loss.end) = (loss.entries + (gap.end - gap.start), loss.end.max(gap.end));
        }
    } else {
        ensure(old_gaps.eq(segment.gaps()), "only an operator can accept the loss of entries")?;
    }
    match &old {
        None => {
            ensure(segment.first == archive.end, "the segment does not follow the archive")?;
            archive.end = entries.end;
        }
        Some(row) => {
            let old = &row.segment;
            let roots = |segment: &LedgerSegment| segment.tiles.iter().map(|tile| tile.root).collect::<Vec<_>>();
            ensure(old.first == segment.first && roots(old) == roots(segment), "the segment has other entries")?;
            release(run, &mut archive, row);
        }
    }
    if segment.expiry.is_some() && entries.end > archive.expired {
        let retention_ns = query::storage(&run.draft)?
            .retention_at(run.timestamp)
            .map(|seconds| seconds.saturating_mul(1_000_000_000));
        ensure(
            retention_ns.is_some_and(|ns| segment.last < run.timestamp.minus_ns(ns)),
            "the retention keeps this segment",
        )?;
        archive.expired = entries.end;
    }
    store(run, archive, segment);
    Ok(Outcome::Done)
}

/// Gives up the body of a segment.
pub(super) fn release(run: &mut Run<'_>, archive: &mut ArchiveRow, SegmentRow { order, segment }: &SegmentRow) {
    if segment.has_body() {
        run.draft.delete(Table::Catalog, key::reference(segment.placement.id, *order, 0));
    }
    archive.bytes = archive.bytes.saturating_sub(segment.placement.len());
}

/// Stores a segment, and the totals with its bytes.
pub(super) fn store(run: &mut Run<'_>, mut archive: ArchiveRow, segment: &LedgerSegment) {
    archive.bytes += segment.placement.len();
    let order = run.order(0);
    if segment.has_body() {
        run.draft.put(Table::Catalog, key::reference(segment.placement.id, order, 0), Bytes::new());
    }
    run.draft.put_row(key::segment(segment.entries().end), &SegmentRow { order, segment: segment.clone() });
    run.draft.put_row(key::ARCHIVE, &archive);
}
