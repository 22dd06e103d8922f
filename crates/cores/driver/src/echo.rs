//! Chooses between the fast path and echo commit, and the members for the latter.
//!
//! An echo travels from one member of the quorum to another, so a coordinator needs the round trips between its peers.
//! Members therefore send each other their own measurements.

use std::collections::BTreeMap;

use dace::{LOGIC_WITH_ECHO, Membership};
use types::ReplicaId;

use crate::context::Context;
use crate::frame::Frame;
use crate::peers::Peers;

/// An unchanged set of reachable members is reported at this multiple of the interval between notices.
const NOTICES_PER_REPORT: u64 = 4;

/// The round trips that members report.
#[derive(Default)]
pub(crate) struct RoundTrips {
    /// The newest report of each member.
    reported: BTreeMap<ReplicaId, Vec<(ReplicaId, u64)>>,
    /// The members in this replica's last report, and when to repeat it.
    named: Vec<ReplicaId>,
    due_ns: u64,
}

impl RoundTrips {
    pub(crate) fn handle_report(&mut self, membership: &Membership, from: ReplicaId, report: Vec<(ReplicaId, u64)>) {
        self.reported.insert(from, report);
        self.reported.retain(|id, _| membership.has(*id));
    }

    /// How much farther `to` is from the member `from` than that member's nearest majority; zero if it has not reported.
    pub(crate) fn beyond_majority_ns(&self, membership: &Membership, from: ReplicaId, to: ReplicaId) -> u64 {
        let Some(report) = self.reported.get(&from) else { return 0 };
        let trips = || report.iter().map(|(_, round_trip_ns)| *round_trip_ns);
        let reaches_majority = |ns: &u64| trips().filter(|other| other <= ns).count() >= membership.members.len() / 2;
        let majority_ns = trips().filter(reaches_majority).min().unwrap_or(u64::MAX);
        report.iter().find(|(id, _)| *id == to).map_or(0, |(_, ns)| ns.saturating_sub(majority_ns))
    }

    /// Reports this replica's round trips if that is due, and tells the core how to commit. Without echoes, only the holders of
    /// the autopilot's leases need the report.
    pub(crate) fn update<W, R>(&mut self, context: &mut Context<W, R>, peers: &Peers, has_holders: bool) {
        let membership = &context.membership;
        let is_needed = membership.f >= 2 || has_holders;
        // An older build closes the link on a frame that it does not know.
        if !is_needed || membership.logic < LOGIC_WITH_ECHO || !context.is_member() || !context.is_started {
            return;
        }
        let reachable = peers.by_id.iter().filter(|(id, peer)| membership.has(**id) && peer.health.is_reachable());
        let own: Vec<(ReplicaId, u64)> =
            reachable.filter_map(|(id, peer)| Some((*id, peer.measure.rank_ns?))).collect();
        if membership.f >= 2 {
            let others = self.choose(membership, &own, context.timers.echo_margin_ns);
            context.consensus.prefer_echo(&others);
        }

        let named: Vec<ReplicaId> = own.iter().map(|(id, _)| *id).collect();
        if context.is_due(&mut self.due_ns, NOTICES_PER_REPORT * context.timers.notice_ns) || named != self.named {
            named.iter().for_each(|to| peers.send(context, *to, Frame::RoundTrips(own.clone())));
            self.named = named;
        }
    }

    /// The other members of the echo quorum, or none if the fast path is about as quick.
    fn choose(&self, membership: &Membership, own: &[(ReplicaId, u64)], margin_ns: u64) -> Vec<ReplicaId> {
        let reported = |from: ReplicaId, to: ReplicaId| {
            self.reported.get(&from)?.iter().find(|(id, _)| *id == to).map(|(_, round_trip_ns)| *round_trip_ns)
        };
        let between = |a, b| Some(reported(a, b)?.max(reported(b, a)?));
        let path = commit_path((membership.members.len(), membership.f as usize), own, margin_ns, between);
        path.map(|path| path.echo_quorum).unwrap_or_default()
    }
}

/// How a coordinator commits a write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CommitPath<M> {
    /// The other members of its echo quorum; empty on the fast path.
    pub echo_quorum: Vec<M>,
    /// The time that the commit spends in the network.
    pub network_ns: u64,
}

/// Chooses the path of a coordinator in a group of `n` members, of which `f` may fail. Echoes must be quicker than the fast
/// path by `margin_ns`. Returns `None` if neither quorum is reachable.
///
/// `others` and `between` are as for [`nearest_echo_quorum`].
pub fn commit_path<M: Copy>(
    (n, f): (usize, usize),
    others: &[(M, u64)],
    margin_ns: u64,
    between: impl Fn(M, M) -> Option<u64>,
) -> Option<CommitPath<M>> {
    // The coordinator is the nearest member of its own quorum.
    let mut nearest: Vec<u64> = others.iter().map(|(_, round_trip_ns)| *round_trip_ns).chain([0]).collect();
    nearest.sort_unstable();
    let fast_ns = nearest.get(n / 2 + f.max(1) - 1).copied();
    let echo = if f >= 2 { nearest_echo_quorum(others, n / 2, between) } else { None };
    let echo = echo.filter(|(_, echo_ns)| fast_ns.is_none_or(|fast_ns| echo_ns.saturating_add(margin_ns) <= fast_ns));
    let (echo_quorum, network_ns) = echo.or_else(|| Some((Vec::new(), fast_ns?)))?;
    Some(CommitPath { echo_quorum, network_ns })
}

/// Picks `count` members for a coordinator's echo quorum. Returns them with the network time of a commit, which is the
/// longest trip from the coordinator through two of them and back.
///
/// `others` are the candidates with their round trips from the coordinator. `between` gives the round trip between two of
/// them, or `None` if they cannot reach each other. The result is the best one for two members, and greedy for more.
pub fn nearest_echo_quorum<M: Copy>(
    others: &[(M, u64)],
    count: usize,
    between: impl Fn(M, M) -> Option<u64>,
) -> Option<(Vec<M>, u64)> {
    let grow = |mut next: usize| {
        // Each candidate with its round trip, and its longest trip through one of the chosen members.
        let mut candidates: Vec<(M, u64, u64)> = others.iter().map(|(member, ns)| (*member, *ns, *ns)).collect();
        let (mut chosen, mut longest_ns) = (Vec::with_capacity(count), 0);
        loop {
            let (member, member_ns, trip_ns) = candidates.remove(next);
            chosen.push(member);
            longest_ns = trip_ns.max(longest_ns);
            if chosen.len() >= count {
                return Some((chosen, longest_ns));
            }
            candidates.retain_mut(|(other, other_ns, trip_ns)| {
                let Some(between_ns) = between(member, *other) else { return false };
                *trip_ns = (*trip_ns).max(member_ns.saturating_add(between_ns).saturating_add(*other_ns) / 2);
                true
            });
            next = (0..candidates.len()).min_by_key(|at| candidates[*at].2)?;
        }
    };
    (0..others.len()).filter_map(grow).min_by_key(|(_, longest_ns)| *longest_ns)
}

#[cfg(test)]
mod tests {
    use types::Epoch;

    use super::*;

    /// Virginia, Dublin, Tokyo, Oregon and Frankfurt.
    const AWS: [[u64; 5]; 5] = [
        [0, 70, 152, 72, 86],
        [70, 0, 204, 127, 24],
        [152, 204, 0, 101, 244],
        [72, 127, 101, 0, 158],
        [86, 24, 244, 158, 0],
    ];

    /// The echo quorum of a member, where `round_trip` gives `None` for a link that is down.
    fn choice(of: u32, round_trip: impl Fn(u32, u32) -> Option<u64>) -> Vec<u32> {
        let membership = Membership {
            epoch: Epoch(1),
            members: (0..5).map(ReplicaId).collect(),
            f: 2,
            logic: 5,
            entry: None,
            arbiters: Vec::new(),
        };
        let report = |from: u32| -> Vec<_> {
            (0..5).filter(|to| *to != from).filter_map(|to| Some((ReplicaId(to), round_trip(from, to)?))).collect()
        };
        let mut round_trips = RoundTrips::default();
        (0..5).for_each(|from| round_trips.handle_report(&membership, ReplicaId(from), report(from)));
        round_trips.choose(&membership, &report(of), 2).into_iter().map(|id| id.0).collect()
    }

    fn aws(a: u32, b: u32) -> Option<u64> {
        Some(AWS[a as usize][b as usize])
    }

    #[test]
    fn a_coordinator_takes_the_quicker_mode() {
        assert_eq!(choice(1, aws), [0, 4], "90 ms around the triangle against 127 ms to Oregon");
        assert_eq!(choice(2, aws), [0, 3]);
        assert_eq!(choice(0, aws), [0; 0], "86 ms to its third nearest peer");
        assert_eq!(choice(1, |_, _| Some(1)), [0; 0], "in one data centre the additional flush costs more");
    }

    #[test]
    fn members_that_cannot_reach_each_other_are_not_paired() {
        let one_way = |a, b| aws(a, b).filter(|_| (a, b) != (0, 3));
        assert_eq!(choice(2, one_way), [0; 0]);
    }

    #[test]
    fn without_a_fast_quorum_every_coordinator_uses_echoes() {
        assert_eq!(choice(0, |a, b| aws(a, b).filter(|_| a < 3 && b < 3)), [1, 2]);
    }
}
