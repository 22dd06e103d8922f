//! Chooses the member *on duty*, which runs the jobs that a group needs only once (`docs/jobs.md`).
//!
//! Each member chooses by itself, so two may be on duty for a moment. Every job must be safe then. `jobs/duty.rs` collects the
//! members' fitness.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use types::ReplicaId;
pub(crate) use types::versions::LOGIC_WITH_FITNESS;

use crate::group::members::Members;
use crate::group::readiness::PublishedReadiness;
use crate::net::responses::Fitness;

/// This node's view of which member is on duty.
pub(crate) struct Duty {
    own: ReplicaId,
    members: Arc<Members>,
    readiness: Arc<PublishedReadiness>,
    /// A member that was not asked yet is absent. It keeps its turn until it is asked, so that a restart moves no job.
    reported: ArcSwap<BTreeMap<ReplicaId, Fitness>>,
}

impl Duty {
    pub(crate) fn new(own: ReplicaId, members: Arc<Members>, readiness: Arc<PublishedReadiness>) -> Self {
        Self { own, members, readiness, reported: ArcSwap::default() }
    }

    /// Whether this member is to run the group's jobs now.
    pub(crate) fn is_mine(&self) -> bool {
        self.holder() == Some(self.own) && self.readiness.check().is_ok()
    }

    /// The fittest member that is not suspected; among equals, the one with the lowest number.
    pub(crate) fn holder(&self) -> Option<ReplicaId> {
        let membership = self.members.current();
        let is_up = |member: &ReplicaId| *member == self.own || !self.members.is_suspected(*member);
        // Older builds always choose the first member, so no other member would take its jobs.
        let rank = |member: &ReplicaId| (membership.logic >= LOGIC_WITH_FITNESS).then(|| self.fitness_of(*member));
        membership.members.iter().copied().filter(is_up).min_by_key(rank)
    }

    pub(crate) fn fitness_of(&self, member: ReplicaId) -> Fitness {
        if member == self.own && self.readiness.check().is_err() {
            return Fitness::CannotWrite;
        }
        self.reported.load().get(&member).copied().unwrap_or(Fitness::Ready)
    }

    pub(crate) fn publish(&self, reported: BTreeMap<ReplicaId, Fitness>) {
        self.reported.store(Arc::new(reported));
    }
}
