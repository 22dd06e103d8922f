//! Signed batches of the peers' journals. They let a commit receipt show the votes of a majority, and not only the word
//! of the node that issues it.

use std::sync::OnceLock;

use driver::Seal;
use ledger::note::VerifierKey;
use ledger::receipt::{BatchProver, Voucher};
use types::journal::RecordHeader;
use types::{ClusterId, GroupId, OrderKey, ReplicaId};

/// A batch of a peer's journal. Its signature and its root are checked once, by whoever wants to show it first.
#[derive(Debug)]
pub(crate) struct PeerBatch {
    seal: Seal,
    headers: Vec<RecordHeader>,
    prover: OnceLock<Option<BatchProver>>,
}

impl PeerBatch {
    pub(crate) fn new(seal: Seal, headers: Vec<RecordHeader>) -> Self {
        Self { seal, headers, prover: OnceLock::new() }
    }

    pub(crate) fn headers(&self) -> &[RecordHeader] {
        &self.headers
    }

    pub(crate) fn replica(&self) -> ReplicaId {
        self.seal.head.replica
    }

    /// What it says of a command that was decided at this order key; nothing unless that vouches for it.
    pub(crate) fn voucher(
        &self,
        group: (ClusterId, GroupId),
        key_of: impl FnOnce(ReplicaId) -> Option<VerifierKey>,
        order: &OrderKey,
    ) -> Option<Voucher> {
        let prover = self.prover.get_or_init(|| {
            let Seal { head, signature } = self.seal;
            let is_ours = (head.cluster, head.group) == group;
            let key = key_of(head.replica).filter(|_| is_ours)?;
            let holds = key.holds(&head.signed_message(), &signature);
            if holds { BatchProver::new(head, signature, self.headers.clone()).ok() } else { None }
        });
        prover.as_ref()?.voucher(order)
    }
}
