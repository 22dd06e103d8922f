//! Compares a member's ledger with the cluster's.

use std::collections::HashMap;

use ledger::Entry;
use ledger::tile::{TileKind, TilePath, unbundle};
use store::log::LogFiles;
use types::fact::FactOutcome;

use super::{ClusterLedger, Operation, SalvageError, WRITES_MAX, damaged};

/// Entries or hashes in a full tile.
const TILE_WIDTH: u64 = 256;
const HASH_LEN: usize = 32;

/// The object writes that took effect in `own` and not in the cluster, with their indexes, oldest first.
pub(super) fn missing_writes(own: &LogFiles, cluster: &ClusterLedger<'_>) -> Result<Vec<(u64, Entry)>, SalvageError> {
    let common = common_size(own, cluster)?;
    if common == 0 {
        return Err(SalvageError::OtherCluster);
    }
    // The cluster may have ordered a write elsewhere. Its name commitment is salted by the command, so it identifies the
    // write at any position.
    let mut missing = HashMap::new();
    for index in common..own.len() {
        let bytes = own.entries(index..index + 1).map_err(damaged)?;
        let entry = Entry::from_bytes(bytes.as_slice().try_into().map_err(damaged)?).map_err(damaged)?;
        if is_object_write(&entry) {
            missing.insert(entry.name, (index, entry));
        }
        if missing.len() > WRITES_MAX {
            return Err(SalvageError::TooMany);
        }
    }
    for path in TilePath::all_of(TileKind::Entries, cluster.size).filter(|path| path.range().end > common) {
        if missing.is_empty() {
            break;
        }
        let tile = (cluster.tile)(&path).map_err(SalvageError::Fetch)?;
        for bytes in unbundle(&tile).map_err(|_| SalvageError::Tile(path))? {
            let entry = bytes.try_into().ok().and_then(|bytes| Entry::from_bytes(bytes).ok());
            let entry = entry.ok_or(SalvageError::Tile(path))?;
            if is_object_write(&entry) {
                missing.remove(&entry.name);
            }
        }
    }
    let mut missing: Vec<_> = missing.into_values().collect();
    missing.sort_by_key(|(index, _)| *index);
    Ok(missing)
}

fn is_object_write(entry: &Entry) -> bool {
    entry.outcome == FactOutcome::Applied && Operation::of(entry.kind).is_some()
}

/// How many entries the two ledgers share at their start. Descends the Merkle tree, with one hash tile per level.
fn common_size(own: &LogFiles, cluster: &ClusterLedger<'_>) -> Result<u64, SalvageError> {
    let mut common = 0;
    for level in (0..8_u8).rev() {
        let span = TILE_WIDTH.pow(level.into());
        let first = common / span;
        let width = |size: u64| (size / span).saturating_sub(first).min(TILE_WIDTH);
        let compared = width(own.len()).min(width(cluster.size));
        if compared == 0 {
            continue;
        }
        let tile_width = u16::try_from(width(cluster.size)).expect("at most TILE_WIDTH");
        let path = TilePath::new(TileKind::Hashes(level), first / TILE_WIDTH, tile_width).map_err(damaged)?;
        let theirs = (cluster.tile)(&path).map_err(SalvageError::Fetch)?;
        if theirs.len() != usize::from(tile_width) * HASH_LEN {
            return Err(SalvageError::Tile(path));
        }
        let ours = own.hashes(level, first..first + compared).map_err(damaged)?;
        let equal = ours.chunks(HASH_LEN).zip(theirs.chunks(HASH_LEN)).take_while(|(ours, theirs)| ours == theirs);
        common += equal.count() as u64 * span;
    }
    Ok(common)
}
