//! Compares the measured latencies of a key range with the predicted ones.
//!
//! A difference has two possible causes. The model may misjudge contention, which depends on the choice and is corrected
//! by a factor. Or the machines add a delay, which is assumed to be the same under every choice. So a busy machine does
//! not make the other choices look better, and without contention the corrections change no decision.

use crate::latency::{Choice, Correction, Cost, Load, Network, Position, ratio};
use crate::observer::Timings;

/// The factors before any measurement. `train calibrate` shows that the formulas overrate contention, and that writes
/// through a home do not delay each other.
const PRIOR: f64 = 0.8;
const FACTOR_RANGE: (f64, f64) = (0.25, 2.0);
/// The expected standard deviations of a factor, of the machines' delay, and of one request's latency.
const FACTOR_SPREAD: f64 = 0.4;
const DELAY_SPREAD_MS: f64 = 10.0;
const REQUEST_SPREAD_MS: f64 = 100.0;
const DECAY: f64 = 1.0 - 1.0 / 60.0;

#[derive(Clone, Debug, Default)]
pub(super) struct Meter {
    /// For reads and for writes.
    pub(super) fits: [Fit; 2],
    /// The latest change of the choice.
    pub(super) outcome: Option<Outcome>,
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
        Correction { read_waits: self.fits[0].factor(), conflicts: self.fits[1].factor(), home_conflicts: 0.0 }
    }

    /// Adds a round. Returns how much more it cost than predicted, beyond the machines' delay without leases and home.
    pub(super) fn update(&mut self, network: &Network, load: &Load, timings: Timings, position: Position) -> f64 {
        // Requests from before a change end during the two rounds after it.
        if position.age < 2 {
            return 0.0;
        }
        let rates: [f64; 2] = [load.reads.iter().sum(), load.writes.iter().sum()];
        let means = |choice: Choice, correction: Correction| {
            let Cost { reads, writes } = network.corrected_cost(load, choice, correction);
            [ratio(reads, rates[0]), ratio(writes, rates[1])]
        };
        let (choice, correction) = (position.choice, self.correction());
        let unscaled = Correction { home_conflicts: 0.0, ..Correction::NONE };
        let [free, contended, corrected] = [Correction::UNCONTENDED, unscaled, correction].map(|by| means(choice, by));
        let avoided = means(self.outcome.map_or(choice, |outcome| outcome.previous), correction);
        let mut excess = 0.0;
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
                add(&mut fit.plain_requests, requests);
                add(&mut fit.plain_delay, measured - corrected[kind] * requests);
            } else {
                excess += measured - (corrected[kind] + fit.delay_ms()) * requests;
            }
            if let Some(outcome) = &mut self.outcome {
                outcome.requests += requests;
                outcome.measured += measured;
                outcome.avoided += (avoided[kind] + fit.delay_ms()).max(0.0) * requests;
            }
        }
        excess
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
