//! The ledger methods of [`Node`]: checkpoints, tiles, proofs, handovers and witnesses.

use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use ledger::PlaceFile;
use ledger::note::NoteSignature;
use ledger::side::SideRecord;
use ledger::tree::Hash;
use types::{Epoch, OrderKey};

use super::Node;
use crate::config::WitnessConfig;
use crate::error::ProofError;
use crate::group::ledger::{Inclusion, WitnessRound};

impl Node {
    /// The newest checkpoint that a quorum of the members has signed; empty before the first, and after a start until they have.
    #[must_use]
    pub fn checkpoint(&self) -> Arc<Vec<u8>> {
        self.group().ledger.checkpoint()
    }

    /// The policy that verifies this node's checkpoints and receipts, as text.
    #[must_use]
    pub fn policy(&self) -> String {
        self.group().ledger.policy()
    }

    /// Waits until [`Node::policy`] names the quorum of another epoch than `known`, and returns that epoch.
    pub async fn next_policy_epoch(&self, known: Option<Epoch>) -> Option<Epoch> {
        self.group().ledger.wait_certifying_epoch(known).await
    }

    /// The entry at an order key, proved under the newest head that a quorum has signed, and under one that the witnesses outside the cluster
    /// have cosigned as soon as there is one. [`ProofError::NotFound`] while it is
    /// not in the log yet: [`Node::included`] waits for that.
    pub fn inclusion(&self, order: OrderKey) -> Result<Inclusion, ProofError> {
        self.group().ledger.inclusion(order)
    }

    /// Waits until everything up to `order` is in the log under a head that a quorum has signed.
    #[boxed]
    pub async fn included(&self, order: OrderKey) {
        self.group().ledger.wait_included(order).await;
    }

    /// The side record of an inclusion, decoded.
    pub fn side_record(&self, inclusion: &Inclusion) -> Result<SideRecord, ProofError> {
        SideRecord::from_bytes(&inclusion.side).map_err(|error| ProofError::Read(error.to_string()))
    }

    /// A tile or entry bundle of the newest signed head, by its `tlog-tiles` path.
    pub fn tile(&self, path: &str) -> Result<Bytes, ProofError> {
        self.group().ledger.tile(path)
    }

    /// Proofs of the entry at an order key, or of its neighbours where there is none, under the newest head that a quorum has signed.
    /// [`ProofError::NotFound`] while the log has not come past it: [`Node::included`] waits for that.
    pub fn log_place(&self, order: OrderKey) -> Result<PlaceFile, ProofError> {
        self.group().ledger.log_place(order)
    }

    /// The text of the handover that leads to an epoch from the one before ([`ledger::handover`]), if it is here.
    #[must_use]
    pub fn handover(&self, epoch: Epoch) -> Option<Vec<u8>> {
        self.group().ledger.handover(epoch)
    }

    /// The witnesses that are to be asked.
    #[must_use]
    pub fn witnesses(&self) -> &[WitnessConfig] {
        &self.group().host.config.cosigning.witnesses
    }

    /// Entries under the newest head that a quorum of the members has signed.
    #[must_use]
    pub fn certified_size(&self) -> u64 {
        self.group().ledger.certified().head.size
    }

    /// Waits until everything up to `order` is in the log under a head that enough of the witnesses have cosigned.
    #[boxed]
    pub async fn included_witnessed(&self, order: OrderKey) {
        let _hurry = self.group().ledger.demand.hurry();
        self.group().ledger.witnesses.wait_witnessed(order).await;
    }

    /// The newest checkpoint that enough of the witnesses have cosigned, besides a quorum of the members; empty before the first.
    #[must_use]
    pub fn witnessed_checkpoint(&self) -> Arc<Vec<u8>> {
        self.group().ledger.witnessed_checkpoint()
    }

    /// What the witnesses are to cosign now; `None` before the first round. About once a second there is another one, while the log grows.
    #[must_use]
    pub fn witness_round(&self) -> Option<Arc<WitnessRound>> {
        self.group().ledger.witness_round()
    }

    /// The proof that the log of the first `newer` entries continues that of the first `older` ones.
    pub fn consistency(&self, older: u64, newer: u64) -> Result<Vec<Hash>, ProofError> {
        self.group().ledger.consistency(older, newer)
    }

    /// The root over the first entries of the log.
    pub fn root_at(&self, size: u64) -> Result<Hash, ProofError> {
        self.group().ledger.root_at(size)
    }

    /// A witness, by its number, has cosigned a head; the signature holds.
    pub fn witnessed(&self, witness: usize, round: &WitnessRound, signature: NoteSignature) {
        self.group().ledger.witnessed(witness, round, signature);
    }

    /// A witness does not cosign; `contradicts`: it says that the log does not continue what it has cosigned.
    pub fn unwitnessed(&self, witness: usize, trouble: String, contradicts: bool) {
        self.group().ledger.unwitnessed(witness, trouble, contradicts);
    }
}
