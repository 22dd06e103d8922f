//! Chooses the members that store a new chunk. No IO.

use std::time::Duration;

use bodies::hedge::{Availability, Piece, Plan, Tolerance};
use store::external::Shape;
use types::ReplicaId;
use types::object::PlacementId;

use super::shards::Shard;
use super::shards::layout::{Layout, tolerance};

/// A holder is outpaced if its writes take twice as long as those of a spare member, and this much longer.
const OUTPACED_BY: Duration = Duration::from_millis(50);
/// Without a history, a write is expected to take this many response times longer than a local one.
const RESPONSES_PER_WRITE: u32 = 4;

/// A member, as the writer sees it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub(super) member: ReplicaId,
    pub(super) is_local: bool,
    pub(super) availability: Availability,
    /// Its round trip, plus any delay that is unusual in its group.
    pub(super) rank: Option<Duration>,
    /// Its time to respond durably. That covers its journal, and not its disks for bodies.
    pub(super) response_time: Option<Duration>,
    /// What it has lately taken to store a chunk of this length.
    pub(super) write_time: Option<Duration>,
    /// Whether its writes of bodies lag or are outpaced.
    pub(super) is_avoided: bool,
}

/// The rule for one chunk on the members.
pub(super) struct MemberPlan<'a> {
    /// In the order of preference.
    pub(super) candidates: Vec<Candidate>,
    pub(super) copies: usize,
    pub(super) code: Option<(&'a Layout, PlacementId)>,
}

impl<'a> MemberPlan<'a> {
    /// Prefers the writer, and then the members with the lowest rank.
    pub(super) fn new(
        mut candidates: Vec<Candidate>,
        copies: usize,
        code: Option<(&'a Layout, PlacementId)>,
        margin: Duration,
    ) -> Self {
        candidates.sort_by_key(|one| (one.availability, !one.is_local, one.rank.unwrap_or(Duration::MAX)));
        let local = candidates.iter().find(|one| one.is_local).and_then(|own| own.write_time);
        let expected =
            |one: &Candidate| one.write_time.or_else(|| Some(local? + one.response_time? * RESPONSES_PER_WRITE));
        let mut spares =
            candidates.iter().skip(copies).filter(|one| one.availability == Availability::Up && !one.is_avoided);
        // Shards have fixed holders, however far away those are.
        if let Some(spare) = spares.find_map(expected).filter(|_| code.is_none()) {
            // A writer has more work than its peers, so its own times are not comparable.
            for holder in candidates.iter_mut().take(copies).filter(|holder| !holder.is_local) {
                holder.is_avoided |= holder.write_time > Some(spare * 2 + OUTPACED_BY + margin);
            }
        }
        Self { candidates, copies, code }
    }

    /// The members with full copies, and the shards.
    pub(super) fn split(&self, pieces: &[Piece]) -> (Vec<ReplicaId>, Vec<Shard>) {
        let held = pieces.iter().map(|(at, shape)| (self.candidates[*at].member, *shape));
        let (copies, shards): (Vec<Shard>, Vec<Shard>) = held.partition(|(_, shape)| *shape == Shape::COPY);
        (copies.into_iter().map(|(member, _)| member).collect(), shards)
    }
}

impl Plan for MemberPlan<'_> {
    fn assign(&self, usable: &[bool]) -> Vec<Piece> {
        let Some((layout, body)) = self.code else {
            return (0..usable.len()).filter(|at| usable[*at]).take(self.copies).map(|at| (at, Shape::COPY)).collect();
        };
        let index = |member: ReplicaId| self.candidates.iter().position(|one| one.member == member);
        let is_usable = |at: usize| usable[at] && self.candidates[at].availability != Availability::Down;
        let shards = layout.plan(body, |member| index(member).is_some_and(is_usable));
        shards.into_iter().filter_map(|(member, shape)| Some((index(member)?, shape))).collect()
    }

    fn tolerance(&self, pieces: &[Piece]) -> Option<Tolerance> {
        let (copies, shards) = self.split(pieces);
        let of_copies = copies.len().checked_sub(1).filter(|_| copies.len() >= self.copies);
        let members: Vec<ReplicaId> = self.candidates.iter().map(|one| one.member).collect();
        let of_shards = |layout: &Layout| tolerance(&members, &[], &shards).filter(|count| *count >= layout.required);
        let holders = of_copies.max(self.code.and_then(|(layout, _)| of_shards(layout)))?;
        // Only shards are spread over regions, so only what replaces them must be.
        let held = pieces.iter().map(|(at, shape)| (self.candidates[*at].member, *shape));
        Some(Tolerance {
            holders,
            regions: self.code.and_then(|(layout, _)| layout.regions_survived(held)).unwrap_or(0),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_variation_of_flushes_does_not_choose_a_farther_holder() {
        let candidate = |at: usize| Candidate {
            member: ReplicaId(at as u32),
            is_local: at == 0,
            availability: Availability::Up,
            rank: Some(Duration::from_millis([0, 10, 14][at])),
            response_time: Some(Duration::from_millis([0, 19, 17][at])),
            write_time: None,
            is_avoided: false,
        };
        let plan = MemberPlan::new((0..3).rev().map(candidate).collect(), 2, None, Duration::ZERO);
        assert_eq!(plan.split(&plan.assign(&[true; 3])).0, [ReplicaId(0), ReplicaId(1)]);
    }

    #[test]
    fn a_holder_is_avoided_only_if_a_spare_member_would_be_much_faster() {
        let is_avoided = |write_ms: [Option<u64>; 3], spare_response_ms: u64| {
            let candidate = |at: usize| Candidate {
                member: ReplicaId(at as u32),
                is_local: at == 0,
                availability: Availability::Up,
                rank: Some(Duration::from_millis([0, 2, spare_response_ms][at])),
                response_time: Some(Duration::from_millis([0, 2, spare_response_ms][at])),
                write_time: write_ms[at].map(Duration::from_millis),
                is_avoided: false,
            };
            MemberPlan::new((0..3).rev().map(candidate).collect(), 2, None, Duration::ZERO).candidates[1].is_avoided
        };
        assert!(is_avoided([Some(10), Some(150), None], 6));
        assert!(!is_avoided([Some(10), Some(150), None], 80), "the spare member is far away");
        assert!(!is_avoided([Some(900), Some(900), None], 6), "all disks are slow");
        assert!(!is_avoided([Some(10), Some(900), Some(800)], 6), "the writer's link is slow");
    }
}
