//! Moving averages of one key range's load, over several time scales.

use crate::latency::{Load, ratio};
use crate::optimizer::Parameters;

/// The average that the optimizer uses. The others are inputs of the model.
pub(crate) const TUNED: usize = 0;
/// The newest round alone.
pub(crate) const LAST: usize = 1;
/// The round before it alone.
pub(crate) const PREVIOUS: usize = 2;
pub(crate) const FAST: usize = 3;
pub(crate) const MEDIUM: usize = 4;
pub(crate) const SLOW: usize = 5;
pub(crate) const VIEWS: usize = 6;

const SLOW_ROUNDS: f64 = 40.0;
/// After this many rounds without a request, a lease or a home is given up.
const IDLE_ROUNDS: u32 = 120;
/// Recent requests that a new lease or home needs, so that an occasional request causes no decision.
const EVIDENCE_MIN: f64 = 8.0;

/// What is known of the load of one key range.
#[derive(Clone, PartialEq, Debug)]
pub struct Forecast {
    pub(crate) parameters: Parameters,
    pub(crate) views: [Load; VIEWS],
    /// How much the fast and the medium average have differed lately, from 0 to 1.
    pub(crate) volatility: f64,
    /// Rounds since each member's last read.
    since_read: Vec<u32>,
    since_write: u32,
}

impl Forecast {
    /// A range that has had no requests at any of `members`.
    #[must_use]
    pub fn new(members: usize, parameters: Parameters) -> Self {
        let views = core::array::from_fn(|_| Load::idle(members));
        Self { parameters, views, volatility: 0.0, since_read: vec![0; members], since_write: 0 }
    }

    /// Adds the load of one round.
    pub fn update(&mut self, load: &Load) {
        self.views.swap(LAST, PREVIOUS);
        let tuned = self.parameters.smoothing_rounds;
        for (view, rounds) in [(TUNED, tuned), (LAST, 1.0), (FAST, 3.0), (MEDIUM, 10.0), (SLOW, SLOW_ROUNDS)] {
            let approach = |average: &mut f64, new: f64| *average += (new - *average) / rounds;
            let view = &mut self.views[view];
            view.reads.iter_mut().zip(&load.reads).for_each(|(average, new)| approach(average, *new));
            view.writes.iter_mut().zip(&load.writes).for_each(|(average, new)| approach(average, *new));
            approach(&mut view.conflicts, load.conflicts);
            approach(&mut view.write_pairs, load.write_pairs);
            approach(&mut view.read_pairs, load.read_pairs);
        }
        let (fast, medium) = (&self.views[FAST], &self.views[MEDIUM]);
        let pairs = fast.reads.iter().zip(&medium.reads).chain(fast.writes.iter().zip(&medium.writes));
        let distance = pairs.map(|(fast, medium)| (fast - medium).abs()).sum();
        self.volatility += (ratio(distance, fast.requests() + medium.requests()) - self.volatility) / SLOW_ROUNDS;
        let tick = |since: u32, rate: f64| if rate > 0.0 { 0 } else { since.saturating_add(1) };
        self.since_read.iter_mut().zip(&load.reads).for_each(|(since, reads)| *since = tick(*since, *reads));
        self.since_write = tick(self.since_write, load.writes.iter().sum());
    }

    /// Roughly the requests of the last minute.
    pub(crate) fn recent_requests(&self) -> f64 {
        self.views[SLOW].requests() * SLOW_ROUNDS
    }

    pub(crate) fn is_reading(&self, member: usize) -> bool {
        self.since_read[member] < IDLE_ROUNDS
    }

    pub(crate) fn is_written(&self) -> bool {
        self.since_write < IDLE_ROUNDS
    }

    pub(crate) fn is_idle(&self) -> bool {
        !self.is_written() && !(0..self.since_read.len()).any(|member| self.is_reading(member))
    }

    pub(crate) fn justifies_lease(&self, member: usize) -> bool {
        self.views[SLOW].reads[member] * SLOW_ROUNDS >= EVIDENCE_MIN
    }

    pub(crate) fn justifies_home(&self) -> bool {
        self.views[SLOW].writes.iter().sum::<f64>() * SLOW_ROUNDS >= EVIDENCE_MIN
    }
}
