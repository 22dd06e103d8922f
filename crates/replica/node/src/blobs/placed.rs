//! The bodies that this node has placed, from their first chunk until a write has named them.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use types::limits::PLACEMENT_AGE_NS_MAX;
use types::object::PlacementId;
use types::storage::{Rule, VaultState};
use types::{Epoch, ReplicaId};

use super::topology::Stripe;
use super::vaults::Vaults;
use crate::error::WriteError;

/// No command may name a body that was placed longer ago.
const NAMED_WITHIN: Duration = Duration::from_nanos(PLACEMENT_AGE_NS_MAX);

/// Bodies that this node has placed, and no write has named yet to its end.
#[derive(Default)]
pub(crate) struct Placed(pub(super) Mutex<HashMap<PlacementId, At>>);

#[derive(Clone)]
pub(super) struct At {
    /// The epoch whose members have it, or a later one.
    pub(super) epoch: Epoch,
    /// Its external vaults, if it is not on the members.
    pub(super) stripe: Option<Arc<Stripe>>,
    /// The generation of the rules against which it was last checked.
    pub(super) generation: u64,
    pub(super) since: Instant,
    /// Whether a write is under way that names it.
    pub(super) is_named: bool,
    /// Whether a chunk got fewer copies or regions than its placement wants.
    pub(super) is_degraded: bool,
    /// Whether a chunk may have other pieces than its placement wants, so that repair has to look at it.
    pub(super) is_inexact: bool,
    /// Whether it will replace copies that exist already: those of a moved object, or the ledger's entries.
    pub(super) replaces_copies: bool,
    /// Present until the write that names the body has seen that it has its copies.
    pub(super) in_flight: Option<InFlight>,
}

impl At {
    pub(super) fn new(epoch: Epoch, stripe: Option<Arc<Stripe>>) -> Self {
        Self {
            epoch,
            stripe,
            generation: 0,
            since: Instant::now(),
            is_named: false,
            is_degraded: false,
            is_inexact: false,
            replaces_copies: false,
            in_flight: None,
        }
    }

    pub(super) fn is_current(&self, epoch: Epoch, vaults: &Vaults) -> bool {
        let Some(stripe) = &self.stripe else { return self.epoch >= epoch };
        let is_active = |name: &str| vaults.named(name).is_some_and(|now| now.row.state == VaultState::Active);
        stripe.vaults.iter().all(|vault| is_active(vault.name()) && vaults.row.vaults.contains(&vault.row))
    }
}

impl Placed {
    /// Members of this epoch begin to place a body.
    pub(crate) fn begin(&self, id: PlacementId, epoch: Epoch, stripe: Option<Arc<Stripe>>) {
        let mut bodies = self.0.lock();
        // Those that were given up after their last byte are forgotten now and then.
        if bodies.len().is_power_of_two() {
            bodies.retain(|_, at| at.is_named || at.since.elapsed() < NAMED_WITHIN);
        }
        bodies.insert(id, At::new(epoch, stripe));
    }

    pub(super) fn note_in_flight(&self, id: PlacementId, in_flight: InFlight) {
        self.0.lock().entry(id).and_modify(|at| at.in_flight = Some(in_flight));
    }

    pub(super) fn note_replacement(&self, id: PlacementId) {
        self.0.lock().entry(id).and_modify(|at| at.replaces_copies = true);
    }

    pub(super) fn replaces_copies(&self, id: PlacementId) -> bool {
        self.0.lock().get(&id).is_some_and(|at| at.replaces_copies)
    }

    /// The rule for one body. `--min-copies 1` accepts a risk for new writes, and must not leave older data with one copy.
    pub(super) fn rule_for(&self, id: PlacementId, rule: Rule) -> Rule {
        Rule { min_copies: rule.min_copies.filter(|fewest| *fewest > 1 || !self.replaces_copies(id)), ..rule }
    }

    pub(super) fn note_degraded(&self, id: PlacementId) {
        self.0.lock().entry(id).and_modify(|at| (at.is_degraded, at.is_inexact) = (true, true));
    }

    pub(super) fn note_inexact(&self, id: PlacementId) {
        self.0.lock().entry(id).and_modify(|at| at.is_inexact = true);
    }

    pub(crate) fn forget(&self, id: PlacementId) {
        self.0.lock().remove(&id);
    }
}

/// A body of one chunk that is durable here, and on its way to the other holders.
#[derive(Clone)]
pub(super) struct InFlight {
    pub(super) holders: Vec<ReplicaId>,
    /// Ends when the body is as safe as its placement requires.
    pub(super) stored: Shared<BoxFuture<'static, Result<(), WriteError>>>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_write_may_have_a_single_copy() {
        let (placed, id) = (Placed::default(), PlacementId([1; 16]));
        let fewest = |count| placed.rule_for(id, Rule { min_copies: Some(count), ..Rule::MEMBERS }).min_copies;
        placed.begin(id, Epoch(1), None);
        assert_eq!(fewest(1), Some(1));
        placed.note_replacement(id);
        assert_eq!((fewest(1), fewest(3)), (None, Some(3)));
    }
}
