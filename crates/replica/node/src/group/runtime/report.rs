//! Turns the driver's observations into log lines, metrics and status.

use dace::StreamError;
use driver::{Condition, Lag, Measure, Observation, PeerHealth};

use crate::group::handle::Group;
use crate::metrics::Metrics;
use crate::net::PeerAccount;

const NS_PER_MS: u64 = 1_000_000;

pub(super) fn log(metrics: &Metrics, observation: &Observation) {
    match observation {
        Observation::Started { is_unanimous: false } => {
            tracing::warn!("not all members confirmed that this replica's journal was not rolled back, but enough did");
        }
        Observation::Suspected { peer, has_link, silence_ns } => {
            metrics.suspected();
            tracing::info!(
                %peer,
                has_link,
                silence_ms = silence_ns / NS_PER_MS,
                "a peer is not responding and is suspected"
            );
        }
        Observation::Trusted { peer, was_alive } => {
            if *was_alive {
                metrics.suspected_falsely();
                tracing::info!(%peer, was_there = true, "a suspected peer is responding again");
            } else {
                tracing::info!(%peer, was_there = false, "a peer is connected and responding");
            }
        }
        Observation::ConditionChanged { member, measure } => {
            let (delay_ms, flush_ms) = (measure.delay_ns / NS_PER_MS, measure.flush_ns / NS_PER_MS);
            match measure.condition {
                Condition::Healthy => tracing::info!(%member, "a member no longer counts as slow"),
                Condition::Slow => {
                    tracing::info!(%member, delay_ms, flush_ms, "a member is much slower than the others");
                }
                Condition::Stalled => tracing::warn!(%member, flush_ms, "a member is stalled; check its data disk"),
            }
        }
        Observation::LagChanged(Lag { outpaced: Some(rates), .. }) => tracing::warn!(
            written_bytes_per_s = rates.written,
            received_bytes_per_s = rates.received,
            "this member cannot catch up, because writes arrive faster than its link or its host can take them"
        ),
        Observation::LagChanged(Lag { is_lagging: true, age_ns, .. }) => {
            tracing::warn!(
                lag_ms = age_ns.map(|ns| ns / NS_PER_MS),
                "this member lags behind the others, and is not ready"
            );
        }
        Observation::LagChanged(_) => tracing::info!("this member no longer lags behind the others"),
        Observation::VotesHedged { count } => metrics.add_hedged_votes(*count),
        Observation::PeerRefused { peer, reason } => tracing::warn!(%peer, %reason, "a peer is refused"),
        Observation::StreamFailed { peer, error: StreamError::Behind(behind), .. } => {
            tracing::info!(%peer, cut = %behind.cut, "a peer has trimmed records that are missing here; a snapshot is needed");
        }
        Observation::StreamFailed { peer, error, .. } => {
            tracing::debug!(%peer, reason = %error, "cannot read a peer's journal; trying again");
        }
        Observation::JournalUnreadable { peer, error } => tracing::error!(
            %peer,
            reason = %error,
            "cannot read a peer's journal, so the peer counts as unreachable; a member may have been rolled back to \
             a disk image; see `entangle status`"
        ),
        Observation::RecoveryOverruled => tracing::error!(
            "a recovered write is ordered after newer ones, and may replace them; a member may have been rolled back \
             to a disk image; see docs/troubleshooting.md#writes-that-only-one-member-has"
        ),
        Observation::Disagreement { peer, is_resolved: false } => tracing::error!(
            %peer,
            "ignoring a peer that reports different members for an epoch than this node; one of the two has a \
             damaged data directory, or one from another cluster; compare `entangle cluster nodes` on both"
        ),
        Observation::Disagreement { peer, is_resolved: true } => {
            tracing::info!(%peer, "a peer reports the same members as this node again");
        }
        Observation::SnapshotNeeded { cut } => tracing::info!(%cut, "a snapshot from another member is needed"),
        Observation::LeaseRefused { error, .. } => {
            // The range is not logged, because its bounds are made of object keys.
            tracing::warn!(%error, "cannot request the lease of a key range");
        }
        Observation::ClockJumped { by_ns } => {
            tracing::warn!(by_ms = by_ns / NS_PER_MS, "the wall clock jumped; any read leases of this node have ended");
        }
        Observation::ClockStepped { by_ns } => {
            tracing::warn!(by_ms = by_ns / NS_PER_MS, "the cluster's time followed the members' clocks forward");
        }
        Observation::ClockStepRefused { by_ns } => {
            tracing::warn!(
                by_ms = by_ns / NS_PER_MS,
                "the members' clocks are over 26 hours ahead of the cluster's time, which does not follow; correct them, or restart all members if they are right"
            );
        }
        Observation::ClockFault(Some(_)) => {
            tracing::warn!(
                "this node is not ready, because its clock is far from the other members' clocks; check NTP"
            );
        }
        Observation::ClockFault(None) => tracing::info!("this node's clock no longer keeps it from serving writes"),
        Observation::Started { is_unanimous: true }
        | Observation::HealthUpdated
        | Observation::ClaimsRefused { .. }
        | Observation::ReadContended { .. }
        | Observation::ReadRetried => {}
    }
}

/// Publishes the suspicions and measures for request handlers and for the status.
pub(super) fn publish_health(group: &Group, own: Measure, peers: &[PeerHealth]) {
    let measures = peers.iter().map(|peer| (peer.replica, peer.measure));
    group.links.set_measures([(group.identity.replica, own)].into_iter().chain(measures).collect());
    group.members.set_suspects(peers.iter().filter(|peer| peer.is_suspected).map(|peer| peer.replica).collect());
    group.links.set_unreadable(peers.iter().filter(|peer| peer.is_unreadable).map(|peer| peer.replica).collect());
    let account = |peer: &PeerHealth| PeerAccount {
        replica: peer.replica.0,
        suspected: peer.is_suspected,
        suspicion: peer.phi,
        suspected_after_ms: peer.timeout_ns / NS_PER_MS,
        false_suspicions: peer.false_suspicions,
    };
    group.links.note(peers.iter().map(account).collect());
}
