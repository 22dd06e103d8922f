//! The state as a command sees it while it executes: what was there, and over it what the command has
//! changed so far.

use core::ops::ControlFlow;
use std::collections::BTreeMap;

use bytes::Bytes;
use types::arena::Arena;
use types::state::{ReadError, StateRead, Table, Visit, Write};

use crate::rows::Row;
use crate::rows::key::successor;

/// Changes over a state.
pub(crate) struct Draft<'a> {
    state: &'a dyn StateRead,
    /// By [`place`]: what the state machine writes.
    pending: [BTreeMap<Bytes, Option<Bytes>>; TABLES.len()],
    /// What was changed since [`Draft::savepoint`], oldest first; `None` if there is no savepoint.
    undo: Option<Vec<Undo>>,
    encoder: RowEncoder,
}

/// The memory of a finished draft, for the next one.
#[derive(Default)]
pub(crate) struct DraftBuffers {
    /// Empty, but each map keeps its root node.
    pending: [BTreeMap<Bytes, Option<Bytes>>; TABLES.len()],
    encoder: RowEncoder,
}

/// Holds the keys and values that drafts write.
#[derive(Default)]
struct RowEncoder {
    arena: Arena,
    scratch: Vec<u8>,
}

/// Takes one change back.
enum Undo {
    /// The row had no pending change.
    Forget(Table, Bytes),
    /// The row's previous pending change.
    Restore(Write),
}

/// The tables that the state machine writes.
const TABLES: [Table; 4] = [Table::Catalog, Table::Bodies, Table::Retry, Table::Links];

/// Where the changes of a table are kept. The ledger's table is not the state machine's.
fn place(table: Table) -> usize {
    match table {
        Table::Catalog => 0,
        Table::Bodies => 1,
        Table::Retry | Table::Ledger => 2,
        Table::Links | Table::Linked => 3,
    }
}

impl<'a> Draft<'a> {
    pub(crate) fn new(state: &'a dyn StateRead) -> Self {
        Self::reusing(state, DraftBuffers::default())
    }

    pub(crate) fn reusing(state: &'a dyn StateRead, buffers: DraftBuffers) -> Self {
        Self { state, pending: buffers.pending, undo: None, encoder: buffers.encoder }
    }

    pub(crate) fn put(&mut self, table: Table, key: impl AsRef<[u8]>, value: Bytes) {
        self.change(table, key.as_ref(), Some(value));
    }

    pub(crate) fn delete(&mut self, table: Table, key: impl AsRef<[u8]>) {
        self.change(table, key.as_ref(), None);
    }

    fn change(&mut self, table: Table, key: &[u8], value: Option<Bytes>) {
        let key = self.encoder.arena.copy(key);
        let pending = &mut self.pending[place(table)];
        let Some(undo) = &mut self.undo else {
            pending.insert(key, value);
            return;
        };
        undo.push(match pending.insert(key.clone(), value) {
            None => Undo::Forget(table, key),
            Some(value) => Undo::Restore(Write { table, key, value }),
        });
    }

    pub(crate) fn put_row<R: Row>(&mut self, key: impl AsRef<[u8]>, row: &R) {
        let value = self.encode(row);
        self.put(Table::Catalog, key, value);
    }

    /// The same bytes as [`Row::to_value`], usually without an allocation.
    pub(crate) fn encode<R: Row>(&mut self, row: &R) -> Bytes {
        let RowEncoder { arena, scratch } = &mut self.encoder;
        scratch.clear();
        row.append_value(scratch);
        arena.copy(scratch)
    }

    pub(crate) fn row<R: Row>(&self, key: &[u8]) -> Result<Option<R>, ReadError> {
        self.get(Table::Catalog, key)?.map(|value| R::from_value(&value)).transpose()
    }

    /// Gives the key `to` the inline body of `from`, by its link if it has one. A body that is missing on this member is then
    /// missing for both keys.
    pub(crate) fn share_body(&mut self, from: &[u8], to: &[u8]) -> Result<(), ReadError> {
        if let Some(link) = self.get(Table::Links, from)? {
            self.put(Table::Links, to, link);
            self.put(Table::Bodies, to, Bytes::new());
        } else {
            let bytes = self.get(Table::Bodies, from)?;
            self.change(Table::Bodies, to, bytes);
        }
        Ok(())
    }

    /// How many rows are changed so far. Outcomes depend on this, so it does not count links.
    pub(crate) fn changed(&self) -> usize {
        self.pending[..place(Table::Links)].iter().map(BTreeMap::len).sum()
    }

    /// The keys of the rows that are changed so far, in order, and whether each exists.
    pub(crate) fn changes(&self, table: Table) -> impl Iterator<Item = (&[u8], bool)> {
        self.pending[place(table)].iter().map(|(key, change)| (key.as_ref(), change.is_some()))
    }

    /// The keys under a prefix whose rows are removed so far, in order.
    pub(crate) fn removed(&self, table: Table, prefix: &[u8]) -> impl Iterator<Item = &[u8]> {
        let from = (core::ops::Bound::Included(prefix), core::ops::Bound::Unbounded);
        let under = self.pending[place(table)].range::<[u8], _>(from);
        let under = under.take_while(move |(key, _)| key.starts_with(prefix));
        under.filter(|(_, change)| change.is_none()).map(|(key, _)| key.as_ref())
    }

    /// The changes so far survive a [`Draft::discard`].
    pub(crate) fn savepoint(&mut self) {
        self.undo.get_or_insert_default().clear();
    }

    /// Forgets the changes since the last savepoint, or all of them if there is none.
    pub(crate) fn discard(&mut self) {
        let Some(undo) = &mut self.undo else {
            self.pending = Default::default();
            return;
        };
        for undo in undo.drain(..).rev() {
            match undo {
                Undo::Forget(table, key) => self.pending[place(table)].remove(&key),
                Undo::Restore(Write { table, key, value }) => self.pending[place(table)].insert(key, value),
            };
        }
    }

    /// The changes, one per row, in order of table and key.
    pub(crate) fn finish(mut self) -> (Vec<Write>, DraftBuffers) {
        let mut writes = Vec::with_capacity(self.changed());
        for (table, rows) in TABLES.into_iter().zip(&mut self.pending) {
            while let Some((key, value)) = rows.pop_first() {
                writes.push(Write { table, key, value });
            }
        }
        (writes, DraftBuffers { pending: self.pending, encoder: self.encoder })
    }

    /// Visits the rows whose key starts with `prefix`.
    pub(crate) fn scan_prefix(&self, table: Table, prefix: &[u8], visit: &mut Visit<'_>) -> Result<(), ReadError> {
        self.scan(table, prefix, &successor(prefix), visit)
    }

    /// Counts rows whose key starts with `prefix`, up to `enough`. Only `*` commands may: the count spans slots.
    pub(crate) fn count(&self, prefix: &[u8], enough: usize) -> Result<usize, ReadError> {
        let mut count = 0;
        self.scan_prefix(Table::Catalog, prefix, &mut |_, _| {
            count += 1;
            if count < enough { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(count)
    }

    /// Whether there is a row whose key starts with `prefix`.
    pub(crate) fn any(&self, table: Table, prefix: &[u8]) -> Result<bool, ReadError> {
        let mut found = false;
        self.scan_prefix(table, prefix, &mut |_, _| {
            found = true;
            ControlFlow::Break(())
        })?;
        Ok(found)
    }
}

impl StateRead for Draft<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        types::state::get_through(|table| self.pending[place(table)].get(key).cloned(), self.state, table, key)
    }

    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), ReadError> {
        if !end.is_empty() && start >= end {
            return Ok(());
        }
        let pending = &self.pending[place(table)];
        let inside = pending
            .range::<[u8], _>((core::ops::Bound::Included(start), core::ops::Bound::Unbounded))
            .take_while(|(key, _)| end.is_empty() || key.as_ref() < end);
        let mut changes = inside.peekable();
        let mut stopped = false;
        self.state.scan(table, start, end, &mut |key, value| {
            while let Some((changed, change)) = changes.next_if(|(changed, _)| changed.as_ref() < key) {
                if let Some(change) = change
                    && visit(changed, change).is_break()
                {
                    stopped = true;
                    return ControlFlow::Break(());
                }
            }
            let flow = match changes.next_if(|(changed, _)| changed.as_ref() == key) {
                Some((_, Some(change))) => visit(key, change),
                Some((_, None)) => ControlFlow::Continue(()),
                None => visit(key, value),
            };
            stopped = flow.is_break();
            flow
        })?;
        if !stopped {
            for (changed, change) in changes {
                if let Some(change) = change
                    && visit(changed, change).is_break()
                {
                    break;
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::testing::MemoryState;

    fn scanned(state: &dyn StateRead, start: &[u8], end: &[u8], limit: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut rows = Vec::new();
        state
            .scan(Table::Catalog, start, end, &mut |key, value| {
                rows.push((key.to_vec(), value.to_vec()));
                if rows.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })
            .unwrap();
        rows
    }

    proptest! {
        #[test]
        fn a_discard_returns_to_the_last_savepoint(
            steps in proptest::collection::vec(proptest::collection::vec((0_u8..4, any::<Option<u8>>()), 0..5), 1..4),
        ) {
            let state = MemoryState::default();
            let drafted = |steps: &[Vec<(u8, Option<u8>)>]| {
                let mut draft = Draft::new(&state);
                for step in steps {
                    draft.savepoint();
                    for (key, value) in step {
                        draft.change(Table::Catalog, &[*key], value.map(|value| vec![value].into()));
                    }
                }
                draft
            };
            let mut all = drafted(&steps);
            all.discard();
            prop_assert_eq!(all.finish().0, drafted(&steps[..steps.len() - 1]).finish().0);
        }

        /// A draft reads like a state to which its changes were applied.
        #[test]
        fn a_draft_reads_like_the_state_to_come(
            before in proptest::collection::btree_map(0_u8..12, any::<u8>(), 0..8),
            changes in proptest::collection::vec((0_u8..12, any::<Option<u8>>()), 0..8),
            start in 0_u8..12, end in 0_u8..13, limit in 1_usize..6,
        ) {
            let mut state = MemoryState::default();
            let rows: BTreeMap<Bytes, Bytes> = before.iter().map(|(k, v)| (vec![*k].into(), vec![*v].into())).collect();
            state.rows.insert(Table::Catalog, rows);
            let mut draft = Draft::new(&state);
            for (key, change) in &changes {
                match change {
                    Some(value) => draft.put(Table::Catalog, [*key], vec![*value].into()),
                    None => draft.delete(Table::Catalog, [*key]),
                }
            }
            let mut after = state.clone();
            let end: &[u8] = if end == 12 { &[] } else { &[end] };
            let drafted = scanned(&draft, &[start], end, limit);
            let gets: Vec<_> = (0..12).map(|key| draft.get(Table::Catalog, &[key]).unwrap()).collect();
            for write in draft.finish().0 {
                let rows = after.rows.get_mut(&Table::Catalog).unwrap();
                match write.value {
                    Some(value) => rows.insert(write.key, value),
                    None => rows.remove(&write.key),
                };
            }
            prop_assert_eq!(drafted, scanned(&after, &[start], end, limit));
            let expected: Vec<_> = (0..12).map(|key| after.get(Table::Catalog, &[key]).unwrap()).collect();
            prop_assert_eq!(gets, expected);
        }
    }
}
