//! The delays between the members, without the noise of busy machines.
//!
//! Queueing only ever adds to a round trip, so the least of the last few measurements is the best estimate.

use std::collections::VecDeque;

use crate::latency::Network;

const KEPT_ROUNDS: usize = 5;

/// The network that the learned policy assumes.
#[derive(Clone, Debug)]
pub(crate) struct Delays {
    pub(crate) network: Network,
    /// Whether a round trip or a member has clearly changed in this round.
    pub(super) has_changed: bool,
    recent: VecDeque<Vec<Vec<f64>>>,
    /// The network at the last clear change.
    reference: Network,
}

impl Default for Delays {
    fn default() -> Self {
        let network = Network::new(Vec::new(), 0, Vec::new());
        Self { reference: network.clone(), network, has_changed: false, recent: VecDeque::new() }
    }
}

impl Delays {
    pub(crate) fn update(&mut self, measured: &Network) {
        self.recent.truncate(if measured.size() == self.network.size() { KEPT_ROUNDS - 1 } else { 0 });
        let mut least = measured.round_trips_ms.clone();
        for earlier in &self.recent {
            least.iter_mut().flatten().zip(earlier.iter().flatten()).for_each(|(least, ms)| *least = least.min(*ms));
        }
        self.recent.push_front(measured.round_trips_ms.clone());
        self.network = Network::new(measured.members.clone(), measured.faults, least);
        let (now, then) = (&self.network, &self.reference);
        let mut round_trips = now.round_trips_ms.iter().flatten().zip(then.round_trips_ms.iter().flatten());
        self.has_changed = round_trips.any(|(now, then)| (now - then).abs() > 10.0 + 0.3 * then)
            || !now.members.iter().map(|member| member.is_up).eq(then.members.iter().map(|member| member.is_up));
        if self.has_changed {
            self.reference = self.network.clone();
        }
    }
}
