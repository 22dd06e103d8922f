//! Takes control from the learned policy if it is slow, or does worse than the optimizer would.

/// The time that the learned policy may take for one range.
const DECIDING_NS_MAX: u64 = 5_000_000;
/// Slow rounds in a row that suspend it. A single one may be a busy machine.
const SLOW_ROUNDS_MAX: u32 = 5;
/// The time constant of the comparison with the optimizer.
const COMPARED_ROUNDS: f64 = 300.0;
/// Rounds with requests before the comparison counts.
const COMPARED_ROUNDS_MIN: u32 = 60;
/// The learned policy may cost this much more than the optimizer.
const TOLERANCE: f64 = 1.05;
/// And this many milliseconds more in total, so that a few requests prove nothing.
const SLACK_MS: f64 = 5_000.0;
/// And this many standard deviations of the difference, because with few requests either policy can be lucky.
const SLACK_DEVIATIONS: f64 = 3.0;
/// How long a suspension lasts: an hour.
const SUSPENDED_ROUNDS: u32 = 3600;

/// Why the optimizer decides instead of the learned policy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fallback {
    /// Deciding took too long.
    Slow,
    /// Its choices cost more than the optimizer's would have.
    Worse,
}

impl Fallback {
    /// The name in JSON and metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Slow => "slow",
            Self::Worse => "worse",
        }
    }
}

/// The predicted cost of the observed requests under each policy's choices.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(crate) struct Tally {
    pub(crate) requests: f64,
    pub(crate) off: f64,
    pub(crate) optimizer: f64,
    pub(crate) learned: f64,
    /// What the comparison leaves out of `learned`: the price of the decisions that only the optimizer makes, and the
    /// loss in barred ranges, where the measurements may have contradicted the prediction.
    pub(crate) excused: f64,
    /// The requests whose latency was measured, and its sum.
    pub(crate) timed: f64,
    pub(crate) measured: f64,
}

#[derive(Default)]
pub(crate) struct Guard {
    /// Decaying sums over the recent rounds.
    pub(crate) tally: Tally,
    /// The decaying sum of the squared differences between the policies.
    variance: f64,
    compared_rounds: u32,
    slow_rounds: u32,
    /// The reason, and the rounds left.
    suspension: Option<(Fallback, u32)>,
}

impl Guard {
    pub(crate) fn suspension(&self) -> Option<Fallback> {
        self.suspension.map(|(reason, _)| reason)
    }

    /// Ends a round. `deciding_ns` is the learned policy's mean time for a range.
    pub(crate) fn update(&mut self, round: Tally, deciding_ns: u64) {
        let add = |sum: &mut f64, new: f64| *sum += new - *sum / COMPARED_ROUNDS;
        add(&mut self.tally.requests, round.requests);
        add(&mut self.tally.off, round.off);
        add(&mut self.tally.optimizer, round.optimizer);
        add(&mut self.tally.learned, round.learned);
        add(&mut self.tally.excused, round.excused);
        add(&mut self.tally.timed, round.timed);
        add(&mut self.tally.measured, round.measured);
        self.variance += (round.learned - round.optimizer).powi(2) - 2.0 * self.variance / COMPARED_ROUNDS;
        self.compared_rounds = self.compared_rounds.saturating_add(u32::from(round.requests > 0.0));
        self.slow_rounds = if deciding_ns > DECIDING_NS_MAX { self.slow_rounds + 1 } else { 0 };
        self.suspension = self.suspension.and_then(|(reason, left)| Some((reason, left.checked_sub(1)?)));
        let slack = SLACK_MS + SLACK_DEVIATIONS * self.variance.sqrt();
        let is_worse = self.tally.learned - self.tally.excused > self.tally.optimizer * TOLERANCE + slack;
        if self.slow_rounds >= SLOW_ROUNDS_MAX {
            self.suspension = Some((Fallback::Slow, SUSPENDED_ROUNDS));
        } else if is_worse && self.compared_rounds >= COMPARED_ROUNDS_MIN && self.suspension.is_none() {
            self.suspension = Some((Fallback::Worse, SUSPENDED_ROUNDS));
        }
    }
}
