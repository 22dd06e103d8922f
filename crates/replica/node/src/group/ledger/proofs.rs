//! Inclusion proofs, proofs of absence and tiles, read from the log's files.

use bytes::Bytes;
use ledger::PlaceFile;
use ledger::entry::Entry;
use ledger::proof::TlogProof;
use ledger::tile::{TileKind, TilePath, bundle};
use ledger::tree::{TILE_WIDTH, inclusion_proof, leaf_hash, root_from_inclusion};
use types::{Epoch, OrderKey};

use super::Ledger;
use super::certified::Certified;
use crate::error::ProofError;
use crate::replica::log::{Files, check_side};

/// An entry of the log with the proof that it is there, and its side record.
#[derive(Clone, Debug)]
pub struct Inclusion {
    /// The proof, in the form of C2SP `tlog-proof`.
    pub proof: TlogProof,
    /// The entry.
    pub entry: [u8; Entry::LEN],
    /// The encoded side record.
    pub side: Bytes,
}

impl Ledger {
    pub(crate) fn inclusion(&self, order: OrderKey) -> Result<Inclusion, ProofError> {
        let certified = self.certified.borrow().clone();
        let (index, found) = Files(&self.log).seek(order, certified.head.size)?;
        let entry = found.ok_or(ProofError::NotFound)?;
        let proof = self.prove(index, &entry, &self.better(certified, index))?;
        let side = self.log.side(index).map_err(|error| ProofError::Read(error.to_string()))?;
        if side.is_empty() && check_side(&entry, &side).is_err() {
            return Err(ProofError::Lost);
        }
        check_side(&entry, &side).map_err(|error| Files(&self.log).damaged(&format!("entry {index}: {error}")))?;
        Ok(Inclusion { proof, entry, side })
    }

    /// Waits until everything up to `order` is under a head that a quorum has signed.
    pub(crate) async fn wait_included(&self, order: OrderKey) {
        let mut certified = self.certified.subscribe();
        if certified.borrow().head.cut >= order.timestamp {
            return;
        }
        let _hurry = self.demand.hurry();
        // The wait fails only when the sender is dropped, and `self` owns the sender.
        let _ = certified.wait_for(|certified| certified.head.cut >= order.timestamp).await;
    }

    /// Waits until another epoch than `known` has signed the newest certified head, and returns that epoch.
    pub(crate) async fn wait_certifying_epoch(&self, known: Option<Epoch>) -> Option<Epoch> {
        let epoch = |certified: &Certified| certified.membership.as_ref().map(|membership| membership.epoch);
        let mut certified = self.certified.subscribe();
        let changed = certified.wait_for(|certified| epoch(certified) != known).await;
        changed.map_or(known, |certified| epoch(&certified))
    }

    /// Proves the entry at an order key, or its neighbours if there is none.
    pub(crate) fn log_place(&self, order: OrderKey) -> Result<PlaceFile, ProofError> {
        let certified = self.certified.borrow().clone();
        let (log, size) = (Files(&self.log), certified.head.size);
        let (index, found) = log.seek(order, size)?;
        if index == size {
            return Err(ProofError::NotFound);
        }
        // Where nothing stands, its neighbours show that.
        let first = if found.is_some() { index } else { index.saturating_sub(1) };
        let under = self.better(certified, index);
        let proofs = (first..=index).map(|index| self.prove(index, &log.entry_at(index)?, &under));
        Ok(PlaceFile { order, proofs: proofs.collect::<Result<_, _>>()? })
    }

    /// A tile or entry bundle of the newest signed head, by its `tlog-tiles` path.
    pub(crate) fn tile(&self, path: &str) -> Result<Bytes, ProofError> {
        let tile = TilePath::from_text(path).map_err(|error| ProofError::Path(error.to_string()))?;
        if !tile.exists_at(self.head().size) {
            return Err(ProofError::NotFound);
        }
        match tile.kind() {
            TileKind::Entries => {
                // `ledger verify` must not pass on cached entries whose stored copies are gone.
                if tile.range().start < self.log.floor() {
                    self.log.archive()?.reload(tile.range().start / TILE_WIDTH as u64)?;
                }
                let entries = self.log.entries(tile.range())?;
                let bundled = bundle(entries.as_chunks::<{ Entry::LEN }>().0.iter().map(|entry| entry.as_slice()))
                    .map_err(|error| ProofError::Read(error.to_string()))?;
                Ok(bundled.into())
            }
            TileKind::Hashes { .. } => {
                let hashes = self.log.hashes(tile.level(), tile.range())?;
                self.check_tile(&tile)?;
                Ok(hashes.into())
            }
        }
    }

    /// What witnesses have seen, too, is the better proof of an entry, if the members are those whose policy is shown.
    fn better(&self, certified: Certified, index: u64) -> Certified {
        let witnessed = self.witnesses.newest();
        let is_better = index < witnessed.head.size && witnessed.membership == certified.membership;
        if is_better { witnessed } else { certified }
    }

    pub(crate) fn prove(
        &self,
        index: u64,
        entry: &[u8; Entry::LEN],
        under: &Certified,
    ) -> Result<TlogProof, ProofError> {
        let hashes = inclusion_proof(&Files(&self.log), index, under.head.size)
            .map_err(|error| ProofError::Read(error.to_string()))?;
        // What was changed on the disk proves nothing, and is not shown.
        let leads_to = root_from_inclusion(index, under.head.size, &leaf_hash(entry), &hashes);
        if leads_to.ok() != Some(under.head.root) {
            return Err(
                Files(&self.log).damaged(&format!("the hashes above entry {index} do not lead to the signed root"))
            );
        }
        let checkpoint = String::from_utf8_lossy(&self.checkpoint_of(under)).into_owned();
        Ok(TlogProof::of_entry(entry, index, hashes, checkpoint))
    }

    /// Checks that the hashes of a tile lead to the signed root. A root covers a tile's hashes one by one only while the tile is
    /// partial, so this checks the root at which a full tile lacked its last hash, and the proof from there covers that one.
    fn check_tile(&self, tile: &TilePath) -> Result<(), ProofError> {
        let hashes = tile.range().end - u64::from(tile.range().end.is_multiple_of(TILE_WIDTH as u64));
        Files(&self.log).checked_root(hashes << (8 * u32::from(tile.level())), &self.head()).map(drop)
    }
}
