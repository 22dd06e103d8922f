//! Assembles the best rows of a damaged tile from the local files, the archive, the other members and a backup.

use std::ops::Range;

use bytes::Bytes;
use ledger::Entry;
use ledger::tree::leaf_hash;
use store::log::LogRow;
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
pub(crate) fn mend(group: &Group, supplied: &Supplied, range: Range<u64>, lost: &mut Unmended) -> Vec<LogRow> {
    let (log, peers) = (&group.ledger.log, &group.state.spares);
    let archived =
        || log.archive().and_then(|archive| archive.tile(range.start / TILE_ENTRIES)).ok().map(|rows| rows.to_vec());
    let spares = peers.ledger_rows(range.clone()).next().or_else(archived).unwrap_or_default();
    let row = |index: u64| {
        // A member refuses a whole range if one of its rows is damaged there.
        let is_needed = spares.is_empty() && Files(log).rows(index..index + 1).is_err() && group.host.running().is_ok();
        let single = is_needed.then(|| peers.ledger_rows(index..index + 1).flatten().next()).flatten();
        let others = [spares.get((index - range.start) as usize), single.as_ref(), supplied.rows.get(&index)];
        let others = || others.iter().flatten();
        let own = log.stored_entries(index..index + 1).ok().and_then(|bytes| <[u8; Entry::LEN]>::try_from(bytes).ok());
        let leaf = log.hashes(0, index..index + 1).unwrap_or_default();
        let confirmed = own.filter(|entry| leaf_hash(entry)[..] == leaf[..]);
        let good = confirmed.or_else(|| others().next().map(|row| row.entry));
        let entry = good.or(own).unwrap_or([0; Entry::LEN]);
        let own_side = log.side(index).ok();
        let was_lost = own_side.as_ref().is_some_and(|side| side.is_empty());
        let mut sides = own_side.into_iter().chain(others().map(|row| row.side.clone())).chain([Bytes::new()]);
        let side = sides.find(|side| check_side(&entry, side).is_ok());
        lost.sides.extend((side.is_none() && !was_lost).then_some(index));
        lost.entries.extend(good.is_none().then_some(index));
        LogRow { entry, leaf: leaf_hash(&entry), side: side.unwrap_or_default() }
    };
    range.clone().map(row).collect()
}
