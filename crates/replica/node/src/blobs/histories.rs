//! This node's state for [`bodies::hedge`]: the histories of the members, the budgets, and writes that outlive their upload.

use std::collections::BTreeMap;
use std::sync::Arc;

use bodies::hedge::{Budget, History};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use types::ReplicaId;

use super::hit_rates::HitRates;
use super::pins::Pins;

/// Chunks whose surplus transfers continue in the background. Each keeps its bytes in memory; further ones are cancelled.
const UNFINISHED_MAX: usize = 4;

pub(crate) struct Hedging {
    pub(crate) reads: Budget,
    pub(crate) writes: Budget,
    pub(super) hit_rates: HitRates,
    /// The bodies with a write that their upload may not be waiting for. An erasure must wait for it.
    pub(super) writing: Arc<Pins>,
    /// One entry for each node that this process has had a link to, and for this node.
    members: Mutex<BTreeMap<ReplicaId, Histories>>,
    pub(super) unfinished: Arc<Semaphore>,
}

/// The histories of one member or vault.
#[derive(Clone, Default)]
pub(crate) struct Histories {
    pub(crate) reads: History,
    pub(crate) writes: History,
}

impl Histories {
    pub(crate) fn is_lagging(&self) -> bool {
        self.reads.is_lagging() || self.writes.is_lagging()
    }
}

impl Hedging {
    pub(super) fn new() -> Self {
        Self {
            reads: Budget::default(),
            writes: Budget::default(),
            hit_rates: HitRates::default(),
            writing: Arc::default(),
            members: Mutex::default(),
            unfinished: Arc::new(Semaphore::new(UNFINISHED_MAX)),
        }
    }

    pub(crate) fn of(&self, member: ReplicaId) -> Histories {
        self.members.lock().entry(member).or_default().clone()
    }
}
