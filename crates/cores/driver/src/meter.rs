//! Renews the members' measures, finds the slow members, and sends the probes.

use dace::SlowMutant;
use types::ReplicaId;
use types::versions::LOGIC_WITH_MEASURES;

use crate::context::Context;
use crate::effect::{Effect, Observation};
use crate::frame::{Frame, Piece, Probe};
use crate::lag::LagMeter;
use crate::measure::flushes::Flushes;
use crate::measure::outliers::{Baseline, HOLD_NS, MARGIN_NS};
use crate::measure::pauses::Pauses;
use crate::measure::probes::Lag;
use crate::measure::{Condition, Measure};
use crate::peers::{Peer, Peers};
use crate::tail::len_of;

const MS: u64 = 1_000_000;

/// A slow member's delay counts this often in its rank, because its worst responses are far above its typical ones.
const SLOW_WEIGHT: u64 = 4;
/// No vote is hedged sooner than this.
const HEDGE_NS_MIN: u64 = 50 * MS;
/// Keeps sums of delays from overflowing, whatever a peer reports.
const DELAY_NS_MAX: u64 = 86_400_000 * MS;
/// A replica whose journal is stalled stops reading its peers' journals after this many bytes, which it holds in memory.
const STALLED_READ_LEN_MAX: usize = 64 << 20;

/// Keeps the measures in [`Peers`] current.
#[derive(Default)]
pub(crate) struct Meter {
    pub(crate) flushes: Flushes,
    pub(crate) pauses: Pauses,
    /// The runtime has found a stall that the journal may not show.
    pub(crate) is_declared_stalled: bool,
    pub(crate) mutant: Option<SlowMutant>,
    usual_flush: Baseline,
    usual_lag: Baseline,
    stalled_until_ns: u64,
    updated_ns: u64,
    probed_ns: u64,
}

impl Meter {
    /// Renews all measures, tells the core and the peers, and hedges late votes.
    pub(crate) fn update<W, R>(&mut self, context: &mut Context<W, R>, peers: &mut Peers, lag: &LagMeter) {
        self.pauses.end_period();
        self.measure_own(context, peers);
        let is_troubled = self.measure_peers(context, peers);
        self.updated_ns = context.now.mono_ns;
        // An older build closes the link on a frame that it does not know.
        let has_probes = context.membership.logic >= LOGIC_WITH_MEASURES && !self.mutates(SlowMutant::Unmeasured);
        if has_probes && context.is_started && context.is_member() && context.membership.members.len() > 1 {
            self.probe(context, peers, lag, is_troubled);
            self.hedge(context, peers);
        }
    }

    /// How much earlier than usual the next update comes. A CPU quota is renewed every 100 ms, and probes at that very interval
    /// could always find a throttled member awake.
    pub(crate) fn jitter_ns<W, R>(&self, context: &mut Context<W, R>) -> u64 {
        if self.probed_ns == 0 { 0 } else { context.entropy.number() % (context.timers.preference_ns / 3 + 1) }
    }

    /// Counts a piece of a peer's journal.
    pub(crate) fn handle_piece(&mut self, piece: &Piece) {
        self.flushes.read_len = self.flushes.read_len.saturating_add(piece.records.iter().map(len_of).sum());
    }

    /// Whether this replica must read no more journals until a flush ends.
    pub(crate) fn is_full(&self) -> bool {
        self.updated_ns < self.stalled_until_ns && self.flushes.read_len > STALLED_READ_LEN_MAX
    }

    fn measure_own<W, R>(&mut self, context: &mut Context<W, R>, peers: &mut Peers) {
        let (now_ns, mut flush_ns) = (context.now.mono_ns, self.flushes.typical_ns());
        if !self.mutates(SlowMutant::IgnoresOutstanding) {
            flush_ns = flush_ns.max(self.flushes.outstanding_ns(now_ns));
            self.detect_stall(now_ns, context.timers.stall_ns);
        }
        // Only the peers can tell, since a member with a bad link sees the same lag to all of them.
        let slow_votes = reachable(context, peers).filter(|(_, peer)| report(peer).finds_slow).count();
        let condition = if self.is_declared_stalled || now_ns < self.stalled_until_ns {
            Condition::Stalled
        } else if 2 * slow_votes > reachable(context, peers).count() {
            Condition::Slow
        } else {
            Condition::Healthy
        };
        let (own, response_ns) = (context.replica, Some(flush_ns));
        let measure = Measure { condition, response_ns, delay_ns: flush_ns, flush_ns, rank_ns: response_ns };
        publish(context, own, &mut peers.own, measure);
    }

    fn detect_stall(&mut self, now_ns: u64, stall_ns: u64) {
        // As of the last update, because the time since then may have been a pause of the process.
        if self.flushes.stuck_ns(self.updated_ns) >= stall_ns {
            self.stalled_until_ns = now_ns + HOLD_NS;
        } else if now_ns.saturating_sub(self.updated_ns) >= stall_ns / 2 {
            self.flushes.resume(now_ns);
        }
    }

    /// Returns whether any delay is unusual.
    fn measure_peers<W, R>(&mut self, context: &mut Context<W, R>, peers: &mut Peers) -> bool {
        let (now_ns, membership) = (context.now.mono_ns, &context.membership);
        let interval_ns_max = context.timers.heartbeat_quiet_ns() + 3 * context.timers.preference_ns;
        let (mut flushes_ns, mut lags_ns, mut found) = (vec![peers.own.flush_ns], vec![0], Vec::new());
        for (id, peer) in &mut peers.by_id {
            if !membership.has(*id) || !context.is_member() || self.mutates(SlowMutant::Unmeasured) {
                (peer.probes, peer.outlier) = Default::default();
            }
            let mut lag = peer.probes.lag(now_ns, peer.health.round_trip_ns, interval_ns_max);
            // The lag that a slow member sees may be its own.
            if peers.own.is_slow() || self.mutates(SlowMutant::IgnoresProbes) {
                lag = Lag { base_ns: lag.base_ns, ..Lag::default() };
            } else if peer.health.is_suspected {
                lag.outstanding_ns = 0;
            }
            let flush_ns = report(peer).flush_ns.min(DELAY_NS_MAX);
            if peer.probes.newest.is_some() {
                flushes_ns.push(flush_ns);
                lags_ns.push(lag.occasional_ns.max(lag.outstanding_ns));
            }
            found.push((*id, peer, flush_ns, lag));
        }
        if !self.mutates(SlowMutant::FixedLimit) {
            self.usual_flush.update(flushes_ns, membership.recovery_size());
            self.usual_lag.update(lags_ns, membership.recovery_size());
        }
        let is_able = |peer: &Peer| peer.health.is_reachable() && !report(peer).is_stalled;
        let able = found.iter().filter(|(id, peer, ..)| membership.has(*id) && is_able(peer)).count();
        let mut spare = (able + usize::from(!peers.own.is_slow())).saturating_sub(membership.recovery_size());
        let mut is_troubled = self.usual_flush.excess_ns(peers.own.flush_ns) > 0;
        // If the group cannot spare all outliers, it does without the slowest.
        found
            .sort_by_key(|(_, peer, ..)| core::cmp::Reverse(peer.measure.delay_ns << u8::from(peer.measure.is_slow())));
        for (id, peer, flush_ns, lag) in found {
            let mut measure = self.compare(context, peer, flush_ns, lag);
            if report(peer).is_stalled {
                (measure.condition, measure.rank_ns) = (Condition::Stalled, Some(DELAY_NS_MAX));
            } else if peer.outlier.is_out && peer.health.has_link && (spare > 0 || !is_able(peer)) {
                spare -= usize::from(is_able(peer));
                measure.condition = Condition::Slow;
            }
            is_troubled |= measure.is_slow()
                || self.usual_lag.excess_ns(lag.worst_ns) > MARGIN_NS / 2
                || lag.occasional_ns > MARGIN_NS;
            publish(context, id, &mut peer.measure, measure);
        }
        is_troubled
    }

    /// Compares a peer's delays with those of the group. The caller sets the condition.
    fn compare<W, R>(&self, context: &Context<W, R>, peer: &mut Peer, flush_ns: u64, lag: Lag) -> Measure {
        let lag_ns = lag.repeated_ns.max(lag.outstanding_ns).min(DELAY_NS_MAX);
        let delay_ns = flush_ns + lag_ns;
        // Silence shows neither that a member is slow nor that it has recovered.
        if !peer.health.is_suspected {
            // The peer's own pauses look like the queue of a full link, so it reports them.
            let pause_ns = if self.mutates(SlowMutant::IgnoresPauses) { 0 } else { report(peer).pause_ns };
            let blamed_ns = lag_ns.min(lag.unexplained_ns.max(pause_ns));
            let percent = self.usual_flush.percent_of_limit(flush_ns).max(self.usual_lag.percent_of_limit(blamed_ns));
            let percent = if delay_ns > context.timers.slow_margin_ns { percent } else { 0 };
            peer.outlier.update(
                context.now.mono_ns,
                percent,
                if self.mutates(SlowMutant::ReturnsAtOnce) { 0 } else { HOLD_NS },
            );
        }
        let penalty_ns = SLOW_WEIGHT * peer.outlier.peak_ns(delay_ns);
        let excess_ns = self.usual_flush.excess_ns(flush_ns) + self.usual_lag.excess_ns(lag_ns);
        let excess_ns = if delay_ns > context.timers.slow_margin_ns { excess_ns } else { 0 };
        Measure {
            condition: Condition::Healthy,
            response_ns: lag.base_ns.map(|base_ns| base_ns.saturating_add(delay_ns)),
            delay_ns,
            flush_ns,
            rank_ns: peer.health.round_trip_ns.map(|ns| ns.saturating_add(excess_ns.max(penalty_ns))),
        }
    }

    /// Sends probes at about every third update, or at each one while a delay is unusual.
    fn probe<W, R>(&mut self, context: &mut Context<W, R>, peers: &mut Peers, lag: &LagMeter, is_troubled: bool) {
        let (now_ns, own) = (context.now.mono_ns, peers.own);
        // Without a flush, an idle member could never show that its disk has recovered.
        let is_blamed = reachable(context, peers).any(|(_, peer)| report(peer).finds_slow);
        let needs_flush = is_blamed && own.flush_ns >= MARGIN_NS / 2 && self.flushes.is_stale(now_ns, HOLD_NS);
        if needs_flush && !self.mutates(SlowMutant::NoDiskProbe) {
            context.consensus.probe_disk();
        }
        if !(is_troubled
            || is_blamed
            || own.is_slow()
            || now_ns >= self.probed_ns + context.timers.preference_ns * 5 / 2)
        {
            return;
        }
        self.probed_ns = now_ns;
        for (id, peer) in &mut peers.by_id {
            if peer.health.has_link && context.membership.has(*id) {
                let probe = Probe {
                    sent_ns: now_ns,
                    flush_ns: own.flush_ns,
                    is_stalled: own.is_stalled(),
                    finds_slow: peer.measure.condition == Condition::Slow,
                    pause_ns: self.pauses.typical_ns(),
                    echo: peer.probes.send(now_ns),
                    progress: lag.progress(context, *id),
                };
                context.emit(Effect::Send(*id, Frame::Probe(probe)));
            }
        }
    }

    /// A vote is late after twice its usual time, plus the time of the slow path that would replace it.
    fn hedge<W, R>(&self, context: &mut Context<W, R>, peers: &Peers) {
        let usual_ns = peers.own.flush_ns + self.usual_flush.0 + self.usual_lag.0;
        let mut responses: Vec<(u64, ReplicaId)> =
            reachable(context, peers).filter_map(|(id, peer)| Some((peer.measure.response_ns?, *id))).collect();
        responses.sort_unstable();
        let last = context.membership.recovery_size().saturating_sub(2);
        let limit_ns = |id: ReplicaId, peer: &Peer| {
            let (substitute_ns, _) = responses.iter().filter(|(_, other)| *other != id).nth(last)?;
            let expected_ns = peer.health.round_trip_ns?.saturating_add(usual_ns);
            Some(expected_ns.saturating_mul(2).saturating_add(*substitute_ns).saturating_add(HEDGE_NS_MIN))
        };
        let limits_ns: Vec<_> =
            peers.by_id.iter().map(|(id, peer)| (*id, limit_ns(*id, peer).unwrap_or(u64::MAX))).collect();
        let count = context.consensus.hedge(context.now, &limits_ns, self.mutant);
        if count > 0 {
            context.observe(Observation::VotesHedged { count });
        }
    }

    pub(crate) fn mutates(&self, mutant: SlowMutant) -> bool {
        self.mutant == Some(mutant)
    }
}

/// Stores a member's measure. The cores of new epochs learn the condition this way, too.
fn publish<W, R>(context: &mut Context<W, R>, member: ReplicaId, stored: &mut Measure, measure: Measure) {
    if core::mem::replace(stored, measure).condition != measure.condition {
        context.observe(Observation::ConditionChanged { member, measure });
    }
    context.consensus.set_slow(context.now, member, measure.is_slow());
}

fn reachable<'a, W, R>(
    context: &'a Context<W, R>,
    peers: &'a Peers,
) -> impl Iterator<Item = (&'a ReplicaId, &'a Peer)> {
    peers.by_id.iter().filter(|(id, peer)| context.membership.has(**id) && peer.health.is_reachable())
}

/// What a peer has last said on its current link.
fn report(peer: &Peer) -> Probe {
    peer.probes.newest.map(|(probe, _)| probe).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_of_the_process_neither_begins_nor_ends_a_stall() {
        let mut meter = Meter::default();
        meter.flushes.begin(0, types::Epoch(1), 1);
        let stalled = [1, 60, 61, 63, 65, 66, 120, 122, 124].map(|second: u64| {
            let now_ns = second * 1_000 * MS;
            meter.detect_stall(now_ns, 5_000 * MS);
            meter.updated_ns = now_ns;
            now_ns < meter.stalled_until_ns
        });
        assert_eq!(stalled, [false, false, false, false, false, true, true, true, true]);
    }
}
