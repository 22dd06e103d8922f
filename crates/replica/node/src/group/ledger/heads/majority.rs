//! Finds a head that a majority of the other members has signed, at a size for which this node has no certified head.
//!
//! Signatures are otherwise compared only at sizes at which this node has signed a head too. A ledger that has diverged has
//! other block boundaries, so it may never have such a size.

use std::collections::BTreeMap;

use driver::SignedHead;
use ledger::checkpoint::Checkpoint;
use types::ReplicaId;

use super::{Diverged, Heads, Quorum, line};

/// The signatures of a majority on one size and root. They are not verified yet.
pub(in crate::group::ledger) struct MajorityHead {
    pub(in crate::group::ledger) size: u64,
    pub(in crate::group::ledger) root: [u8; 32],
    signed: Vec<(ReplicaId, SignedHead)>,
}

#[derive(Default)]
pub(super) struct Majority {
    /// The newest head of each peer.
    newest: BTreeMap<ReplicaId, SignedHead>,
    /// Kept until this node's ledger is as long, since the members' newest head may always be ahead of it.
    waiting: Option<MajorityHead>,
}

impl Heads {
    /// Notes a member's newest head. Returns a head of the majority that is to be compared with this node's ledger.
    pub(in crate::group::ledger) fn majority_head(
        &mut self,
        from: ReplicaId,
        newest: &SignedHead,
        quorum: &Quorum<'_>,
    ) -> Option<MajorityHead> {
        let certified = self.certified.map_or(0, |(size, _)| size);
        let own = self.formed.back().map_or(0, |formed| formed.head.size);
        let Majority { newest: told, waiting } = &mut self.majority;
        told.insert(from, newest.clone());
        waiting.take_if(|head| head.size <= certified);
        if waiting.is_none() && newest.size > certified {
            let agreeing = told.iter().filter(|(_, other)| (other.size, other.root) == (newest.size, newest.root));
            let signed: Vec<_> = agreeing.map(|(by, head)| (*by, head.clone())).collect();
            if quorum.is_reached(signed.iter().map(|(by, _)| by)) {
                *waiting = Some(MajorityHead { size: newest.size, root: newest.root, signed });
            }
        }
        waiting.take_if(|head| head.size <= own)
    }

    /// This node has another root at the size of `head`. Fails if the signatures of a majority hold.
    pub(in crate::group::ledger) fn contradict(
        &self,
        head: &MajorityHead,
        quorum: &Quorum<'_>,
    ) -> Result<(), Diverged> {
        let text = Checkpoint::new(&self.origin, head.size, head.root).to_string();
        let holds = |(by, signed): &&(ReplicaId, SignedHead)| {
            self.keys.get(by).is_some_and(|key| key.check(&text, &line(key, &signed.signature)).is_ok())
        };
        let is_proven = quorum.is_reached(head.signed.iter().filter(holds).map(|(by, _)| by));
        if is_proven { Err(Diverged(head.size)) } else { Ok(()) }
    }
}
