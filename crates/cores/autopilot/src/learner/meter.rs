//! Compares the measured latencies of a key range with the predicted ones.
//!
//! A difference has two possible causes. The model may misjudge contention, which depends on the choice and is corrected
//! by a factor. Or the machines add a delay, which is assumed to be the same under every choice. So a busy machine does
//! not make the other choices look better, and without contention the corrections change no decision.

use crate::latency::{Choice, Correction, Cost, Load, Network, Position, ratio};
use crate::observer::Timings;

const PRIOR: f64 = Correction::PRIOR.conflicts;
const FACTOR_RANGE: (f64, f64) = (0.25, 2.0);
/// The expected standard deviations of a factor, of the machines' delay, and of one request's latency.
const FACTOR_SPREAD: f64 = 0.4;
const DELAY_SPREAD_MS: f64 = 10.0;
const REQUEST_SPREAD_MS: f64 = 100.0;
const DECAY: f64 = 1.0 - 1.0 / 60.0;
/// Rounds after a change in which requests from before it still end, and dropped leases still run.
const TRANSITION_ROUNDS: u32 = 2;
/// The most that a round's excess counts, as a multiple of its highest predicted cost, so that one stall of the whole
/// cluster does not use up a range's credit. At 1, local reads could never measure worse than having no lease.
const EXCESS_MAX: f64 = 2.0;

#[derive(Clone, Debug, Default)]
pub(super) struct Meter {
    /// For reads and for writes.
    pub(super) fits: [Fit; 2],
    /// The latest change of the choice.
    pub(super) outcome: Option<Outcome>,
    /// How much more the last round cost than predicted, beyond the machines' delay. `None` without timed requests.
    pub(super) excess: Option<f64>,
    /// Whether any round has had timed requests. The rounds of a trace have none.
    pub(super) has_timings: bool,
    /// The predicted mean latency of the newest reads and writes. The slowest of them end in the next round, which may
    /// have no new ones.
    predicted_ms: [f64; 2],
    /// The highest predicted cost of the last round, and of the round before.
    highest: [f64; 2],
    /// For reads and for writes, the rounds that were measured since the last one without leases and home.
    placed_rounds: [i32; 2],
}

/// Decaying sums over the timed requests of one kind.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Fit {
    pub(super) requests: f64,
    /// The predicted cost of contention, before the correction.
    pub(super) contention: f64,
    /// The measured cost, less the predicted cost without contention.
    pub(super) surplus: f64,
    /// The requests without leases and home, and their measured cost less the corrected prediction.
    pub(super) plain_requests: f64,
    pub(super) plain_delay: f64,
}

/// What a change was expected to save, and what it has saved.
#[derive(Clone, Copy, Debug)]
pub(super) struct Outcome {
    pub(super) previous: Choice,
    /// Per request.
    pub(super) predicted_ms: f64,
    /// The timed requests since the change took effect.
    pub(super) requests: f64,
    pub(super) measured: f64,
    /// What the previous choice would have cost for them.
    pub(super) avoided: f64,
}

impl Meter {
    pub(super) fn correction(&self) -> Correction {
        Correction { read_waits: self.fits[0].factor(), conflicts: self.fits[1].factor(), ..Correction::PRIOR }
    }

    /// Adds a round.
    pub(super) fn update(&mut self, network: &Network, load: &Load, timings: Timings, position: Position) {
        let (correction, is_settled) = (self.correction(), position.age >= TRANSITION_ROUNDS);
        let Cost { reads, writes } = network.corrected_round_cost(load, position, correction);
        for ((mean_ms, rate), cost) in self.predicted_ms.iter_mut().zip(rates(load)).zip([reads, writes]) {
            *mean_ms = if rate > 0.0 { cost / rate } else { *mean_ms };
        }
        let lingering = self.outcome.filter(|_| !is_settled).map_or(0, |outcome| outcome.previous.holders);
        let dearest = Choice { holders: position.choice.holders | lingering, ..position.choice };
        let cost = |choice| network.corrected_cost(load, choice, correction).total();
        self.highest = [cost(dearest).max(cost(Choice::default())), self.highest[0]];
        // The rounds around a change count too: a load that causes a change every few seconds has no others.
        let is_plain = is_settled && position.choice == Choice::default();
        let is_timed = timings.iter().any(|(requests, _)| *requests > 0.0);
        self.has_timings |= is_timed;
        self.excess = is_timed.then(|| if is_plain { 0.0 } else { self.excess_of(timings) });
        if is_settled {
            self.fit(network, load, timings, position.choice);
        }
    }

    fn excess_of(&self, timings: Timings) -> f64 {
        let kinds = timings.into_iter().zip(self.predicted_ms).zip(&self.fits);
        let excess =
            kinds.map(|(((requests, measured), mean_ms), fit)| measured - (mean_ms + fit.delay_ms()) * requests);
        let highest = self.highest[0].max(self.highest[1]);
        excess.sum::<f64>().max(-highest).min(EXCESS_MAX * highest)
    }

    /// Learns from a round that a single choice has served.
    fn fit(&mut self, network: &Network, load: &Load, timings: Timings, choice: Choice) {
        let rates = rates(load);
        let means = |choice: Choice, correction: Correction| {
            let Cost { reads, writes } = network.corrected_cost(load, choice, correction);
            [ratio(reads, rates[0]), ratio(writes, rates[1])]
        };
        let correction = self.correction();
        let unscaled = Correction { home_conflicts: 0.0, ..Correction::NONE };
        let [free, contended, corrected] = [Correction::UNCONTENDED, unscaled, correction].map(|by| means(choice, by));
        let avoided = means(self.outcome.map_or(choice, |outcome| outcome.previous), correction);
        for (kind, (fit, (requests, measured))) in self.fits.iter_mut().zip(timings).enumerate() {
            if requests <= 0.0 || rates[kind] <= 0.0 {
                continue;
            }
            let add = |sum: &mut f64, new: f64| *sum = *sum * DECAY + new;
            // A home hides the conflicts between writes.
            if kind == 0 || choice.home.is_none() {
                add(&mut fit.requests, requests);
                add(&mut fit.contention, (contended[kind] - free[kind]) * requests);
                add(&mut fit.surplus, measured - free[kind] * requests);
            }
            if choice == Choice::default() {
                // The machines' delay may have changed while it could not be measured.
                let kept = DECAY * DECAY.powi(core::mem::take(&mut self.placed_rounds[kind]));
                fit.plain_requests = fit.plain_requests * kept + requests;
                fit.plain_delay = fit.plain_delay * kept + measured - corrected[kind] * requests;
            } else {
                self.placed_rounds[kind] = self.placed_rounds[kind].saturating_add(1);
            }
            if let Some(outcome) = &mut self.outcome {
                outcome.requests += requests;
                outcome.measured += measured;
                outcome.avoided += (avoided[kind] + fit.delay_ms()).max(0.0) * requests;
            }
        }
    }
}

impl Fit {
    /// The least-squares estimate that splits the surplus between the factor and the machines' delay.
    fn factor(&self) -> f64 {
        let (contention_ms, surplus_ms) = (ratio(self.contention, self.requests), ratio(self.surplus, self.requests));
        let noise = DELAY_SPREAD_MS.powi(2) + REQUEST_SPREAD_MS.powi(2) / self.requests.max(1.0);
        let gain = contention_ms * FACTOR_SPREAD.powi(2) / ((contention_ms * FACTOR_SPREAD).powi(2) + noise);
        (PRIOR + gain * (surplus_ms - PRIOR * contention_ms)).clamp(FACTOR_RANGE.0, FACTOR_RANGE.1)
    }

    /// The mean shrinks towards zero while it rests on a few requests.
    fn delay_ms(&self) -> f64 {
        self.plain_delay / (self.plain_requests.max(0.0) + 3.0)
    }
}

/// All reads, and all writes.
fn rates(load: &Load) -> [f64; 2] {
    [load.reads.iter().sum(), load.writes.iter().sum()]
}
