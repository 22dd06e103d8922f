//! Remembers key ranges of the catalog that have no rows, so that scans skip them.
//!
//! A deleted row stays in the overlay and the store as a tombstone until a compaction, and every scan steps over it. Commands that
//! look for the first row of a range and then delete it would pass all their earlier deletions again, at a quadratic cost. With these
//! ranges, the tombstones before a scan's first row and before its end are passed once. They change no result, so replicas need not agree on them.

use core::cell::RefCell;
use core::ops::Bound::{Excluded, Included, Unbounded};
use core::ops::ControlFlow;
use std::collections::BTreeMap;

use bytes::Bytes;
use types::state::{ReadError, StateRead, Table, Visit, Write};

/// The most ranges that are kept. One command adds about two for each of its 1,000 items.
const RANGES_MAX: usize = 4096;
/// The most ranges that a scan skips among its rows. Each costs a seek, and many may lie between rows that were never deleted.
const SKIPS_MAX: usize = 4;

/// Ranges that do not overlap, by their first key.
#[derive(Default)]
pub(crate) struct EmptyRanges(RefCell<BTreeMap<Vec<u8>, Range>>);

struct Range {
    /// The first key after it.
    end: Vec<u8>,
    /// Whether a scan has skipped it since the last eviction.
    is_used: bool,
}

/// A state whose scans use and extend the ranges.
pub(crate) struct Skipping<'a> {
    state: &'a dyn StateRead,
    ranges: &'a EmptyRanges,
}

impl EmptyRanges {
    /// `state` must have changed only by the writes that [`EmptyRanges::apply`] has seen.
    pub(crate) fn skipped_in<'a>(&'a self, state: &'a dyn StateRead) -> Skipping<'a> {
        Skipping { state, ranges: self }
    }

    /// Takes new rows out of the ranges.
    pub(crate) fn apply(&mut self, writes: &[Write]) {
        let ranges = self.0.get_mut();
        for write in writes.iter().filter(|write| write.table == Table::Catalog && write.value.is_some()) {
            let key = write.key.as_ref();
            let before = ranges.range_mut::<[u8], _>((Unbounded, Included(key))).next_back();
            let Some((start, range)) = before.filter(|(_, range)| key < range.end.as_slice()) else { continue };
            let rest = Range { end: core::mem::replace(&mut range.end, key.to_vec()), is_used: range.is_used };
            if start.as_slice() == key {
                ranges.remove(key);
            }
            insert(ranges, [key, &[0]].concat(), rest);
        }
    }

    /// The first range that ends after `from` and begins before `end`.
    fn first_in(&self, from: &[u8], end: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
        let ranges = self.0.borrow();
        let around = ranges.range::<[u8], _>((Unbounded, Included(from))).next_back();
        let around = around.filter(|(_, range)| from < range.end.as_slice());
        let first = around.or_else(|| ranges.range::<[u8], _>((Excluded(from), Excluded(end))).next());
        first.map(|(start, range)| (start.clone(), range.end.clone()))
    }

    /// Records that there are no rows from `start` to `end`, and merges the ranges that this touches.
    fn add(&self, start: &[u8], end: &[u8], is_used: bool) {
        if start >= end {
            return;
        }
        let mut ranges = self.0.borrow_mut();
        let (mut start, mut end) = (start.to_vec(), end.to_vec());
        while let Some((first, _)) =
            ranges.range::<[u8], _>((Unbounded, Included(&end[..]))).next_back().filter(|(_, range)| range.end >= start)
            && let first = first.clone()
            && let Some(range) = ranges.remove(&first)
        {
            (start, end) = (start.min(first), end.max(range.end));
        }
        insert(&mut ranges, start, Range { end, is_used });
    }
}

/// Most ranges are never scanned again, so those that have been survive an eviction.
fn insert(ranges: &mut BTreeMap<Vec<u8>, Range>, start: Vec<u8>, range: Range) {
    if start >= range.end {
        return;
    }
    if ranges.len() >= RANGES_MAX {
        let mut kept = 0;
        ranges.retain(|_, range| {
            let stays = core::mem::take(&mut range.is_used) && kept < RANGES_MAX / 4;
            kept += usize::from(stays);
            stays
        });
    }
    ranges.insert(start, range);
}

impl StateRead for Skipping<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.state.get(table, key)
    }

    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), ReadError> {
        if table != Table::Catalog || start >= end {
            return self.state.scan(table, start, end, visit);
        }
        let (mut from, mut skips, mut flow) = (start.to_vec(), 0, ControlFlow::Continue(()));
        // `after` is the first key after the last row that the scan has continued from.
        let (mut first_row, mut after, mut stop) = (None, start.to_vec(), None);
        while flow.is_continue() && from.as_slice() < end {
            let range = self.ranges.first_in(&from, end).filter(|_| first_row.is_none() || skips < SKIPS_MAX);
            let (until, next) = range.as_ref().map_or((end, end), |(start, end)| (start, end));
            if from.as_slice() < until {
                self.state.scan(table, &from, until, &mut |key, value| {
                    first_row.get_or_insert_with(|| key.to_vec());
                    flow = visit(key, value);
                    if flow.is_break() {
                        stop = Some(key.to_vec());
                    } else {
                        after.clear();
                        after.extend_from_slice(key);
                        after.push(0);
                    }
                    flow
                })?;
            }
            skips += usize::from(range.is_some());
            from = next.to_vec();
        }
        if let Some(first_row) = first_row.filter(|_| after != start) {
            self.ranges.add(start, &first_row, skips > 0);
        }
        self.ranges.add(&after, stop.as_deref().unwrap_or(end), skips > 0);
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::MemoryState;

    fn scanned(state: &dyn StateRead, start: &[u8], end: &[u8], limit: usize) -> Vec<Vec<u8>> {
        let mut keys = Vec::new();
        let mut visit = |key: &[u8], _: &[u8]| {
            keys.push(key.to_vec());
            if keys.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        state.scan(Table::Catalog, start, end, &mut visit).unwrap();
        keys
    }

    fn key() -> impl Strategy<Value = Vec<u8>> {
        proptest::collection::vec(0_u8..3, 0..4)
    }

    proptest! {
        #[test]
        fn skipping_changes_no_scan(
            steps in proptest::collection::vec((key(), 0_u8..4, key(), key(), 1_usize..4), 1..60),
        ) {
            let (mut state, mut ranges) = (MemoryState::default(), EmptyRanges::default());
            for (key, kind, start, end, limit) in steps {
                let writes = [Write { table: Table::Catalog, key: key.into(), value: (kind == 0).then(Bytes::new) }];
                state.apply(&writes);
                ranges.apply(&writes);
                let skipping = ranges.skipped_in(&state);
                prop_assert_eq!(scanned(&skipping, &start, &end, limit), scanned(&state, &start, &end, limit));
            }
        }
    }

    #[test]
    fn a_range_in_use_outlasts_any_number_of_others() {
        let (state, ranges) = (MemoryState::default(), EmptyRanges::default());
        for number in 0..5 * RANGES_MAX {
            if number % 1000 == 0 {
                assert_eq!(ranges.first_in(b"a", b"b").is_some(), number > 0);
                scanned(&ranges.skipped_in(&state), b"a", b"b", 1);
            }
            let name = format!("k{number:06}");
            scanned(&ranges.skipped_in(&state), name.as_bytes(), format!("{name}/").as_bytes(), 1);
            assert!(ranges.0.borrow().len() <= RANGES_MAX);
        }
    }
}
