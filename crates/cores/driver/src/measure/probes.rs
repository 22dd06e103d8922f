//! Measures a peer's *lag*: how much longer than the link's round trip its consensus loop takes to respond.
//!
//! Each probe echoes the last one from the other side, so one frame serves both directions. Probes pass through a reliable
//! lane and both loops. Lost packets and a starved core therefore delay them, and a peer that receives nothing stops echoing.
//!
//! A link that the members' own traffic fills delays and drops probes too, however healthy the peer is. That lag counts
//! towards the response time, but does not make the peer slow.

use std::collections::VecDeque;

use crate::frame::Probe;

const MS: u64 = 1_000_000;

/// The lag is taken from at most this many round trips, of at most this age.
const SAMPLES_MAX: usize = 24;
const SAMPLE_AGE_NS_MAX: u64 = 4_000 * MS;
/// A lag is repeated if this many of them have it.
const REPEATED_RANK: usize = 4;
/// Probes that arrive closer together than this were held up by the same event, and count once.
const BURST_NS: u64 = 20 * MS;
/// Unanswered probes that are remembered.
const UNANSWERED_MAX: usize = 64;
/// A full link explains this much lag: its queue, and a few retransmissions.
const FULL_LINK_LAG_NS: u64 = 1_000 * MS;
/// It does so for probes that arrive within this time before or after the link is found full.
const FULL_LINK_SPAN_NS: u64 = 1_000 * MS;

/// The probes on one link.
#[derive(Default)]
pub(crate) struct Probes {
    /// The peer's newest probe, and when it arrived.
    pub(crate) newest: Option<(Probe, u64)>,
    /// When the probes that the peer has not echoed yet were sent, oldest first.
    unanswered: VecDeque<u64>,
    /// Recent round trips, oldest first.
    samples: VecDeque<Sample>,
    /// Until when the link counts as full.
    full_until_ns: u64,
}

struct Sample {
    arrived_ns: u64,
    took_ns: u64,
    met_full_link: bool,
}

/// What the probes show of a peer.
#[derive(Clone, Copy, Default)]
pub(crate) struct Lag {
    /// The round trip without delays.
    pub(crate) base_ns: Option<u64>,
    /// The fourth largest recent lag. A few late probes do not raise it, but steady loss does.
    pub(crate) repeated_ns: u64,
    /// The second largest, which is what other members are compared with. The gap keeps common noise from singling one out.
    pub(crate) occasional_ns: u64,
    /// By how much the oldest unanswered probe is overdue.
    pub(crate) outstanding_ns: u64,
    /// The largest lag, including that.
    pub(crate) worst_ns: u64,
    /// The larger of the repeated and the outstanding lag, without what a full link explains.
    pub(crate) unexplained_ns: u64,
}

impl Probes {
    /// Returns false for a probe that a newer one has overtaken.
    pub(crate) fn handle_probe(&mut self, now_ns: u64, probe: Probe) -> bool {
        if self.newest.is_some_and(|(newest, _)| newest.sent_ns >= probe.sent_ns) {
            return false;
        }
        let before = self.newest.replace((probe, now_ns));
        let Some((sent_ns, held_ns)) = probe.echo.filter(|(sent_ns, _)| *sent_ns <= now_ns) else { return true };
        self.unanswered.retain(|at_ns| *at_ns > sent_ns);
        if before.is_none_or(|(_, arrived_ns)| now_ns >= arrived_ns + BURST_NS) {
            if self.samples.len() == SAMPLES_MAX {
                self.samples.pop_front();
            }
            let took_ns = (now_ns - sent_ns).saturating_sub(held_ns);
            self.samples.push_back(Sample { arrived_ns: now_ns, took_ns, met_full_link: sent_ns < self.full_until_ns });
        }
        true
    }

    pub(crate) fn handle_full_link(&mut self, now_ns: u64) {
        self.full_until_ns = now_ns + FULL_LINK_SPAN_NS;
        let recent = self.samples.iter_mut().filter(|sample| now_ns < sample.arrived_ns + FULL_LINK_SPAN_NS);
        recent.for_each(|sample| sample.met_full_link = true);
    }

    /// A probe is sent. Returns its echo.
    pub(crate) fn send(&mut self, now_ns: u64) -> Option<(u64, u64)> {
        // A peer that sends no probes yet, because it is starting, owes no echo.
        let (newest, arrived_ns) = self.newest?;
        if self.unanswered.len() < UNANSWERED_MAX {
            self.unanswered.push_back(now_ns);
        }
        Some((newest.sent_ns, now_ns.saturating_sub(arrived_ns)))
    }

    /// `round_trip_ns` is the link's own measurement. A working peer sends a probe at least every `interval_ns_max`.
    pub(crate) fn lag(&self, now_ns: u64, round_trip_ns: Option<u64>, interval_ns_max: u64) -> Lag {
        let recent = self.samples.iter().filter(|sample| now_ns < sample.arrived_ns + SAMPLE_AGE_NS_MAX);
        let mut sorted: Vec<u64> = recent.clone().map(|sample| sample.took_ns).collect();
        sorted.sort_unstable();
        let base_ns = sorted.first().copied().into_iter().chain(round_trip_ns).min();
        // Long paths have more jitter.
        let beyond =
            |took_ns: u64| base_ns.map_or(0, |base_ns| took_ns.saturating_sub(base_ns).saturating_sub(base_ns / 16));
        let largest = |rank: usize| sorted.iter().nth_back(rank - 1).copied().map_or(0, beyond);
        let expected_ns =
            self.newest.map_or(0, |(_, arrived_ns)| arrived_ns.max(now_ns.saturating_sub(interval_ns_max)));
        let outstanding_ns = self.unanswered.front().map_or(0, |sent_ns| beyond(expected_ns.saturating_sub(*sent_ns)));
        let unexplained = |lag_ns: u64, is_full: bool| lag_ns.saturating_sub(u64::from(is_full) * FULL_LINK_LAG_NS);
        let mut rests_ns: Vec<u64> =
            recent.map(|sample| unexplained(beyond(sample.took_ns), sample.met_full_link)).collect();
        rests_ns.sort_unstable();
        let meets_full_link = self.unanswered.front().is_some_and(|sent_ns| *sent_ns < self.full_until_ns);
        let repeated_rest_ns = rests_ns.iter().nth_back(REPEATED_RANK - 1).copied().unwrap_or(0);
        Lag {
            base_ns,
            unexplained_ns: repeated_rest_ns.max(unexplained(outstanding_ns, meets_full_link)),
            repeated_ns: largest(REPEATED_RANK),
            occasional_ns: largest(2),
            outstanding_ns,
            worst_ns: largest(1).max(outstanding_ns),
        }
    }
}
