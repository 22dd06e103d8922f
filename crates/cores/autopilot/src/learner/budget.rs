//! Limits how much the choices for a key range can cost beyond having no leases and no home.
//!
//! A load can always turn against a choice right after it was made. The budget sums the losses and the savings, and
//! bars every choice while the range is in debt.

use crate::candidates::DECISION_MS;

/// The share of the cost without autopilot that may be lost in the long run.
const TOLERANCE: f64 = 0.01;
/// Rounds of the mean cost that may be lost at once, and that savings can build up as credit.
const ALLOWANCE_ROUNDS: f64 = 2.0;
const CREDIT_ROUNDS: f64 = 120.0;
/// A further allowance for the randomness of the arrivals, in standard deviations of their cost over so many rounds.
const DEVIATIONS: f64 = 2.0;
const VARIANCE_ROUNDS: f64 = 300.0;
/// The first debt may be bad luck, and is forgiven at this share of the cost; the second at its square, and so on.
const FORGIVENESS: f64 = 0.25;
/// Rounds without a bar after which one earlier bar no longer counts.
const STRIKE_ROUNDS: f64 = 1800.0;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Budget {
    pub(super) debt: f64,
    pub(super) strikes: f64,
    pub(super) is_barred: bool,
    mean_off: f64,
    /// Of the cost of the recent requests that were served with a lease or a home.
    variance: f64,
    rounds: f64,
}

impl Budget {
    /// A new budget that remembers only the earlier bars.
    pub(super) fn without_debt(self) -> Self {
        Self { strikes: self.strikes, ..Self::default() }
    }

    /// Adds a round that cost `paid`, and would have cost `off` without leases and home.
    pub(super) fn update(&mut self, paid: f64, off: f64, requests: f64) {
        if paid != off {
            self.variance += off * off / requests.max(1.0) - self.variance / VARIANCE_ROUNDS;
        }
        self.rounds = (self.rounds + 1.0).min(CREDIT_ROUNDS);
        self.mean_off += (off - self.mean_off) / self.rounds;
        let forgiven = if self.is_barred { FORGIVENESS.powf(self.strikes.ceil().max(1.0)) } else { 0.0 };
        self.debt = (self.debt + paid - off - forgiven.max(TOLERANCE) * off).max(-CREDIT_ROUNDS * self.mean_off);
        let allowance = ALLOWANCE_ROUNDS * self.mean_off + 3.0 * DECISION_MS + DEVIATIONS * self.variance.sqrt();
        if self.is_barred {
            self.is_barred = self.debt > allowance / 2.0;
        } else if self.debt > allowance {
            (self.is_barred, self.strikes) = (true, (self.strikes + 1.0).min(4.0));
        } else {
            self.strikes = (self.strikes - 1.0 / STRIKE_ROUNDS).max(0.0);
        }
    }
}
