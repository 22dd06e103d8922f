//! A map by command id that finds recent commands without a search.
//!
//! Votes on tens of thousands of commands are kept, and the few hundred that are under way are looked up some thirty times each.

use std::collections::BTreeMap;
use std::ops::RangeBounds;

use types::CommandId;

/// Ids whose cells are remembered, if they spread evenly.
const HINTS: usize = 4096;

/// See the file's documentation.
#[derive(Clone)]
pub(crate) struct IdMap<T> {
    /// The cell of each id.
    index: BTreeMap<CommandId, usize>,
    cells: Vec<Option<(CommandId, T)>>,
    /// The cells that are empty.
    free: Vec<usize>,
    /// By [`hint`], the cell of the id that was entered last. It may be empty by now, or another's.
    hints: Vec<usize>,
}

impl<T> IdMap<T> {
    pub(crate) fn new() -> Self {
        Self { index: BTreeMap::new(), cells: Vec::new(), free: Vec::new(), hints: vec![0; HINTS] }
    }

    pub(crate) fn get(&self, id: CommandId) -> Option<&T> {
        self.cells[self.cell(id)?].as_ref().map(|(_, value)| value)
    }

    pub(crate) fn get_mut(&mut self, id: CommandId) -> Option<&mut T> {
        let cell = self.cell(id)?;
        self.cells[cell].as_mut().map(|(_, value)| value)
    }

    pub(crate) fn get_or_insert_with(&mut self, id: CommandId, make: impl FnOnce() -> T) -> &mut T {
        let cell = self.cell(id).unwrap_or_else(|| {
            let cell = self.free.pop().unwrap_or_else(|| {
                self.cells.push(None);
                self.cells.len() - 1
            });
            self.index.insert(id, cell);
            cell
        });
        self.hints[hint(id)] = cell;
        &mut self.cells[cell].get_or_insert_with(|| (id, make())).1
    }

    pub(crate) fn remove(&mut self, id: CommandId) -> Option<T> {
        let cell = self.index.remove(&id)?;
        self.free.push(cell);
        self.cells[cell].take().map(|(_, value)| value)
    }

    /// Rising by id.
    pub(crate) fn range(&self, ids: impl RangeBounds<CommandId>) -> impl DoubleEndedIterator<Item = (CommandId, &T)> {
        self.index.range(ids).filter_map(|(_, cell)| self.cells[*cell].as_ref()).map(|(id, value)| (*id, value))
    }

    pub(crate) fn len(&self) -> usize {
        self.index.len()
    }

    fn cell(&self, id: CommandId) -> Option<usize> {
        let hinted = self.hints[hint(id)];
        match self.cells.get(hinted) {
            Some(Some((there, _))) if *there == id => Some(hinted),
            _ => self.index.get(&id).copied(),
        }
    }
}

/// The commands of a coordinator take one hint after the other; coordinators that count alike are far apart.
fn hint(id: CommandId) -> usize {
    const APART: u64 = HINTS as u64 * 618 / 1000;
    (id.counter.wrapping_add(u64::from(id.replica.0) * APART) % HINTS as u64) as usize
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use types::{Incarnation, ReplicaId};

    use super::*;

    proptest! {
        #[test]
        fn it_is_a_map_also_where_ids_share_a_hint(steps in prop::collection::vec((0_u32..3, 0_u64..4, any::<Option<u8>>()), 0..80)) {
            let (mut map, mut plain) = (IdMap::new(), BTreeMap::new());
            for (life, count, value) in steps {
                let id = CommandId { replica: ReplicaId(1), incarnation: Incarnation(life), counter: count * HINTS as u64 / 2 };
                prop_assert_eq!(map.get(id), plain.get(&id));
                match value {
                    Some(value) => prop_assert_eq!(map.get_or_insert_with(id, || value), plain.entry(id).or_insert(value)),
                    None => prop_assert_eq!(map.remove(id), plain.remove(&id)),
                }
                prop_assert_eq!(map.get_mut(id), plain.get_mut(&id));
                prop_assert!(map.range(..).eq(plain.iter().map(|(id, value)| (*id, value))));
                prop_assert!(map.cells.len() <= 12, "cells are used again");
            }
        }
    }
}
