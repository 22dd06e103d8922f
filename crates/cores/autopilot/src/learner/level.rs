//! The mean of a request rate since it last changed.
//!
//! A moving average is either slow to follow a change or noisy in between. This estimate starts over when the newest
//! rounds differ from the earlier ones by more than Poisson arrivals would, and otherwise keeps averaging.

use std::collections::VecDeque;

/// The numbers of newest rounds that are compared with the earlier ones.
const WINDOWS: [usize; 6] = [1, 2, 4, 8, 16, 32];
const RECENT_MAX: usize = 32;
/// Older rounds fade out.
const ROUNDS_MAX: f64 = 600.0;

#[derive(Clone, Debug, Default)]
pub(super) struct Level {
    /// The newest rate first.
    recent: VecDeque<f64>,
    /// The requests since the last change, and the rounds.
    sum: f64,
    rounds: f64,
}

impl Level {
    pub(super) fn mean(&self) -> f64 {
        self.sum / self.rounds.max(1.0)
    }

    /// The rates of the last rounds, newest first.
    pub(super) fn recent(&self) -> impl Iterator<Item = f64> {
        self.recent.iter().copied()
    }

    /// Adds a round. Returns whether the rate has changed.
    pub(super) fn update(&mut self, rate: f64) -> bool {
        self.recent.truncate(RECENT_MAX - 1);
        self.recent.push_front(rate);
        if self.rounds >= ROUNDS_MAX {
            (self.sum, self.rounds) = (self.sum - self.mean(), self.rounds - 1.0);
        }
        (self.sum, self.rounds) = (self.sum + rate, self.rounds + 1.0);
        // The threshold grows with time, so that the expected number of false alarms in a steady load is bounded.
        let mut strongest = (6.0 + 4.0 * self.rounds.ln(), None);
        for window in WINDOWS.into_iter().filter(|window| (*window as f64) < self.rounds) {
            let (sum, rounds) = (self.recent().take(window).sum::<f64>(), window as f64);
            let fit = |sum: f64, rounds: f64| if sum > 1e-9 { sum * (sum / rounds).ln() } else { 0.0 };
            let deviance =
                2.0 * (fit(sum, rounds) + fit(self.sum - sum, self.rounds - rounds) - fit(self.sum, self.rounds));
            if deviance > strongest.0 {
                strongest = (deviance, Some((sum, rounds)));
            }
        }
        (self.sum, self.rounds) = strongest.1.unwrap_or((self.sum, self.rounds));
        strongest.1.is_some()
    }
}
