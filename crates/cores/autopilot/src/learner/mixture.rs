//! Weights several forecasts by their record.
//!
//! The weights are not negative, add up to 1, and minimise the squared error that their mixture would have had in the
//! past. So two forecasts that err in opposite directions both get weight, which ranking them would not give.

/// The forecasts that are mixed.
pub(super) const EXPERTS: usize = 9;
/// The time constant of the record.
const RECORD_ROUNDS: f64 = 600.0;
/// The prior weights count as much as this many rounds of the record.
const PRIOR_ROUNDS: f64 = 3.0;

/// A number for each forecast.
pub(super) type PerExpert = [f64; EXPERTS];

#[derive(Clone, Debug, Default)]
pub(super) struct Mixture {
    /// Decaying sums of the products of two forecasts' errors.
    pub(super) record: [PerExpert; EXPERTS],
    /// The decaying count of the rounds in the record.
    pub(super) rounds: f64,
    pub(super) weights: PerExpert,
}

impl Mixture {
    /// Adds a round to the record, with the errors of each series.
    pub(super) fn score(&mut self, errors: impl Iterator<Item = PerExpert>) {
        let decay = 1.0 - 1.0 / RECORD_ROUNDS;
        self.rounds = self.rounds * decay + 1.0;
        self.record.iter_mut().flatten().for_each(|sum| *sum *= decay);
        for errors in errors {
            for (row, error) in self.record.iter_mut().zip(errors) {
                row.iter_mut().zip(errors).for_each(|(sum, other)| *sum += error * other);
            }
        }
    }

    /// Solves for the weights. `disagreement` is the squared distance between the forecasts of this round. If it is far
    /// above anything in the record, as in the first burst after a steady load, the record says little and `prior` rules.
    pub(super) fn fit(&mut self, prior: &PerExpert, disagreement: f64) {
        let least = (0..EXPERTS).map(|at| self.record[at][at]).fold(f64::INFINITY, f64::min).max(0.0);
        let ridge = PRIOR_ROUNDS * least / self.rounds.max(1.0) + disagreement + 1e-6;
        let (record, mut weights) = (&self.record, *prior);
        let mut slopes: PerExpert = record.map(|row| row.iter().zip(prior).map(|(sum, weight)| sum * weight).sum());
        // Each step moves the best amount of weight between two forecasts.
        for _ in 0..8 {
            for (to, from) in (0..EXPERTS).flat_map(|to| (0..to).map(move |from| (to, from))) {
                let curvature = (record[to][to] + record[from][from] - 2.0 * record[to][from]).max(0.0) + 2.0 * ridge;
                let moved = ((slopes[from] - slopes[to]) / curvature).max(-weights[to]).min(weights[from]);
                (weights[to], weights[from]) = (weights[to] + moved, weights[from] - moved);
                slopes.iter_mut().zip(record).for_each(|(slope, row)| *slope += moved * (row[to] - row[from]));
                (slopes[to], slopes[from]) = (slopes[to] + moved * ridge, slopes[from] - moved * ridge);
            }
        }
        self.weights = weights;
    }

    pub(super) fn mix(&self, forecasts: &PerExpert) -> f64 {
        self.weights.iter().zip(forecasts).map(|(weight, forecast)| weight * forecast).sum()
    }
}
