//! Moving averages of one key range's load, over several time scales.

use crate::latency::Load;

/// The average that the optimizer uses.
pub(crate) const TUNED: usize = 0;
/// The newest round alone.
pub(crate) const LAST: usize = 1;
pub(crate) const MEDIUM: usize = 2;
pub(crate) const SLOW: usize = 3;
const VIEWS: usize = 4;

/// The best time constant in a grid search on the training families `Phases`, `OnOff` and `Steady`.
const TUNED_ROUNDS: f64 = 5.0;
const SLOW_ROUNDS: f64 = 40.0;
/// After this many rounds without a request, a lease or a home is given up.
const IDLE_ROUNDS: u32 = 120;
/// Recent requests that a new lease or home needs, so that an occasional request causes no decision.
pub(crate) const EVIDENCE_MIN: f64 = 8.0;

/// What is known of the load of one key range.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Forecast {
    pub(crate) views: [Load; VIEWS],
    /// Rounds since each member's last read.
    since_read: Vec<u32>,
    since_write: u32,
}

impl Forecast {
    /// A range that has had no requests at any of `members`.
    pub(crate) fn new(members: usize) -> Self {
        let views = core::array::from_fn(|_| Load::idle(members));
        Self { views, since_read: vec![0; members], since_write: 0 }
    }

    /// Adds the load of one round.
    pub(crate) fn update(&mut self, load: &Load) {
        for (view, rounds) in [(TUNED, TUNED_ROUNDS), (LAST, 1.0), (MEDIUM, 10.0), (SLOW, SLOW_ROUNDS)] {
            let approach = |average: &mut f64, new: f64| *average += (new - *average) / rounds;
            let view = &mut self.views[view];
            view.reads.iter_mut().zip(&load.reads).for_each(|(average, new)| approach(average, *new));
            view.writes.iter_mut().zip(&load.writes).for_each(|(average, new)| approach(average, *new));
            approach(&mut view.conflicts, load.conflicts);
            approach(&mut view.write_pairs, load.write_pairs);
            approach(&mut view.read_pairs, load.read_pairs);
        }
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
