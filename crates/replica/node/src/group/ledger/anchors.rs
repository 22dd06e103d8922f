//! Keeps the leaf hashes of the tile in which each witness's last checkpoint ends (`docs/internals/formats/log.md`).
//!
//! The witness's next consistency proof begins with those hashes. Without them, the loss of that tile would end the
//! witness's service for good.

use std::collections::BTreeMap;
use std::path::PathBuf;

use ledger::tree::{Hash, HashReadError, HashReader, root_of_hashes};
use parking_lot::Mutex;
use store::log::LogFiles;
use types::archive::TILE_ENTRIES;

use crate::config::NodeConfig;
use crate::host::folder::write_durably;

const VERSION: u8 = 1;

/// One file for each witness.
pub(crate) struct Anchors {
    paths: Vec<PathBuf>,
    writing: Mutex<()>,
}

/// The hashes of a log, with those of the anchors in place of archived or lost ones.
pub(super) struct Anchored<'a> {
    log: &'a LogFiles,
    tiles: BTreeMap<u64, Vec<Hash>>,
}

impl Anchors {
    pub(super) fn new(config: &NodeConfig) -> Self {
        let names =
            config.cosigning.witnesses.iter().map(|witness| blake3::hash(witness.key.name().as_bytes()).to_hex());
        let paths = names.map(|name| config.data.join(format!("ledger/witness-{}", &name[..16]))).collect();
        Self { paths, writing: Mutex::default() }
    }

    /// Notes that a witness has cosigned `size` entries.
    pub(super) fn advance(&self, witness: usize, size: u64, log: &LogFiles) {
        let (_writing, tile) = (self.writing.lock(), size / TILE_ENTRIES);
        if self.read(witness).is_none_or(|(known, _)| known != tile) {
            self.write(witness, tile, log);
        }
    }

    /// Adds the hashes of the tiles that the log's files are about to drop. A tile is rarely full when a witness cosigns it.
    pub(crate) fn keep_below(&self, floor: u64, log: &LogFiles) {
        let _writing = self.writing.lock();
        for witness in 0..self.paths.len() {
            if let Some((tile, leaves)) = self.read(witness)
                && tile < floor / TILE_ENTRIES
                && !are_leaves_of(tile, &leaves, log)
            {
                self.write(witness, tile, log);
            }
        }
    }

    pub(super) fn over<'a>(&self, log: &'a LogFiles) -> Anchored<'a> {
        let tiles = (0..self.paths.len()).filter_map(|witness| self.read(witness));
        Anchored { log, tiles: tiles.filter(|(tile, leaves)| are_leaves_of(*tile, leaves, log)).collect() }
    }

    fn read(&self, witness: usize) -> Option<(u64, Vec<Hash>)> {
        let bytes = std::fs::read(self.paths.get(witness)?).ok()?;
        let (tile, leaves) = bytes.strip_prefix(&[VERSION])?.split_first_chunk()?;
        Some((u64::from_be_bytes(*tile), leaves.as_chunks().0.to_vec()))
    }

    /// A failure stops neither the witness nor the archive, which has the same hashes.
    fn write(&self, witness: usize, tile: u64, log: &LogFiles) {
        let Some(path) = self.paths.get(witness) else { return };
        let leaves = log.hashes(0, tile * TILE_ENTRIES..(tile + 1) * TILE_ENTRIES).unwrap_or_default();
        if let Err(error) = write_durably(path, &[&[VERSION][..], &tile.to_be_bytes(), &leaves].concat()) {
            tracing::warn!(%error, path = %path.display(), "the position of a witness was not saved");
        }
    }
}

fn are_leaves_of(tile: u64, leaves: &[Hash], log: &LogFiles) -> bool {
    leaves.len() as u64 == TILE_ENTRIES
        && log.hashes(1, tile..tile.saturating_add(1)).is_ok_and(|root| root == root_of_hashes(leaves.iter().copied()))
}

impl HashReader for Anchored<'_> {
    fn read_hashes(&self, level: u8, first: u64, out: &mut [Hash]) -> Result<(), HashReadError> {
        let (start, leaves) = ((first % TILE_ENTRIES) as usize, self.tiles.get(&(first / TILE_ENTRIES)));
        match leaves.filter(|_| level == 0).and_then(|leaves| leaves.get(start..start + out.len())) {
            Some(leaves) => out.copy_from_slice(leaves),
            None => self.log.read_hashes(level, first, out)?,
        }
        Ok(())
    }
}
