//! Chooses the members that store a new chunk. No IO.

use std::time::Duration;

use bodies::hedge::{Availability, Piece, Plan, Tolerance};
use placement::write::{MemberWrite, split};
use types::ReplicaId;
use types::object::PlacementId;
use types::storage::Rule;

use placement::layout::{Layout, Shard};
use placement::sites::Sites;

/// A holder is outpaced if its writes take twice as long as those of a spare member, and this much longer.
const OUTPACED_BY: Duration = Duration::from_millis(50);
/// Without a history, a write is expected to take this many response times longer than a local one.
const RESPONSES_PER_WRITE: u32 = 4;

/// A full member, as the writer sees it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub(super) member: ReplicaId,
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
    /// In the order of preference. The first `copies` of them span the regions.
    pub(super) candidates: Vec<Candidate>,
    pub(super) copies: usize,
    pub(super) min_copies: usize,
    pub(super) sites: Sites,
    body: PlacementId,
    layout: Option<&'a Layout>,
}

impl<'a> MemberPlan<'a> {
    /// Prefers the writer, and then the members with the lowest rank.
    pub(super) fn new(
        mut candidates: Vec<Candidate>,
        (sites, rule): (Sites, &Rule),
        (writer, body): (ReplicaId, PlacementId),
        layout: Option<&'a Layout>,
        margin: Duration,
    ) -> Self {
        let (copies, min_copies) = (sites.copies(rule), sites.min_copies(rule));
        let position =
            |order: &[ReplicaId], member: ReplicaId| order.iter().position(|id| *id == member).unwrap_or(usize::MAX);
        let rank = |id: ReplicaId| candidates.iter().find(|one| one.member == id).and_then(|one| one.rank);
        let nearest = sites.by_distance((writer, body), copies, |id| rank(id).unwrap_or(Duration::MAX));
        candidates.sort_by_key(|one| (one.availability, position(&nearest, one.member)));
        let up = candidates.iter().filter(|one| one.availability != Availability::Down).map(|one| one.member);
        let chosen = sites.choose(&up.collect::<Vec<_>>(), copies);
        candidates.sort_by_key(|one| position(&chosen, one.member));

        let local = candidates.iter().find(|one| one.member == writer).and_then(|own| own.write_time);
        let expected =
            |one: &Candidate| one.write_time.or_else(|| Some(local? + one.response_time? * RESPONSES_PER_WRITE));
        let (holders, spares) = candidates.split_at_mut(chosen.len());
        // Shards have fixed holders, however far away those are. A writer has more work than its peers, so its own times are
        // not comparable.
        for holder in holders.iter_mut().filter(|holder| layout.is_none() && holder.member != writer) {
            let others: Vec<ReplicaId> = chosen.iter().copied().filter(|id| *id != holder.member).collect();
            let can_replace = |spare: &&Candidate| {
                let spread = sites.spread(&[&others[..], &[spare.member][..]].concat());
                spare.availability == Availability::Up && !spare.is_avoided && spread.covers(sites.spread(&chosen))
            };
            if let Some(spare) = spares.iter().filter(can_replace).find_map(expected) {
                holder.is_avoided |= holder.write_time > Some(spare * 2 + OUTPACED_BY + margin);
            }
        }
        Self { candidates, copies, min_copies, sites, body, layout }
    }

    /// Whether an outage has left these pieces in too few regions, or has left too few copies.
    pub(super) fn is_degraded(&self, pieces: &[Piece]) -> bool {
        self.rule().is_degraded(&self.on_members(pieces))
    }

    /// The members with full copies, and the shards.
    pub(super) fn split(&self, pieces: &[Piece]) -> (Vec<ReplicaId>, Vec<Shard>) {
        split(&self.on_members(pieces))
    }

    fn rule(&self) -> MemberWrite<'_> {
        let Self { body, layout, copies, min_copies, .. } = *self;
        MemberWrite { sites: &self.sites, layout, body, copies, min_copies }
    }

    fn on_members(&self, pieces: &[Piece]) -> Vec<Shard> {
        pieces.iter().map(|(at, shape)| (self.candidates[*at].member, *shape)).collect()
    }
}

impl Plan for MemberPlan<'_> {
    fn assign(&self, usable: &[bool]) -> Vec<Piece> {
        let index = |member: ReplicaId| self.candidates.iter().position(|one| one.member == member);
        let preferred: Vec<ReplicaId> =
            (0..usable.len()).filter(|at| usable[*at]).map(|at| self.candidates[at].member).collect();
        let takes_shards = |at: usize| usable[at] && self.candidates[at].availability != Availability::Down;
        let pieces = self.rule().assign(&preferred, |member| index(member).is_some_and(takes_shards));
        pieces.into_iter().filter_map(|(member, shape)| Some((index(member)?, shape))).collect()
    }

    fn tolerance(&self, pieces: &[Piece]) -> Option<Tolerance> {
        let survival = self.rule().survival(&self.on_members(pieces))?;
        Some(Tolerance { holders: survival.holders, regions: survival.regions })
    }

    fn skips_down_holders(&self) -> bool {
        self.sites.regions_matter() || self.min_copies < self.copies
    }
}

/// The copies and the shards of a write while no member is slow, or `None` if the write fails. `running` are the full
/// members that work, with their round trips from the writer.
pub(crate) fn predict(
    running: &[(ReplicaId, Option<Duration>)],
    placement: (Sites, &Rule),
    write: (ReplicaId, PlacementId),
    layout: Option<&Layout>,
) -> Option<(Vec<ReplicaId>, Vec<Shard>)> {
    let candidate = |&(member, rank): &(ReplicaId, Option<Duration>)| Candidate {
        member,
        availability: Availability::Up,
        rank,
        response_time: None,
        write_time: None,
        is_avoided: false,
    };
    let down = placement.0.holders().into_iter().filter(|id| running.iter().all(|(member, _)| member != id));
    let down = down.map(|id| Candidate { availability: Availability::Down, ..candidate(&(id, None)) });
    let candidates = running.iter().map(candidate).chain(down).collect();
    let plan = MemberPlan::new(candidates, placement, write, layout, Duration::ZERO);
    let usable: Vec<bool> = plan.candidates.iter().map(|one| one.availability == Availability::Up).collect();
    let pieces = plan.assign(&usable);
    plan.tolerance(&pieces).map(|_| plan.split(&pieces))
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::sync::atomic::{AtomicBool, Ordering};

    use bodies::hedge::{Budget, History, Holder, LATE_MIN, Write};
    use futures::FutureExt as _;
    use store::external::Shape;

    use super::*;
    use placement::layout::Roster;

    fn candidate(at: usize, rank_ms: u64) -> Candidate {
        let (member, rank) = (ReplicaId(at as u32 + 1), Some(Duration::from_millis(rank_ms)));
        Candidate {
            member,
            availability: Availability::Up,
            rank,
            response_time: rank,
            write_time: None,
            is_avoided: false,
        }
    }

    /// Replica 1 writes.
    fn plan<'a>(regions: &str, layout: Option<&'a Layout>, each: impl Fn(usize) -> Candidate) -> MemberPlan<'a> {
        let sites = Sites::of_letters(regions, regions.len() as u32 / 2);
        let candidates = (0..sites.holders().len()).rev().map(each).collect();
        MemberPlan::new(
            candidates,
            (sites, &Rule::MEMBERS),
            (ReplicaId(1), PlacementId([0; 16])),
            layout,
            Duration::ZERO,
        )
    }

    #[test]
    fn the_usual_variation_of_flushes_does_not_choose_a_farther_holder() {
        let plan = plan("aaa", None, |at| Candidate {
            response_time: Some(Duration::from_millis([0, 19, 17][at])),
            ..candidate(at, [0, 10, 14][at])
        });
        assert_eq!(plan.split(&plan.assign(&[true; 3])).0, [ReplicaId(1), ReplicaId(2)]);
    }

    #[test]
    fn a_holder_is_avoided_only_if_a_spare_member_would_be_much_faster() {
        let is_avoided = |regions: &str, write_ms: [Option<u64>; 3], spare_response_ms: u64| {
            let each = |at: usize| Candidate {
                write_time: write_ms[at].map(Duration::from_millis),
                ..candidate(at, [0, 2, spare_response_ms][at])
            };
            plan(regions, None, each).candidates[1].is_avoided
        };
        assert!(is_avoided("aaa", [Some(10), Some(150), None], 6));
        assert!(!is_avoided("aba", [Some(10), Some(150), None], 6), "it has the only remote copy");
        assert!(!is_avoided("aaa", [Some(10), Some(150), None], 80), "the spare member is far away");
        assert!(!is_avoided("aaa", [Some(900), Some(900), None], 6), "all disks are slow");
        assert!(!is_avoided("aaa", [Some(10), Some(900), Some(800)], 6), "the writer's link is slow");
    }

    #[tokio::test]
    async fn a_write_waits_for_a_silent_region_until_that_region_is_down() {
        let code = Roster::new(Sites::of_letters("aabbC", 2), 1).layout(&Rule { data: 2, parity: 2, ..Rule::MEMBERS });
        for (regions, layout) in [("aab", None), ("aabbC", None), ("aabbC", code.as_ref())] {
            let (plan, is_cut) = (plan(regions, layout, |at| candidate(at, 1)), AtomicBool::new(false));
            let is_remote = |at: usize| plan.sites.region(plan.candidates[at].member) == "b";
            let availability = |at: usize| match (is_remote(at), is_cut.load(Ordering::Relaxed)) {
                (false, _) => Availability::Up,
                (true, false) => Availability::Slow,
                (true, true) => Availability::Down,
            };
            let put =
                |at: usize, _: Vec<Shape>| if is_remote(at) { pending::<bool>().boxed() } else { ready(true).boxed() };
            let holders =
                plan.candidates.iter().map(|_| Holder { history: History::default(), is_avoided: false }).collect();
            let (budget, margin) = (Budget::default(), Duration::ZERO);
            let mut write = Write {
                holders,
                plan: &plan,
                availability: &availability,
                put: &put,
                budget: &budget,
                len: 1000,
                margin,
            }
            .run();
            assert!(tokio::time::timeout(LATE_MIN * 3, &mut write).await.is_err(), "{regions}");
            is_cut.store(true, Ordering::Relaxed);
            let written = write.await;
            assert!(written.is_safe && plan.is_degraded(&written.stored), "{regions}");
            assert_eq!(plan.split(&written.stored).0.len(), 2, "{regions}");
        }
    }
}
