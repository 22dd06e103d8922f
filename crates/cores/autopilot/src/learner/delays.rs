//! The delays between the members, without the noise of busy machines.
//!
//! Queueing only ever adds to a round trip, so the least of the last few measurements is the best estimate.

use std::collections::VecDeque;

use crate::latency::{Member, Network};

const KEPT_ROUNDS: usize = 5;
/// The time constant with which a jump in the estimates is forgotten.
const NOISE_ROUNDS: f64 = 300.0;

/// The network that the learned policy assumes.
#[derive(Clone, Debug)]
pub(crate) struct Delays {
    pub(crate) network: Network,
    /// Whether a round trip or a member has clearly changed in this round.
    pub(super) has_changed: bool,
    /// The largest recent jump of an estimate.
    noise_ms: f64,
    recent: VecDeque<Vec<Vec<f64>>>,
    /// The network at the last clear change.
    reference: Network,
}

impl Default for Delays {
    fn default() -> Self {
        let network = Network::new(Vec::new(), 0, Vec::new());
        Self { reference: network.clone(), network, has_changed: false, noise_ms: 0.0, recent: VecDeque::new() }
    }
}

impl Delays {
    /// What a write through a home must save if nothing but the delays speaks for it. It takes two legs, each with an error.
    pub(super) fn detour_ms(&self) -> f64 {
        // The first estimates rest on too few measurements.
        if self.recent.len() < KEPT_ROUNDS { 1e4 } else { 2.0 + 2.0 * self.noise_ms }
    }

    pub(crate) fn update(&mut self, measured: &Network) {
        self.recent.truncate(if measured.size() == self.network.size() { KEPT_ROUNDS - 1 } else { 0 });
        let mut least = measured.round_trips_ms.clone();
        for earlier in &self.recent {
            least.iter_mut().flatten().zip(earlier.iter().flatten()).for_each(|(least, ms)| *least = least.min(*ms));
        }
        self.recent.push_front(measured.round_trips_ms.clone());
        let jumps = least.iter().flatten().zip(self.network.round_trips_ms.iter().flatten());
        let faded_ms = self.noise_ms - self.noise_ms / NOISE_ROUNDS;
        self.noise_ms = jumps.map(|(now, then)| (now - then).abs()).fold(faded_ms, f64::max);
        self.network = Network::new(measured.members.clone(), measured.faults, least);
        let (now, then) = (&self.network, &self.reference);
        let mut round_trips = now.round_trips_ms.iter().flatten().zip(then.round_trips_ms.iter().flatten());
        self.has_changed = round_trips.any(|(now, then)| (now - then).abs() > 10.0 + 0.3 * then)
            || !now.members.iter().map(Member::is_available).eq(then.members.iter().map(Member::is_available));
        if self.has_changed {
            self.reference = self.network.clone();
        }
    }
}
