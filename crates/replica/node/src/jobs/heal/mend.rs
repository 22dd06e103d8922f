//! Assembles the best rows of a damaged tile from the local files, the archive, the other members and a backup.

use std::ops::Range;

use bytes::Bytes;
use ledger::Entry;
use ledger::tree::leaf_hash;
use store::log::{LogError, LogRow};
use types::archive::TILE_ENTRIES;

use crate::blobs::metadata::Supplied;
use crate::group::handle::Group;
use crate::replica::log::{Files, check_side};

/// The rows for which no good copy was found.
#[derive(Default)]
pub(crate) struct Unmended {
    /// Entries whose side record is lost.
    pub(crate) sides: Vec<u64>,
    /// Entries that differ from their leaf hash. Only the root tells which of the two is damaged.
    pub(crate) entries: Vec<u64>,
}

/// `range` lies in one tile. A side record without a good copy is empty. The caller must compare the entries with a root.
/// Fails if a row that could not be read has no other good copy.
pub(crate) fn mend(
    group: &Group,
    supplied: &Supplied,
    range: Range<u64>,
    lost: &mut Unmended,
) -> Result<Vec<LogRow>, LogError> {
    let (log, peers) = (&group.ledger.log, &group.state.spares);
    let archived =
        || log.archive().and_then(|archive| archive.tile(range.start / TILE_ENTRIES)).ok().map(|rows| rows.to_vec());
    let spares = peers.ledger_rows(range.clone()).next().or_else(archived).unwrap_or_default();
    let row = |index: u64| {
        // A member refuses a whole range if one of its rows is damaged there.
        let is_needed = spares.is_empty() && Files(log).rows(index..index + 1).is_err() && group.host.running().is_ok();
        let single = is_needed.then(|| peers.ledger_rows(index..index + 1).flatten().next()).flatten();
        let others = [spares.get((index - range.start) as usize), single.as_ref(), supplied.rows.get(&index)];
        let stored = Stored {
            entry: log.stored_entries(index..index + 1),
            leaf: log.hashes(0, index..index + 1).unwrap_or_default(),
            side: log.side(index),
        };
        stored.mend(index, &Vec::from_iter(others.into_iter().flatten()), lost)
    };
    range.clone().map(row).collect()
}

/// `None` for damaged bytes. Bytes that the operating system refuses to read may be intact, so that stays an error.
pub(super) fn unless_damaged<T>(read: Result<T, LogError>) -> Result<Option<T>, LogError> {
    match read {
        Err(error @ LogError::Io { .. }) => Err(error),
        read => Ok(read.ok()),
    }
}

/// What this member's files return for one row.
struct Stored {
    entry: Result<Vec<u8>, LogError>,
    /// Empty if it cannot be read. The root then confirms the entry.
    leaf: Vec<u8>,
    side: Result<Bytes, LogError>,
}

impl Stored {
    fn mend(self, index: u64, others: &[&LogRow], lost: &mut Unmended) -> Result<LogRow, LogError> {
        let own = self.entry.as_ref().ok().and_then(|bytes| <[u8; Entry::LEN]>::try_from(&bytes[..]).ok());
        let confirmed = own.filter(|entry| leaf_hash(entry)[..] == self.leaf[..]);
        let good = confirmed.or_else(|| others.first().map(|row| row.entry));
        if good.is_none() {
            unless_damaged(self.entry)?;
            lost.entries.push(index);
        }
        let entry = good.or(own).unwrap_or([0; Entry::LEN]);
        let own_side = self.side.as_ref().ok().cloned();
        let mut sides = own_side.into_iter().chain(others.iter().map(|row| row.side.clone())).chain([Bytes::new()]);
        let side = sides.find(|side| check_side(&entry, side).is_ok());
        // An empty record says that its loss was accepted before.
        if side.is_none() && unless_damaged(self.side)?.is_none_or(|side| !side.is_empty()) {
            lost.sides.push(index);
        }
        Ok(LogRow { entry, leaf: leaf_hash(&entry), side: side.unwrap_or_default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_that_cannot_be_read_is_not_lost() {
        let entry = [0xff; Entry::LEN];
        let refused = || LogError::Io { file: String::new(), source: std::io::Error::from_raw_os_error(5) };
        let damaged = || LogError::Damaged { file: String::new(), reason: String::new() };
        let losses = |read, side, others: &[&LogRow]| {
            let (stored, mut lost) =
                (Stored { entry: read, leaf: leaf_hash(&entry).to_vec(), side }, Unmended::default());
            stored.mend(7, others, &mut lost).ok().map(|_| (lost.entries, lost.sides))
        };
        assert_eq!(losses(Ok(entry.to_vec()), Err(refused()), &[]), None);
        assert_eq!(losses(Err(refused()), Err(damaged()), &[]), None);
        assert_eq!(losses(Err(damaged()), Err(damaged()), &[]), Some((vec![7], vec![7])));
        let spare = LogRow { entry, leaf: leaf_hash(&entry), side: Bytes::new() };
        assert_eq!(losses(Err(refused()), Ok(Bytes::new()), &[&spare]), Some((vec![], vec![])));
    }
}
