//! Decides whether a command may be proposed while the copies of its body are still being written (`docs/internals/consensus.md`, "Bodies in
//! flight").

use std::time::Duration;

use bodies::hedge::Availability;
use tokio::sync::watch;
use types::ReplicaId;
use types::limits::BODY_WAIT_NS;
use types::object::Chunk;
use types::versions::LOGIC_WITH_BODIES_IN_FLIGHT;

use super::handle::Blobs;
use super::holders::{Candidate, MemberPlan};
use crate::config::Engine;

/// Between nearer members the proposal would save nothing, since it waits for the local copy.
pub(crate) const ROUND_TRIP_MIN: Duration = Duration::from_millis(10);

/// Gets a chunk and its holders once the local copy is durable, if a command may name the chunk from then on.
pub(super) type Offer = watch::Sender<Option<(Chunk, Vec<ReplicaId>)>>;

impl Blobs {
    /// The members that get the copies of a chunk, if its command may be proposed before they have them.
    ///
    /// While any member is slow or down, no journal is spare, and a command that waits for its body would hold up the cuts.
    pub(super) fn holders_in_flight(&self, plan: &MemberPlan<'_>) -> Option<Vec<ReplicaId>> {
        let is_known =
            self.membership().logic >= LOGIC_WITH_BODIES_IN_FLIGHT && self.host.config.engine == Engine::Dace;
        let is_well = |one: &Candidate| one.availability == Availability::Up && !one.is_avoided;
        if !is_known || !plan.sites.any_majority_suffices(plan.copies) || !plan.candidates.iter().all(is_well) {
            return None;
        }
        let holders = plan.candidates.get(..plan.copies)?;
        let mut farthest = Duration::ZERO;
        for holder in holders.iter().filter(|holder| holder.member != self.replica) {
            let round_trip = self.links.link_to(holder.member)?.round_trip()?;
            if holder.write_time.is_some_and(|time| !is_timely(time, round_trip)) {
                return None;
            }
            farthest = farthest.max(round_trip);
        }
        let holders: Vec<ReplicaId> = holders.iter().map(|holder| holder.member).collect();
        (farthest >= ROUND_TRIP_MIN && holders.contains(&self.replica)).then_some(holders)
    }
}

/// Whether a copy that usually takes `write_time`, including the response, is durable well before the deadline.
pub(crate) fn is_timely(write_time: Duration, round_trip: Duration) -> bool {
    write_time.saturating_sub(round_trip / 2) <= Duration::from_nanos(BODY_WAIT_NS) * 3 / 4
}
