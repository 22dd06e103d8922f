//! When a piece of a referenced body may be removed. The holder decides, so no pass with a stale view can cause a loss.
//!
//! **A surplus full copy** goes by confirmation. A pass names the *keepers* of the chunk. The holder marks its own copy, has every
//! keeper verify its copy, and only then removes its own. A marked copy is confirmed to nobody. So the keepers of the removal that
//! began last all still have their copies, even if members disagree on regions or rules, which change without an epoch.
//! No pass orders it for a body that has got a reference since the scan, because that reference may want more copies.
//! The holder checks the references again after the confirmations. While it waited, the body may have lost its copies to another
//! placement and got new ones, of which the confirmations say nothing.
//!
//! **A replaced piece** goes by time, because shards and vaults have fixed holders. Two passes with different rules or references
//! could each delete what the other relies on. So a pass reads the wanted pieces back only when the rules, the members and all
//! references to the body are older than the grace period. It deletes only within half a grace period of a linearizable read that
//! shows them unchanged. Every deletion under an older view has therefore ended before a pass with a newer view reads back.
//!
//! **A change of members** first *fences* the members, because it counts on the pieces that it has listed.

use types::{Epoch, ReplicaId, Timestamp};

use crate::mutant::{Mutant, is_on};
use crate::sites::Sites;

/// The state of a holder at the moment of a removal or a confirmation.
#[derive(Clone, Copy, Debug)]
pub struct Holder {
    /// The newest epoch that it knows.
    pub epoch: Epoch,
    /// The newest generation of the placement rules that it knows.
    pub generation: u64,
    /// Whether a change of members has fenced it for that epoch.
    pub is_fenced: bool,
    /// Its wall clock.
    pub now: Timestamp,
}

/// The view under which a pass orders a removal.
#[derive(Clone, Copy, Debug)]
pub struct Order {
    /// `None` if vaults replace the pieces, so that the members do not matter.
    pub epoch: Option<Epoch>,
    /// The generation of the placement rules.
    pub generation: u64,
    /// `None` if keepers confirm instead.
    pub deadline: Option<Timestamp>,
}

impl Holder {
    /// Whether the holder may carry out an order.
    #[must_use]
    pub fn obeys(self, order: Order) -> bool {
        order.epoch.is_none_or(|epoch| self.is_reliable(epoch))
            && (order.generation == self.generation || is_on(Mutant::ObeysOldRules))
            && (order.deadline.is_none_or(|deadline| self.now <= deadline) || is_on(Mutant::ObeysLateOrder))
    }

    /// Whether others may rely on the holder's good pieces to remove theirs in this epoch.
    #[must_use]
    pub fn is_reliable(self, epoch: Epoch) -> bool {
        (self.epoch == epoch || is_on(Mutant::ObeysOldEpoch)) && (!self.is_fenced || is_on(Mutant::IgnoresFence))
    }
}

/// Whether a holder may confirm its full copy to a member that wants to remove its own.
#[must_use]
pub fn may_confirm(is_marked: bool) -> bool {
    !is_marked || is_on(Mutant::ConfirmsMarkedCopy)
}

/// Whether the confirmations that a holder began to collect at `began` still count. `newest` is the body's newest reference by a
/// linearizable read after them.
#[must_use]
pub fn are_confirmations_current(newest: Option<Timestamp>, began: Timestamp) -> bool {
    newest.is_some_and(|newest| newest < began || is_on(Mutant::TrustsOldConfirmations))
}

/// Whether the keepers are other full members in as many regions as possible. Only the pass knows how many the rule wants.
#[must_use]
pub fn can_replace(sites: &Sites, keepers: &[ReplicaId], own: ReplicaId) -> bool {
    let fewest = sites.holders().len().clamp(1, 2);
    !keepers.contains(&own) && sites.spread(keepers).covers(sites.wanted(keepers.len().max(fewest)))
}

/// Whether a pass whose scan of the catalog began at `scanned_at` has seen every reference to a body for a grace period.
#[must_use]
pub fn are_references_settled(newest: Option<Timestamp>, scanned_at: Timestamp, grace_ns: u64) -> bool {
    newest.is_some_and(|newest| newest.plus_ns(grace_ns) < scanned_at || is_on(Mutant::IgnoresNewReference))
}
