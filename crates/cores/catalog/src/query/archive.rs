//! The segments of the ledger's archive, and which entries must lose their details.

use core::ops::{ControlFlow, Range};
use std::collections::BTreeMap;

use types::archive::{LEDGER_ENTRIES_MAX, inherited_base};
use types::state::{ReadError, StateRead, Table};
use types::{GroupId, OrderKey};

use super::objects::possible;
use super::scan;
use crate::rows::{ArchiveRow, ErasureRow, InheritedRow, ObjectRow, Row, SegmentRow, key};

/// The totals of the archive; zeros before its first segment.
pub fn archive(state: &dyn StateRead) -> Result<ArchiveRow, ReadError> {
    Ok(scan::row(state, key::ARCHIVE)?.unwrap_or_default())
}

/// The segment that holds an entry, if that is archived.
pub fn segment_of(state: &dyn StateRead, index: u64) -> Result<Option<SegmentRow>, ReadError> {
    let mut found = None;
    each_row(state, index, |row| {
        // The next segment may be one of an inherited ledger.
        found = Some(row).filter(|row| row.segment.first <= index);
        ControlFlow::Break(())
    })?;
    Ok(found)
}

/// The runs of entries whose loss an operator has accepted, in order.
pub fn ledger_gaps(state: &dyn StateRead) -> Result<Vec<Range<u64>>, ReadError> {
    archive(state)?.loss.map_or(Ok(Vec::new()), |loss| gaps_in(state, 0..loss.end))
}

/// The same for an inherited ledger, by its own indexes.
pub fn inherited_gaps(state: &dyn StateRead, group: GroupId) -> Result<Vec<Range<u64>>, ReadError> {
    gaps_in(state, inherited_base(group)..inherited_base(group).saturating_add(LEDGER_ENTRIES_MAX))
}

/// The copy of another group's ledger.
pub fn inherited_ledger(state: &dyn StateRead, group: GroupId) -> Result<Option<InheritedRow>, ReadError> {
    scan::row(state, &key::inherited(group))
}

/// The groups of whose ledgers there is a whole or partial copy, by number.
pub fn inherited_ledgers(state: &dyn StateRead) -> Result<Vec<GroupId>, ReadError> {
    let mut found = Vec::new();
    scan::visit_prefix(state, key::ALL_INHERITED, |_, value| {
        found.push(InheritedRow::from_value(value)?.group);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

fn gaps_in(state: &dyn StateRead, ledger: Range<u64>) -> Result<Vec<Range<u64>>, ReadError> {
    let mut gaps: Vec<Range<u64>> = Vec::new();
    each_row(state, ledger.start, |row| {
        if !ledger.contains(&row.segment.first) {
            return ControlFlow::Break(());
        }
        for gap in row.segment.gaps().map(|gap| gap.start - ledger.start..gap.end - ledger.start) {
            match gaps.last_mut() {
                Some(last) if last.end == gap.start => last.end = gap.end,
                _ => gaps.push(gap),
            }
        }
        ControlFlow::Continue(())
    })?;
    Ok(gaps)
}

/// Visits the segments that have a body, in order, from the one that holds the entry `from`. `state` may be any subset of the rows.
pub fn each_segment(
    state: &dyn StateRead,
    from: u64,
    mut visit: impl FnMut(SegmentRow) -> ControlFlow<()>,
) -> Result<(), ReadError> {
    each_row(state, from, |row| if row.segment.has_body() { visit(row) } else { ControlFlow::Continue(()) })
}

fn each_row(
    state: &dyn StateRead,
    from: u64,
    mut visit: impl FnMut(SegmentRow) -> ControlFlow<()>,
) -> Result<(), ReadError> {
    let (start, end) = (key::segment(from.saturating_add(1)), key::successor(key::ALL_SEGMENTS));
    scan::visit_range(state, (&start, &end), |_, value| Ok(visit(SegmentRow::from_value(value)?)))
}

/// What the erasures after some command say of a range of entries.
#[derive(Default)]
pub struct Forgotten {
    /// The entries to forget, each with the command that began its erasure.
    pub entries: BTreeMap<u64, OrderKey>,
    /// The last command of any erasure.
    pub last: OrderKey,
}

/// The entries of a range that the erasures after the command `after` name.
pub fn forgotten(state: &dyn StateRead, entries: Range<u64>, after: OrderKey) -> Result<Forgotten, ReadError> {
    let mut found = Forgotten { entries: BTreeMap::new(), last: after };
    scan::visit_range(state, (&key::erasure(after), &key::successor(&key::all_erasures())), |_, value| {
        let ErasureRow { order, told, .. } = ErasureRow::from_value(value)?;
        if order > after {
            let named = told.entries.into_iter().filter(|index| entries.contains(index));
            found.entries.extend(named.map(|index| (index, told.erasure)));
            found.last = order;
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

/// Whether the version, delete marker or upload that a write made is still stored, in its bucket or in the bucket's history.
pub fn is_write_kept(state: &dyn StateRead, bucket: &str, object: &str, order: OrderKey) -> Result<bool, ReadError> {
    if !possible(bucket, object) {
        return Ok(false);
    }
    // Only the group to which the key has moved could tell.
    if super::buckets::bucket(state, bucket)?.is_some_and(|row| row.gate().is_some() && row.is_elsewhere(object)) {
        return Ok(true);
    }
    if scan::row::<ObjectRow>(state, &key::object(bucket, object))?.is_some_and(|row| row.order == order) {
        return Ok(true);
    }
    for place in [key::version, key::history::hold, key::upload] {
        if state.get(Table::Catalog, &place(bucket, object, order))?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}
