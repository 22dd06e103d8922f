//! Finds out which table files hold deleted rows. Each file with tombstones is read once, and each tombstone is looked up in
//! the older runs, so the work follows the deletions.

use std::collections::{HashMap, HashSet};
use std::ops::AddAssign;

use lsm_tree::{InternalValue, Table, TableId};

use super::runs::Runs;
use super::values::Pointer;

/// Entries that a rewrite would drop.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Dead {
    pub(super) rows: u64,
    /// Their bytes before compression, with separated values.
    pub(super) len: u64,
}

impl Dead {
    fn of(entry: &InternalValue) -> lsm_tree::Result<Self> {
        let separated_len = Pointer::of(entry)?.map_or(0, |pointer| pointer.disk_len);
        Ok(Self { rows: 1, len: (entry.key.user_key.len() + entry.value.len()) as u64 + separated_len })
    }
}

impl AddAssign for Dead {
    fn add_assign(&mut self, other: Self) {
        *self = Self { rows: self.rows + other.rows, len: self.len + other.len };
    }
}

/// What the tombstones of one table hide.
#[derive(Default)]
struct Tombstones {
    /// Its tombstones that hide nothing in other tables, and the entries that they hide in its own.
    own: Dead,
    by_table: HashMap<TableId, Hidden>,
}

#[derive(Default)]
struct Hidden {
    entries: Dead,
    /// The tombstones that hide nothing older than those entries.
    tombstones: Dead,
}

/// The findings for each table with tombstones. They only guide the choice of tables: a rewrite checks every entry again.
#[derive(Default)]
pub(super) struct Survey(HashMap<TableId, Tombstones>);

impl Survey {
    /// Reads the tables that are new, or whose hidden rows a compaction has moved. Returns the dead entries of each table,
    /// or `None` if `goes_on` has ended the work.
    pub(super) fn update(
        &mut self,
        runs: &Runs,
        goes_on: &dyn Fn() -> bool,
    ) -> lsm_tree::Result<Option<HashMap<TableId, Dead>>> {
        let ids: HashSet<TableId> = runs.tables().map(Table::id).collect();
        self.0.retain(|id, found| ids.contains(id) && found.by_table.keys().all(|id| ids.contains(id)));
        let mut dead: HashMap<TableId, Dead> = HashMap::new();
        for table in runs.tables().filter(|table| table.tombstone_count() > 0) {
            let found = match self.0.remove(&table.id()) {
                Some(found) => found,
                None if goes_on() => read(runs, table)?,
                None => return Ok(None),
            };
            *dead.entry(table.id()).or_default() += found.own;
            found.by_table.iter().for_each(|(id, hidden)| *dead.entry(*id).or_default() += hidden.entries);
            self.0.insert(table.id(), found);
        }
        Ok(Some(dead))
    }

    /// Records that a table was replaced by its live entries.
    pub(super) fn rewritten(&mut self, id: TableId) {
        for found in self.0.values_mut() {
            found.own += found.by_table.remove(&id).unwrap_or_default().tombstones;
        }
    }
}

fn read(runs: &Runs, table: &Table) -> lsm_tree::Result<Tombstones> {
    let (mut found, (_, mut older), mut last_key) = (Tombstones::default(), runs.around(table.id()), None);
    for entry in table.scan()? {
        let entry = entry?;
        let key = &entry.key.user_key;
        if last_key.replace(key.clone()).as_ref() == Some(key) {
            found.own += Dead::of(&entry)?;
        } else if entry.is_tombstone() {
            let mut oldest = None;
            for cursor in &mut older {
                if let Some((id, hidden)) = cursor.find(key)? {
                    found.by_table.entry(id).or_default().entries += Dead::of(hidden)?;
                    oldest = Some(id);
                }
            }
            *oldest.map_or(&mut found.own, |id| &mut found.by_table.entry(id).or_default().tombstones) +=
                Dead::of(&entry)?;
        }
    }
    Ok(found)
}
