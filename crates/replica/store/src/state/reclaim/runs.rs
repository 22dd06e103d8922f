//! The table files of a keyspace at one instant, and lookups in them.

use lsm_tree::{AbstractTree as _, AnyTree, InternalValue, Table, TableId, UserKey};

/// A cursor steps over at most this many entries before it seeks instead.
const STEPS_MAX: usize = 64;

/// Sorted runs of table files, newest first. An entry hides those with its key in all later runs. Holding this keeps the
/// files on the disk.
pub(super) struct Runs(Vec<Vec<Table>>);

impl Runs {
    pub(super) fn of(tree: &AnyTree) -> Self {
        Self(tree.current_version().iter_levels().flat_map(|level| level.iter().map(|run| run.to_vec())).collect())
    }

    /// All tables, those of the oldest run first.
    pub(super) fn tables(&self) -> impl Iterator<Item = &Table> {
        self.0.iter().rev().flatten()
    }

    /// Cursors over the runs that are newer than that of a table, and over those that are older.
    pub(super) fn around(&self, id: TableId) -> (Vec<Cursor<'_>>, Vec<Cursor<'_>>) {
        let has_table = |run: &&Vec<Table>| run.iter().any(|table| table.id() == id);
        let newer = self.0.iter().take_while(|run| !has_table(run));
        let older = self.0.iter().skip_while(|run| !has_table(run)).skip(1);
        (newer.map(|run| Cursor::new(run)).collect(), older.map(|run| Cursor::new(run)).collect())
    }
}

type Entries<'a> = Box<dyn Iterator<Item = lsm_tree::Result<InternalValue>> + 'a>;

/// Looks up rising keys in one run. Dense keys cost one pass over it, and sparse keys one block each.
pub(super) struct Cursor<'a> {
    /// The tables that do not end before the last key.
    tables: &'a [Table],
    /// An entry of the first of them, and the entries after it.
    position: Option<(InternalValue, Entries<'a>)>,
}

impl<'a> Cursor<'a> {
    fn new(tables: &'a [Table]) -> Self {
        Self { tables, position: None }
    }

    /// The newest entry with this key, and its table.
    pub(super) fn find(&mut self, key: &UserKey) -> lsm_tree::Result<Option<(TableId, &InternalValue)>> {
        if self.tables.first().is_some_and(|table| table.metadata.key_range.max() < key) {
            self.tables = &self.tables[self.tables.partition_point(|table| table.metadata.key_range.max() < key)..];
            self.position = None;
        }
        let Some(table) = self.tables.first().filter(|table| table.metadata.key_range.min() <= key) else {
            return Ok(None);
        };
        if !self.step_to(key)? {
            let mut entries: Entries<'a> = Box::new(table.range(key.clone()..));
            self.position = entries.next().transpose()?.map(|entry| (entry, entries));
        }
        let entry = self.position.as_ref().map(|(entry, _)| entry);
        Ok(entry.filter(|entry| entry.key.user_key == *key).map(|entry| (table.id(), entry)))
    }

    /// Whether a few steps reach the first entry that is not before `key`.
    fn step_to(&mut self, key: &UserKey) -> lsm_tree::Result<bool> {
        let Some((entry, entries)) = &mut self.position else { return Ok(false) };
        for _ in 0..STEPS_MAX {
            if entry.key.user_key >= *key {
                return Ok(true);
            }
            let Some(next) = entries.next() else { break };
            *entry = next?;
        }
        Ok(false)
    }
}
