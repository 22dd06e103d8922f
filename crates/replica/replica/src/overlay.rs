//! The memory overlay: what is executed but not yet in the stored state.
//!
//! The stored state is always the state at a cut. Everything executed since lives here, each row with the
//! timestamps of its writes, so that a block takes exactly its own changes along. Readers look here first
//! and then into the stored state; a row leaves only after the stored state has it.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::RwLock;
use smallvec::SmallVec;
use types::state::{ReadError, StateRead, Table, Visit, Write, get_through};
use types::{Slot, SlotSet, Timestamp};

use super::backlog::Backlog;
use super::churn::Churn;
use super::forwards::Forwards;
use super::gate::{Gate, Generation, SharedGeneration};
use super::references::ReferenceChanges;
use super::usage::Meter;

/// The rows of the overlay that a scan copies first. Each further page is four times as long.
const FIRST_PAGE_ROWS: usize = 16;

/// The stored tables, and the links.
const TABLES: usize = Table::ALL.len() + 1;

/// Values of one row, oldest first; `None` is a removal.
type Versions = SmallVec<(Timestamp, Option<Bytes>), 1>;

#[derive(Default)]
struct Rows {
    tables: [BTreeMap<Bytes, Versions>; TABLES],
    len: usize,
    /// Of the commands that were executed.
    newest: Timestamp,
}

impl Rows {
    fn insert(&mut self, timestamp: Timestamp, writes: &[Write]) {
        self.newest = self.newest.max(timestamp);
        for write in writes {
            self.len += row_len(&write.key, write.value.as_ref());
            let versions = self.tables[index(write.table)].entry(write.key.clone()).or_default();
            if let Some((last, _)) = versions.last() {
                assert!(*last <= timestamp, "rows of a slot are written in timestamp order");
            }
            versions.push((timestamp, write.value.clone()));
        }
    }
}

/// The overlay. Written by the core's loop and the sealer, read by everyone.
#[derive(Default)]
pub struct Overlay {
    rows: RwLock<Rows>,
    gate: Gate,
    backlog: Backlog,
    usage: Meter,
    forwards: Forwards,
    references: ReferenceChanges,
    churn: Churn,
    history_changes: AtomicU64,
}

fn index(table: Table) -> usize {
    match table {
        Table::Catalog => 0,
        Table::Bodies => 1,
        Table::Retry => 2,
        Table::Ledger => 3,
        Table::Links | Table::Linked => 4,
    }
}

fn row_len(key: &Bytes, value: Option<&Bytes>) -> usize {
    /// What a row costs beside its bytes: tree node, version entry, reference counts.
    const ROW_OVERHEAD: usize = 128;
    ROW_OVERHEAD + key.len() + value.map_or(0, Bytes::len)
}

impl Overlay {
    /// Adds the writes of a command of these slots executed at `timestamp`, all at once. A row's timestamps
    /// never fall.
    pub fn insert(&self, timestamp: Timestamp, slots: &SlotSet, writes: &[Write]) {
        // What changes nothing (a barrier, a refusal) leaves all that is kept of these slots as good as it was.
        if writes.is_empty() {
            return;
        }
        self.gate.pass(slots, || self.rows.write().insert(timestamp, writes));
        self.references.record(writes);
    }

    /// The large bodies whose references have changed.
    pub fn references(&self) -> &ReferenceChanges {
        &self.references
    }

    /// How many references have changed.
    pub fn churn(&self) -> &Churn {
        &self.churn
    }

    /// What is on its way into the ledger.
    pub fn backlog(&self) -> &Backlog {
        &self.backlog
    }

    /// The forwarded commands that wait to be executed here.
    pub fn forwards(&self) -> &Forwards {
        &self.forwards
    }

    /// The usage of buckets in the stored state.
    pub fn usage(&self) -> &Meter {
        &self.usage
    }

    /// The generation of a slot: see [`Gate`].
    pub fn generation(&self, slot: Slot) -> Generation {
        self.gate.generation(slot)
    }

    /// The generation of rows that only `*` commands write: see [`Gate`].
    pub fn shared_generation(&self) -> SharedGeneration {
        self.gate.shared()
    }

    /// Waits until that generation is no longer `seen`.
    pub async fn shared_changed(&self, seen: SharedGeneration) {
        self.gate.shared_changed(seen).await;
    }

    /// Drops what the stored state has now: every write of these at or below `cut`.
    pub fn sealed<'a>(&self, cut: Timestamp, writes: impl IntoIterator<Item = &'a Write>) {
        let mut guard = self.rows.write();
        let rows = &mut *guard;
        for write in writes {
            let table = &mut rows.tables[index(write.table)];
            let Some((key, mut versions)) = table.remove_entry(&write.key) else { continue };
            let keep = versions.partition_point(|(timestamp, _)| *timestamp <= cut);
            for (_, value) in versions.drain(..keep) {
                rows.len -= row_len(&write.key, value.as_ref());
            }
            if !versions.is_empty() {
                // The key shares a buffer with sealed rows. A row that is rewritten all the time would never release it.
                table.insert(Bytes::copy_from_slice(&key), versions);
            }
        }
    }

    /// Drops everything, since another state was stored: what is kept of rows under a generation holds no more.
    pub fn clear(&self) {
        self.gate.pass(&SlotSet::All, || *self.rows.write() = Rows::default());
        self.references.record_unknown();
        self.note_history_change();
    }

    /// A number that rises after the snapshots, the window, the schedule or the base of a bucket may have changed.
    pub fn history_changes(&self) -> u64 {
        self.history_changes.load(Ordering::SeqCst)
    }

    pub(super) fn note_history_change(&self) {
        self.history_changes.fetch_add(1, Ordering::SeqCst);
    }

    /// The newest timestamp of what was executed since the stored state was opened; zero if nothing was.
    pub fn newest_timestamp(&self) -> Timestamp {
        self.rows.read().newest
    }

    /// Bytes held.
    #[must_use]
    pub fn len(&self) -> usize {
        self.rows.read().len
    }

    /// Whether nothing is held.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The row's newest value here: `None` when the overlay does not know the row.
    fn newest(&self, table: Table, key: &[u8]) -> Option<Option<Bytes>> {
        let rows = self.rows.read();
        rows.tables[index(table)].get(key).and_then(|versions| versions.last()).map(|(_, value)| value.clone())
    }

    /// Copies the newest values of the first `count` rows in one table's range.
    fn copy_range(&self, table: Table, (start, end): (&[u8], &[u8]), count: usize) -> Vec<(Bytes, Option<Bytes>)> {
        let rows = self.rows.read();
        range(&rows.tables[index(table)], start, end)
            .take(count)
            .filter_map(|(key, versions)| versions.last().map(|(_, value)| (key.clone(), value.clone())))
            .collect()
    }
}

fn range<'a>(
    table: &'a BTreeMap<Bytes, Versions>,
    start: &[u8],
    end: &[u8],
) -> impl Iterator<Item = (&'a Bytes, &'a Versions)> {
    let upper = if end.is_empty() { Bound::Unbounded } else { Bound::Excluded(end) };
    let empty = !end.is_empty() && start >= end;
    let bounds =
        if empty { (Bound::Included(&[][..]), Bound::Excluded(&[][..])) } else { (Bound::Included(start), upper) };
    table.range::<[u8], _>(bounds)
}

/// The overlay over a stored state: what the core's loop executes against. Each call sees the newest rows;
/// between two calls nothing changes, because only the loop itself writes.
pub struct Layered<'a, S: ?Sized> {
    /// What is newer.
    pub overlay: &'a Overlay,
    /// What is stored.
    pub state: &'a S,
}

impl<S: StateRead + ?Sized> StateRead for Layered<'_, S> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        get_through(|table| self.overlay.newest(table, key), self.state, table, key)
    }

    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), ReadError> {
        // Most scans want only their first row, so the overlay is copied in growing pages. Each page is copied before its part of
        // the stored state is read, because a row that the sealer moves meanwhile would otherwise be in neither.
        let (mut from, mut count) = (Cow::Borrowed(start), FIRST_PAGE_ROWS);
        loop {
            let page = self.overlay.copy_range(table, (&from, end), count);
            let next = page.last().filter(|_| page.len() == count).map(|(last, _)| [last, &[0][..]].concat());
            let newer = page.iter().map(|(key, value)| (key, value));
            let flow = merge(newer, self.state, table, (&from, next.as_deref().unwrap_or(end)), visit)?;
            let Some(next) = next.filter(|next| flow.is_continue() && next != end) else { return Ok(()) };
            (from, count) = (Cow::Owned(next), count.saturating_mul(4));
        }
    }
}

/// A view of one instant: a snapshot of the stored state and a copy of the overlay's rows, taken together.
pub struct View {
    rows: [BTreeMap<Bytes, Option<Bytes>>; TABLES],
    state: std::sync::Arc<dyn StateRead + Send + Sync>,
}

impl View {
    /// Takes the view. `snapshot` is called while nothing can leave the overlay.
    pub fn take(overlay: &Overlay, snapshot: impl FnOnce() -> std::sync::Arc<dyn StateRead + Send + Sync>) -> Self {
        let rows = overlay.rows.read();
        let copy = |table: &BTreeMap<Bytes, Versions>| {
            table
                .iter()
                .filter_map(|(key, versions)| versions.last().map(|(_, value)| (key.clone(), value.clone())))
                .collect()
        };
        Self { rows: rows.tables.each_ref().map(copy), state: snapshot() }
    }
}

impl StateRead for View {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        get_through(|table| self.rows[index(table)].get(key).cloned(), self.state.as_ref(), table, key)
    }

    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), ReadError> {
        if !end.is_empty() && start >= end {
            return Ok(());
        }
        let upper = if end.is_empty() { Bound::Unbounded } else { Bound::Excluded(end) };
        let newer = self.rows[index(table)].range::<[u8], _>((Bound::Included(start), upper));
        merge(newer, self.state.as_ref(), table, (start, end), visit).map(drop)
    }
}

/// Visits the union of `newer` (sorted; wins) and the stored rows, in key order. Returns whether `visit` broke.
fn merge<'a, S: StateRead + ?Sized>(
    newer: impl Iterator<Item = (&'a Bytes, &'a Option<Bytes>)>,
    state: &S,
    table: Table,
    (start, end): (&[u8], &[u8]),
    visit: &mut Visit<'_>,
) -> Result<ControlFlow<()>, ReadError> {
    let mut newer = newer.peekable();
    let mut broken = false;
    state.scan(table, start, end, &mut |key, value| {
        while let Some((new_key, new_value)) = newer.next_if(|(new_key, _)| new_key.as_ref() < key) {
            if let Some(new_value) = new_value
                && visit(new_key, new_value).is_break()
            {
                broken = true;
                return ControlFlow::Break(());
            }
        }
        let flow = match newer.next_if(|(new_key, _)| new_key.as_ref() == key) {
            Some((_, Some(new_value))) => visit(key, new_value),
            Some((_, None)) => ControlFlow::Continue(()),
            None => visit(key, value),
        };
        broken = flow.is_break();
        flow
    })?;
    if broken {
        return Ok(ControlFlow::Break(()));
    }
    Ok(newer.try_for_each(|(key, value)| value.as_ref().map_or(ControlFlow::Continue(()), |value| visit(key, value))))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::cell::RefCell;

    use super::*;
    use store::state::MemState;

    fn write(key: &'static str, value: Option<&'static str>) -> Write {
        Write {
            table: Table::Catalog,
            key: Bytes::from_static(key.as_bytes()),
            value: value.map(|v| Bytes::from_static(v.as_bytes())),
        }
    }

    fn rows(read: &dyn StateRead) -> Vec<(String, String)> {
        let mut out = Vec::new();
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        read.scan(Table::Catalog, b"", b"", &mut |key, value| {
            out.push((text(key), text(value)));
            ControlFlow::Continue(())
        })
        .unwrap();
        out
    }

    #[test]
    fn newer_rows_win_and_leave_with_their_block() {
        let overlay = Overlay::default();
        let state = MemState::default();
        overlay.insert(Timestamp(10), &SlotSet::All, &[write("a", Some("1")), write("b", Some("1"))]);
        overlay.insert(Timestamp(20), &SlotSet::All, &[write("a", None)]);
        let layered = Layered { overlay: &overlay, state: &state };
        assert_eq!(rows(&layered), [("b".to_owned(), "1".to_owned())]);
        overlay.sealed(Timestamp(10), &[write("a", None), write("b", None)]);
        assert_eq!(layered.get(Table::Catalog, b"a").unwrap(), None);
        assert_eq!(rows(&layered), []);
        overlay.sealed(Timestamp(20), &[write("a", None)]);
        assert!(overlay.is_empty());
    }

    /// A stored state that records where each of its scans ends.
    struct Recording(catalog::testing::MemoryState, RefCell<Vec<Vec<u8>>>);

    impl StateRead for Recording {
        fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
            self.0.get(table, key)
        }

        fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), ReadError> {
            self.1.borrow_mut().push(end.to_vec());
            self.0.scan(table, start, end, visit)
        }
    }

    #[test]
    fn a_scan_copies_only_the_part_of_the_overlay_that_it_reaches() {
        let key = |number: usize| Bytes::from(format!("{number:05}"));
        let row = |number, value: Option<&'static str>| Write {
            table: Table::Catalog,
            key: key(number),
            value: value.map(Bytes::from),
        };
        let (overlay, mut stored) = (Overlay::default(), catalog::testing::MemoryState::default());
        stored.apply(&(0..3000).step_by(3).map(|number| row(number, Some("old"))).collect::<Vec<_>>());
        let newer: Vec<_> =
            (0..3000).step_by(2).map(|number| row(number, (number % 5 != 1).then_some("new"))).collect();
        overlay.insert(Timestamp(10), &SlotSet::All, &newer);
        let state = Recording(stored.clone(), RefCell::default());
        let layered = Layered { overlay: &overlay, state: &state };
        layered.scan(Table::Catalog, b"", b"", &mut |_, _| ControlFlow::Break(())).unwrap();
        assert_eq!(state.1.take(), [[&key(2 * (FIRST_PAGE_ROWS - 1))[..], &[0]].concat()]);

        stored.apply(&newer);
        assert_eq!(rows(&layered), rows(&stored));
        assert!(state.1.take().len() <= 5, "the pages grow");
    }
}
