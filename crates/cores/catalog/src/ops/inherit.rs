//! `*` The copy of another group's ledger in this group's archive.
//!
//! Within one lineage a copy only grows, so a late or repeated command cannot undo a handover that another one has completed.

use types::archive::{Closing, LEDGER_ENTRIES_MAX, LedgerSegment, TILE_ENTRIES, inherited_base, inherited_from};
use types::groups::GROUP_ID_MAX;
use types::object::Body;
use types::state::Table;
use types::{GroupId, OrderKey, Outcome, Refusal};

use super::archive;
use crate::check::ensure;
use crate::context::{Run, Stop, bodies};
use crate::query;
use crate::rows::{InheritedRow, key};

/// Segments of an outdated copy that one command deletes.
const DELETED_MAX: usize = 256;

pub(super) fn check_group(group: GroupId) -> Result<(), Refusal> {
    ensure((2..=GROUP_ID_MAX).contains(&group.0), "only a group other than the root hands over its ledger")
}

/// First deletes the copy of an earlier lineage. The proposer repeats the command until the row has its lineage.
pub(super) fn begin(run: &mut Run<'_>, group: GroupId, lineage: OrderKey) -> Result<Outcome, Stop> {
    let empty = InheritedRow { group, lineage, entries: 0, closing: None };
    let mut row = query::inherited_ledger(&run.draft, group)?.unwrap_or_else(|| empty.clone());
    ensure(row.lineage <= lineage, "the heir has the ledger of a later restore of this group")?;
    if row.lineage < lineage {
        row.closing = None;
        for _ in 0..DELETED_MAX {
            delete_last(run, &mut row)?;
        }
    }
    run.draft.put_row(key::inherited(group), if row.entries == 0 { &empty } else { &row });
    Ok(Outcome::Done)
}

/// Appends a segment, or replaces a last one that ends with padding.
pub(super) fn extend(
    run: &mut Run<'_>,
    segment: &LedgerSegment,
    lineage: OrderKey,
    entries: u64,
) -> Result<Outcome, Stop> {
    let mut row = load(run, inherited_from(segment.first).unwrap_or(GroupId::ROOT), lineage)?;
    ensure(row.entries < entries && entries < LEDGER_ENTRIES_MAX, "the segment adds no entries")?;
    ensure(segment.expiry.is_none(), "the retention does not apply to an inherited ledger")?;
    if segment.has_body() {
        bodies::check_age(&Body::Placed(segment.placement.clone()), run.timestamp)?;
    }
    // An erasure covers only the segments that are here when it begins, and only entries that are older than itself.
    let last_erasure = query::forgotten(&run.draft, 0..0, segment.forgotten)?.last;
    let is_quiet = last_erasure == segment.forgotten && query::erasing(&run.draft, 1)?.is_empty();
    ensure(is_quiet, "an erasure began while a segment was copied")?;
    ensure(segment.last < run.timestamp, "the heir's clock is behind that of the group")?;
    if !row.entries.is_multiple_of(TILE_ENTRIES) {
        delete_last(run, &mut row)?;
    }
    let base = inherited_base(row.group);
    let expected = base + row.entries..base + entries.next_multiple_of(TILE_ENTRIES);
    ensure(segment.entries() == expected, "the segment does not follow the copy")?;
    let totals = query::archive(&run.draft)?;
    archive::store(run, totals, segment);
    run.draft.put_row(key::inherited(row.group), &InheritedRow { entries, ..row });
    Ok(Outcome::Done)
}

pub(super) fn close(run: &mut Run<'_>, group: GroupId, lineage: OrderKey, closing: &Closing) -> Result<Outcome, Stop> {
    let row = load(run, group, lineage)?;
    ensure((1..=row.entries).contains(&closing.size), "the copy lacks entries of the checkpoint")?;
    if row.closing.as_ref().is_none_or(|known| known.size < closing.size) {
        run.draft.put_row(key::inherited(group), &InheritedRow { closing: Some(closing.clone()), ..row });
    }
    Ok(Outcome::Done)
}

fn load(run: &Run<'_>, group: GroupId, lineage: OrderKey) -> Result<InheritedRow, Stop> {
    let row = query::inherited_ledger(&run.draft, group)?.filter(|row| row.lineage == lineage);
    Ok(row.ok_or_else(|| Refusal::Invalid("no copy of this ledger has begun".to_owned()))?)
}

fn delete_last(run: &mut Run<'_>, row: &mut InheritedRow) -> Result<(), Stop> {
    let base = inherited_base(row.group);
    if row.entries > 0
        && let Some(last) = query::segment_of(&run.draft, base + row.entries - 1)?
    {
        let mut totals = query::archive(&run.draft)?;
        archive::release(run, &mut totals, &last);
        run.draft.delete(Table::Catalog, key::segment(last.segment.entries().end));
        run.draft.put_row(key::ARCHIVE, &totals);
        row.entries = last.segment.first - base;
    }
    Ok(())
}
