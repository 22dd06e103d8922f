//! What hedging has done at this node.

use bodies::hedge::HedgeCounts;
use types::ReplicaId;

use super::Node;

/// The hedged transfers of large bodies since this node started.
#[derive(Clone, Debug)]
pub struct Hedges {
    /// Those of reads.
    pub reads: HedgeCounts,
    /// Those of writes.
    pub writes: HedgeCounts,
    /// Each member, and whether its transfers lag.
    pub members: Vec<(ReplicaId, bool)>,
    /// The same for each vault.
    pub vaults: Vec<(String, bool)>,
}

impl Node {
    /// The hedged transfers of large bodies.
    #[must_use]
    pub fn hedges(&self) -> Hedges {
        let (blobs, membership) = (&self.group().blobs, self.membership());
        let vaults = blobs.vaults().unwrap_or_default();
        Hedges {
            reads: blobs.hedging.reads.counts(),
            writes: blobs.hedging.writes.counts(),
            members: membership
                .members
                .iter()
                .map(|member| (*member, blobs.hedging.of(*member).is_lagging()))
                .collect(),
            vaults: vaults
                .handles
                .iter()
                .map(|vault| (vault.name().to_owned(), vault.histories().is_lagging()))
                .collect(),
        }
    }

    /// Whether this member responds much more slowly than the others, or has stalled.
    #[must_use]
    pub fn is_slow_member(&self) -> bool {
        self.group().blobs.is_slow(self.replica())
    }
}
