//! Fills the ledger's files from the rows that a state has when sealing resumes, and removes those rows later.
//!
//! The snapshot of a new member has a row for every entry that is not archived, so neither step may hold all rows in memory.

use core::ops::ControlFlow;

use catalog::query;
use ledger::tree::root_at;
use store::log::LogRow;
use store::state::{State, StateBatch};
use types::state::{Table, Write};

use super::{SealError, Sealer};
use crate::archive::tile_roots;
use crate::log::Files;
use crate::rows;

/// Rows that one batch removes.
const REMOVED_ROWS_MAX: usize = 4096;
/// Entries that are appended to the files together, plus the rest of the last row.
const APPENDED_ENTRIES: usize = 256;

impl<S: State + ?Sized> Sealer<S> {
    /// Brings the log's files to the size of the tree, and notes the rows that the next checkpoint makes stale.
    pub(super) fn refill(&mut self) -> Result<(), SealError> {
        let size = self.frontier.size();
        let mut files = self.log.len();
        if files > size {
            self.log.truncate(size)?;
            files = size;
        }
        if files < self.rows_from {
            // The state was lost and fetched from another member: what the files had before is still in them.
            files = self.log.recall(self.rows_from)?;
        }
        if files < self.rows_from && self.rows_from <= self.skippable(files)? {
            let view = self.state.snapshot();
            self.log.skip_to(self.rows_from, &mut |tile| tile_roots(view.as_ref(), tile))?;
            files = self.rows_from;
        }
        if files < self.rows_from {
            return Err(SealError::Missing { files, rows_from: self.rows_from });
        }
        let (mut pending, mut appended, mut keys) = (Vec::<LogRow>::new(), Ok(()), Vec::new());
        let (start, end) = (rows::lowest_key(self.rows_from), rows::lowest_key(size));
        self.state.scan(Table::Ledger, &start, &end, &mut |key, value| {
            if keys.len() <= REMOVED_ROWS_MAX {
                keys.extend(rows::Key::from_bytes(key));
            } else if files == size {
                return ControlFlow::Break(());
            }
            let Some((first, items)) = rows::decode(key, value) else { return ControlFlow::Continue(()) };
            // The files may end inside a row.
            for (index, item) in (first..size).zip(items) {
                if index == files {
                    pending.push(item);
                    files += 1;
                }
            }
            if pending.len() >= APPENDED_ENTRIES {
                appended = self.log.append(files - pending.len() as u64, &pending);
                pending.clear();
            }
            if appended.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        appended?;
        if !pending.is_empty() {
            self.log.append(files - pending.len() as u64, &pending)?;
        }
        if files < size {
            return Err(SealError::Missing { files, rows_from: size });
        }
        let root = root_at(&Files(&self.log), size).map_err(|_| SealError::Root { size })?;
        if size > 0 && root != self.frontier.root() {
            return Err(SealError::Root { size });
        }
        if keys.len() > REMOVED_ROWS_MAX {
            self.old_rows = self.rows_from..size;
        } else {
            self.rows = keys;
        }
        Ok(())
    }

    /// Up to where a snapshot may lack entries: a new member fetches no archived ones, and no member fetches across a gap.
    fn skippable(&self, files: u64) -> Result<u64, SealError> {
        if files == 0 { Ok(query::archive(&*self.state.snapshot())?.end) } else { self.gaps_end() }
    }

    /// The index after the last gap; 0 without gaps.
    pub(super) fn gaps_end(&self) -> Result<u64, SealError> {
        Ok(query::archive(&*self.state.snapshot())?.loss.map_or(0, |loss| loss.end))
    }

    /// Whether there are old rows whose entries a checkpoint has made durable in the files.
    pub fn has_old_rows(&self) -> bool {
        !self.old_rows.is_empty() && self.old_rows.end <= self.rows_from
    }

    /// Removes the next of those rows in a batch of their own.
    pub fn remove_old_rows(&mut self) -> Result<(), SealError> {
        if !self.has_old_rows() {
            return Ok(());
        }
        let (mut keys, mut next) = (Vec::new(), self.old_rows.end);
        let (start, end) = (rows::lowest_key(self.old_rows.start), rows::lowest_key(self.old_rows.end));
        self.state.scan(Table::Ledger, &start, &end, &mut |key, _| {
            let Some(key) = rows::Key::from_bytes(key) else { return ControlFlow::Continue(()) };
            if keys.len() == REMOVED_ROWS_MAX {
                next = key.first;
                return ControlFlow::Break(());
            }
            keys.push(key);
            ControlFlow::Continue(())
        })?;
        self.old_rows.start = next;
        // The marker of the last batch passes the stale rows too, and a start would not find them again.
        let mut writes: Vec<Write> = self.stale_rows.drain(..).map(rows::Key::removal).collect();
        // A copy of the state has no old rows. Noting their removal would keep it from ever catching up.
        self.note_changes(&writes);
        writes.extend(keys.into_iter().map(rows::Key::removal));
        self.state.apply(StateBatch { writes, applied: self.marker().to_bytes() })?;
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::sync::Arc;

    use store::disk::MemDisk;
    use store::log::LogFiles;
    use types::state::StateRead as _;

    use super::*;
    use crate::seal::fixture::Node;

    /// More than one batch removes. The commands and the entry of their block have a row each.
    const ENTRIES: usize = REMOVED_ROWS_MAX + 10;

    /// A node with empty files, whose state has a row for every entry, as after a snapshot transfer.
    fn new_member() -> Node {
        let mut source = Node::new();
        let executed: Vec<_> = (1..ENTRIES as u64).map(|at| source.execute(at, 7)).collect();
        let head = source.seal(&executed);
        let node = Node::resume(source.state.clone(), Arc::new(LogFiles::open(Arc::new(MemDisk::new())).unwrap()));
        assert_eq!((node.sealer.head(), node.sealer.log.len()), (head, ENTRIES as u64));
        node
    }

    /// Seals a block of two entries.
    fn seal_one(node: &mut Node, at: u64) {
        let executed = node.execute(at, 7);
        node.seal(&[executed]);
    }

    fn row_count(node: &Node) -> usize {
        let mut count = 0;
        let mut note = |_: &[u8], _: &[u8]| {
            count += 1;
            ControlFlow::Continue(())
        };
        node.state.scan(Table::Ledger, b"", b"", &mut note).unwrap();
        count
    }

    #[test]
    fn the_rows_of_a_snapshot_are_removed_in_bounded_batches_once_the_files_are_durable() {
        let mut node = new_member();
        assert!(node.sealer.rows.is_empty());
        seal_one(&mut node, 10_000);
        node.sealer.remove_old_rows().unwrap();
        assert_eq!(row_count(&node), ENTRIES + 2);

        node.sealer.checkpoint().unwrap();
        assert_eq!(node.sealer.look_to_copy(0).marker.rows_from, ENTRIES as u64 + 2, "an erasure copies no row");
        for left in [10, 0] {
            assert!(node.sealer.has_old_rows());
            node.sealer.remove_old_rows().unwrap();
            assert_eq!(row_count(&node), left);
        }
        assert!(!node.sealer.has_old_rows());
    }

    #[test]
    fn a_restart_resumes_the_removal() {
        let mut node = new_member();
        node.sealer.checkpoint().unwrap();
        // The first restart comes before any removal, and the second after one batch.
        for (at, left) in [(10_000, ENTRIES + 2), (10_001, 10 + 4)] {
            seal_one(&mut node, at);
            assert_eq!(row_count(&node), left);
            node = Node::resume(node.state.clone(), node.sealer.log.clone());
            node.sealer.checkpoint().unwrap();
            node.sealer.remove_old_rows().unwrap();
        }
        seal_one(&mut node, 10_002);
        assert_eq!(row_count(&node), 2);
    }
}
