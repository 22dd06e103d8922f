//! Quorum preference: tells the core which members are nearest, and how far away its quorums are.

use types::ReplicaId;
use types::limits::AHEAD_NS_MAX;

use crate::admission::Deliveries;
use crate::context::Context;
use crate::peers::Peers;

/// How much longer than the one-way latency a proposal may take with `f >= 2`: it is flushed first, and clocks differ.
const PROMISE_SLACK_NS: u64 = 20_000_000;

/// Passes the newest round trips and suspicions to the core. Cores of new epochs learn them this way, too.
pub(crate) fn update<W, R>(context: &mut Context<W, R>, peers: &Peers, deliveries: &Deliveries) {
    let Context { consensus, membership, now, .. } = context;
    for (id, peer) in &peers.by_id {
        consensus.suspect(*now, *id, peer.health.is_suspected);
    }
    for never_linked in consensus.peers().filter(|id| !peers.by_id.contains_key(id)) {
        consensus.suspect(*now, never_linked, true);
    }
    let members = peers.by_id.iter().filter(|(id, _)| membership.has(**id));
    let reachable = members.clone().filter(|(_, peer)| peer.health.is_reachable());
    let longest_ns = reachable.filter_map(|(_, peer)| peer.health.round_trip_ns).max();
    consensus.set_timing_min(longest_ns.and_then(crate::tuning::timing_min));
    let mut members: Vec<_> = members.map(|(id, peer)| (peer.health.round_trip_ns, *id)).collect();
    members.sort_by_key(|(round_trip_ns, id)| (round_trip_ns.is_none(), *round_trip_ns, *id));
    let (round_trips_ns, mut nearest_first): (Vec<_>, Vec<ReplicaId>) = members.into_iter().unzip();
    // A near member behind a narrow link would delay every write.
    nearest_first.sort_by_key(|id| deliveries.is_lagging(now.mono_ns, *id));
    consensus.prefer(&nearest_first);
    let f = usize::try_from(membership.f).unwrap_or(0);
    let (ahead_ns, promise_lag_ns) = distances(membership.members.len(), f, &round_trips_ns);
    consensus.set_distances(ahead_ns, promise_lag_ns);
}

/// How far ahead of the clock proposals for a busy slot begin, and how far promises stay behind it. The round trips are
/// those to the other members, nearest first.
fn distances(n: usize, f: usize, round_trips_ns: &[Option<u64>]) -> (u64, u64) {
    let one_way = |round_trip_ns: u64| (round_trip_ns / 2).min(AHEAD_NS_MAX);
    let fast_quorum = (n / 2 + 1).max(n / 2 + f);
    let farthest_in_quorum = round_trips_ns.get(fast_quorum.saturating_sub(2)).copied().flatten().map_or(0, one_way);
    // A distant coordinator may include this member in its quorum. If this member's promise passes the timestamp of a
    // proposal before the proposal arrives, the coordinator loses the fast path.
    let farthest = round_trips_ns.iter().flatten().copied().max().map_or(0, one_way);
    (farthest_in_quorum, if f >= 2 { farthest + PROMISE_SLACK_NS } else { 0 })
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
        assert_eq!(distances(5, 2, &near), (79 * MS, 115 * MS + PROMISE_SLACK_NS));
        assert_eq!(distances(5, 1, &near), (43 * MS, 0));
        assert_eq!(distances(5, 2, &[ms(25), ms(86), None, None]), (0, 43 * MS + PROMISE_SLACK_NS));
        assert_eq!(distances(1, 0, &[]), (0, 0));
    }
}
