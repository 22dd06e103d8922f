//! `*` Segments of the ledger's archive. Execution cannot read the ledger, so each member compares a segment with its own
//! entries before it drops them.

use bytes::Bytes;
use types::archive::{LedgerSegment, SEGMENT_TILES_MAX, TILE_ENTRIES};
use types::object::{Body, PlacementId};
use types::state::Table;
use types::{Outcome, Refusal};

use crate::check::ensure;
use crate::context::{Run, Stop, bodies};
use crate::query;
use crate::rows::{SegmentRow, key};

/// Checks what needs no state.
pub(super) fn check(segment: &LedgerSegment) -> Result<(), Refusal> {
    ensure((1..=SEGMENT_TILES_MAX).contains(&segment.tiles.len()), "a segment has 1 to 256 tiles")?;
    ensure(segment.first.is_multiple_of(TILE_ENTRIES), "a segment begins with a tile")?;
    let len: u64 = segment.tiles.iter().map(|tile| u64::from(tile.len)).sum();
    ensure(len > 0 && len == segment.placement.len(), "the tiles of a segment fill its body")
}

pub(super) fn put(run: &mut Run<'_>, segment: &LedgerSegment, replaces: Option<PlacementId>) -> Result<Outcome, Stop> {
    bodies::check_age(&Body::Placed(segment.placement.clone()), run.timestamp)?;
    let (mut archive, entries) = (query::archive(&run.draft)?, segment.entries());
    let erased = query::forgotten(&run.draft, entries.clone(), segment.forgotten)?;
    ensure(erased.entries.is_empty(), "the segment lacks an erasure")?;
    let old = query::segment_of(&run.draft, segment.first)?;
    ensure(old.as_ref().map(|old| old.segment.placement.id) == replaces, "another member has written this segment")?;
    match old {
        None => {
            ensure(segment.first == archive.end, "the segment does not follow the archive")?;
            archive.end = entries.end;
        }
        Some(SegmentRow { order, segment: old }) => {
            let roots = |segment: &LedgerSegment| segment.tiles.iter().map(|tile| tile.root).collect::<Vec<_>>();
            ensure(old.first == segment.first && roots(&old) == roots(segment), "the segment has other entries")?;
            run.draft.delete(Table::Catalog, key::reference(old.placement.id, order, 0));
            archive.bytes = archive.bytes.saturating_sub(old.placement.len());
        }
    }
    archive.bytes += segment.placement.len();
    if segment.expiry.is_some() && entries.end > archive.expired {
        let retention_ns =
            query::storage(&run.draft)?.retention_seconds.map(|seconds| seconds.saturating_mul(1_000_000_000));
        ensure(
            retention_ns.is_some_and(|ns| segment.last < run.timestamp.minus_ns(ns)),
            "the retention keeps this segment",
        )?;
        archive.expired = entries.end;
    }
    let order = run.order(0);
    run.draft.put(Table::Catalog, key::reference(segment.placement.id, order, 0), Bytes::new());
    run.draft.put_row(key::segment(entries.end), &SegmentRow { order, segment: segment.clone() });
    run.draft.put_row(key::ARCHIVE, &archive);
    Ok(Outcome::Done)
}
