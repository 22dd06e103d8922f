//! Sums up what the autopilot has saved, and suspends the forecasts if deciding takes too long.

/// The time that deciding one range may take.
const DECIDING_NS_MAX: u64 = 5_000_000;
/// Slow rounds in a row that suspend the forecasts. A single one may be a busy machine.
const SLOW_ROUNDS_MAX: u32 = 5;
/// The time constant of the sums.
const TALLIED_ROUNDS: f64 = 300.0;
/// How long a suspension lasts: an hour.
const SUSPENDED_ROUNDS: u32 = 3600;

/// The predicted and the measured cost of the observed requests.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(crate) struct Tally {
    pub(crate) requests: f64,
    /// Without leases and homes.
    pub(crate) off: f64,
    /// Under the choices that were in effect.
    pub(crate) paid: f64,
    /// The requests whose latency was measured, and its sum.
    pub(crate) timed: f64,
    pub(crate) measured: f64,
}

#[derive(Default)]
pub(crate) struct Guard {
    /// Decaying sums over the recent rounds.
    pub(crate) tally: Tally,
    slow_rounds: u32,
    /// The rounds that are left of a suspension.
    suspended_rounds: u32,
}

impl Guard {
    /// Whether every range must keep to its best fixed choice, which is quicker to find.
    pub(crate) fn is_suspended(&self) -> bool {
        self.suspended_rounds > 0
    }

    /// Ends a round. `deciding_ns` is the mean time for a range.
    pub(crate) fn update(&mut self, round: Tally, deciding_ns: u64) {
        let add = |sum: &mut f64, new: f64| *sum += new - *sum / TALLIED_ROUNDS;
        add(&mut self.tally.requests, round.requests);
        add(&mut self.tally.off, round.off);
        add(&mut self.tally.paid, round.paid);
        add(&mut self.tally.timed, round.timed);
        add(&mut self.tally.measured, round.measured);
        self.slow_rounds = if deciding_ns > DECIDING_NS_MAX { self.slow_rounds.saturating_add(1) } else { 0 };
        let is_slow = self.slow_rounds >= SLOW_ROUNDS_MAX;
        self.suspended_rounds = if is_slow { SUSPENDED_ROUNDS } else { self.suspended_rounds.saturating_sub(1) };
    }
}
