//! Quorum preference: tells the core which members respond soonest, and how far away its quorums are.

use dace::SlowMutant;
use types::limits::AHEAD_NS_MAX;
use types::{Epoch, ReplicaId, Timestamp};

use crate::admission::Deliveries;
use crate::context::Context;
use crate::peers::Peers;

/// How much longer than the one-way latency a proposal may take with `f >= 2`: it is flushed first, and clocks differ.
const PROMISE_SLACK_NS: u64 = 20_000_000;

/// Promises wait for no proposal that is older than this when it is acked. They would hold up the ledger for too long.
const PROPOSAL_AGE_NS_MAX: u64 = 500_000_000;

/// How old proposals have recently been when this replica acked them. Queues and slow flushes add to the distance.
#[derive(Default)]
pub(crate) struct ProposalAge {
    peak_ns: u64,
}

impl ProposalAge {
    /// An ack that the promise has pushed above its proposal shows the present lag, which so grows by the slack.
    pub(crate) fn handle_ack<W, R>(&mut self, context: &Context<W, R>, epoch: Epoch, acked: Timestamp) {
        let Some(core) = context.consensus.core(epoch) else { return };
        let age_ns = core.reading_at(context.now).0.saturating_sub(acked.0);
        if age_ns <= PROPOSAL_AGE_NS_MAX {
            self.peak_ns = self.peak_ns.max(age_ns);
        }
    }

    /// The peak, which then fades a little.
    pub(crate) fn take(&mut self) -> u64 {
        let peak_ns = self.peak_ns;
        self.peak_ns -= peak_ns / 16;
        peak_ns
    }
}

/// Passes the newest round trips and suspicions to the core. Cores of new epochs learn them this way, too. Returns the
/// round trip to the nearest majority, or zero if it is not known.
pub(crate) fn update<W, R>(
    context: &mut Context<W, R>,
    peers: &Peers,
    deliveries: &Deliveries,
    age: &mut ProposalAge,
) -> u64 {
    let Context { consensus, membership, now, .. } = context;
    for (id, peer) in &peers.by_id {
        consensus.suspect(*now, *id, peer.health.is_suspected);
    }
    for never_linked in consensus.peers().filter(|id| !peers.by_id.contains_key(id)) {
        consensus.suspect(*now, never_linked, true);
    }
    let members = peers.by_id.iter().filter(|(id, _)| membership.has(**id));
    let reachable = members.clone().filter(|(_, peer)| peer.health.is_reachable());
    // A commit waits for two flushes. Only the time that all disks need counts, so that one hung disk delays no recovery.
    let flush_ns = reachable.clone().map(|(_, peer)| peer.measure.flush_ns).fold(peers.own.flush_ns, u64::min);
    let longest_ns = reachable.filter_map(|(_, peer)| peer.health.round_trip_ns).max();
    let commit_ns = longest_ns.map(|trip_ns| trip_ns.saturating_add(flush_ns.saturating_mul(2)));
    consensus.set_timing_min(commit_ns.and_then(crate::tuning::timing_min));
    let mut members: Vec<_> = members.collect();
    members.sort_by_key(|(id, peer)| (peer.measure.rank_ns.unwrap_or(u64::MAX), **id));
    let (round_trips_ns, mut nearest_first): (Vec<_>, Vec<ReplicaId>) =
        members.into_iter().map(|(id, peer)| (peer.health.round_trip_ns, *id)).unzip();
    demote_lagging(&mut nearest_first, now.mono_ns, peers, deliveries);
    consensus.prefer(&nearest_first);
    let f = usize::try_from(membership.f).unwrap_or(0);
    let (ahead_ns, promise_lag_ns) = distances(membership.members.len(), f, &round_trips_ns, age.take());
    consensus.set_distances(ahead_ns, promise_lag_ns);
    let last_of_majority = (membership.members.len() / 2).checked_sub(1);
    last_of_majority.and_then(|index| *round_trips_ns.get(index)?).unwrap_or(0)
}

/// A near member behind a narrow link would delay every write, so it moves back. A slow member must not pass it that way.
pub(crate) fn demote_lagging(order: &mut [ReplicaId], now_ns: u64, peers: &Peers, deliveries: &Deliveries) {
    let is_any_lagging = order.iter().any(|id| peers.is_reachable(*id) && deliveries.is_lagging(now_ns, *id));
    let demotes_slow = is_any_lagging && peers.mutant != Some(SlowMutant::PrefersSlowToLagging);
    order.sort_by_key(|id| deliveries.is_lagging(now_ns, *id) || (peers.is_slow(*id) && demotes_slow));
}

/// How far ahead of the clock proposals for a busy slot begin, and how far promises stay behind it. The round trips are
/// those to the other members, nearest first.
fn distances(n: usize, f: usize, round_trips_ns: &[Option<u64>], proposal_age_ns: u64) -> (u64, u64) {
    let one_way = |round_trip_ns: u64| (round_trip_ns / 2).min(AHEAD_NS_MAX);
    let fast_quorum = (n / 2 + 1).max(n / 2 + f);
    let farthest_in_quorum = round_trips_ns.get(fast_quorum.saturating_sub(2)).copied().flatten().map_or(0, one_way);
    // A distant coordinator may include this member in its quorum. If this member's promise passes the timestamp of a
    // proposal before the proposal arrives, the coordinator loses the fast path.
    let farthest = round_trips_ns.iter().flatten().copied().max().map_or(0, one_way);
    (farthest_in_quorum, if f >= 2 { farthest.max(proposal_age_ns) + PROMISE_SLACK_NS } else { 0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    #[test]
    fn promises_wait_for_the_farthest_coordinator_where_proposals_must_be_equal() {
        let ms = |ms| Some(ms * MS);
        // From Frankfurt to Dublin, Virginia, Oregon and Tokyo. Its quorum of four ends at Oregon, but Tokyo's includes it.
        let near = [ms(25), ms(86), ms(158), ms(230)];
        assert_eq!(distances(5, 2, &near, 0), (79 * MS, 115 * MS + PROMISE_SLACK_NS));
        assert_eq!(distances(5, 2, &near, 300 * MS), (79 * MS, 300 * MS + PROMISE_SLACK_NS));
        assert_eq!(distances(5, 1, &near, 300 * MS), (43 * MS, 0));
        assert_eq!(distances(5, 2, &[ms(25), ms(86), None, None], 0), (0, 43 * MS + PROMISE_SLACK_NS));
        assert_eq!(distances(1, 0, &[], 0), (0, 0));
    }
}
