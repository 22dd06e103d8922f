//! Chooses the member *on duty*, which runs the jobs that a group needs only once (`docs/internals/jobs.md`).
//!
//! Each member chooses by itself, so two may be on duty for a moment. Every job must be safe then. `jobs/duty.rs` collects the
//! members' fitness.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use types::ReplicaId;
pub(crate) use types::versions::LOGIC_WITH_FITNESS;

use crate::group::members::Members;
use crate::group::readiness::PublishedReadiness;
use crate::net::Links;
use crate::net::responses::Fitness;

/// A silent member that still has a link keeps its turn for this long. The consensus suspects a busy member many times a
/// minute, and a member that takes over begins its scans of the catalog and of the history from the start.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// This node's view of which member is on duty.
pub(crate) struct Duty {
    own: ReplicaId,
    members: Arc<Members>,
    links: Arc<Links>,
    readiness: Arc<PublishedReadiness>,
    /// A member that was not asked yet has no entry. It keeps its turn until it is asked, so that a restart moves no job.
    reported: ArcSwap<BTreeMap<ReplicaId, Fitness>>,
}

impl Duty {
    pub(crate) fn new(
        own: ReplicaId,
        members: Arc<Members>,
        links: Arc<Links>,
        readiness: Arc<PublishedReadiness>,
    ) -> Self {
        Self { own, members, links, readiness, reported: ArcSwap::default() }
    }

    /// Whether this member is to run the group's jobs now.
    pub(crate) fn is_mine(&self) -> bool {
        self.holder() == Some(self.own) && self.readiness.check().is_ok()
    }

    /// The member of the best [`rank`] that is present; among equals, the one with the lowest number.
    pub(crate) fn holder(&self) -> Option<ReplicaId> {
        let membership = self.members.current();
        // Older builds always choose the first member, so no other member would take its jobs.
        let rank_of = |member: &ReplicaId| {
            (membership.logic >= LOGIC_WITH_FITNESS)
                .then(|| rank(self.fitness_of(*member), membership.is_arbiter(*member)))
        };
        membership.members.iter().copied().filter(|member| self.is_present(*member)).min_by_key(rank_of)
    }

    /// A suspected member is absent once it has no link, or has been suspected for [`SILENCE_MAX`].
    pub(crate) fn is_present(&self, member: ReplicaId) -> bool {
        let is_brief = |silence| silence < SILENCE_MAX && self.links.link_to(member).is_some();
        member == self.own || self.links.suspected_for(member).is_none_or(is_brief)
    }

    /// Whether this member is on duty while all members are healthy.
    pub(crate) fn is_first_choice(&self) -> bool {
        self.members.current().holders().first() == Some(&self.own)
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

/// Lower is better. Jobs move bodies and need memory, so an arbiter ranks behind every full member that can run them, however slowly.
fn rank(fitness: Fitness, is_arbiter: bool) -> (Fitness, bool, Fitness) {
    (fitness.max(Fitness::Slow), is_arbiter, fitness)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_arbiter_is_on_duty_only_if_no_full_member_can_work() {
        assert!(rank(Fitness::Ready, false) < rank(Fitness::Slow, false));
        assert!(rank(Fitness::Slow, false) < rank(Fitness::Ready, true));
        assert!(rank(Fitness::Ready, true) < rank(Fitness::DiskFull, false));
    }
}
