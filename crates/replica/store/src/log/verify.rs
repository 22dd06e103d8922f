//! Verification of the files against each other, for `ledger verify` and the scrub.

use ledger::tree::{Frontier, Hash};

use super::{ENTRY_LEN, HASH_LEN, LogError, LogFiles, TILE, root_of};

/// What files that verify hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VerifiedLog {
    /// Entries.
    pub len: u64,
    /// The RFC 6962 root over all of them, computed from the entries themselves.
    pub root: Hash,
}

/// What [`LogFiles::verify`] calls for each entry: its index, its bytes and its side record.
pub type VisitRow<'a, E> = dyn FnMut(u64, &[u8; ENTRY_LEN], &[u8]) -> Result<(), E> + 'a;

impl LogFiles {
    /// [`LogFiles::verify_range`] from the floor to the end.
    pub fn verify<E: From<LogError>>(&self, visit: &mut VisitRow<'_, E>) -> Result<VerifiedLog, E> {
        self.verify_range(self.floor()..self.len(), visit)
    }

    /// Recomputes every hash of a range, which begins with a tile, and compares it with what is stored, and checks that
    /// every side record lies where its entry says. `visit` is given each entry and its side record, in order; what it
    /// returns as an error stops the walk. The root relies on the stored roots of the tiles before the range.
    pub fn verify_range<E: From<LogError>>(
        &self,
        range: core::ops::Range<u64>,
        visit: &mut VisitRow<'_, E>,
    ) -> Result<VerifiedLog, E> {
        let mut frontier = self.frontier_at(range.start)?;
        while frontier.size() < range.end {
            let first = frontier.size();
            for (index, row) in (first..).zip(self.rows(first..range.end.min(first + TILE))?) {
                frontier.append(row.leaf);
                visit(index, &row.entry, &row.side)?;
            }
        }
        self.verify_levels(range.start / TILE, range.end)?;
        Ok(VerifiedLog { len: range.end, root: frontier.root() })
    }

    /// The edge of the tree over the full tiles below `len`, from their stored roots.
    pub fn frontier_at(&self, len: u64) -> Result<Frontier, LogError> {
        let (mut frontier, tiles) = (Frontier::new(), len / TILE);
        for first in (0..tiles).step_by(TILE as usize) {
            let roots = self.hashes(1, first..tiles.min(first + TILE))?;
            roots.as_chunks::<HASH_LEN>().0.iter().for_each(|root| frontier.append_tile(*root));
        }
        Ok(frontier)
    }

    /// Each level from the one below; level 1 from the hash `first` on.
    fn verify_levels(&self, mut first: u64, len: u64) -> Result<(), LogError> {
        let (mut level, mut count) = (1u8, len / TILE);
        while count > 0 {
            for index in first..count {
                let root = root_of(&self.hashes(level - 1, index * TILE..(index + 1) * TILE)?);
                if self.hashes(level, index..index + 1)? != root {
                    return Err(self.level(usize::from(level))?.damaged(&format!("hash {index} does not match")));
                }
            }
            (level, first, count) = (level + 1, 0, count / TILE);
        }
        Ok(())
    }
}
