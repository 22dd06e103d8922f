//! Scores every choice of lease holders and home for one key range. The lowest score wins.
//!
//! A score is the predicted cost, plus the upkeep of the leases, plus the price of leaving the current choice. That
//! price is the hysteresis: it grows with the noise in the measured load.

use types::command::DecisionReason;

use crate::forecast::{FAST, Forecast, LAST, MEDIUM, PREVIOUS, SLOW, TUNED, VIEWS};
use crate::latency::{Choice, Cost, Demand, LEASE_TERM_S, Network, Position, members_of};
use crate::model::{CORRECTION_MAX, FEATURES, Model};

/// The price of a decision's ledger entry and messages, in milliseconds of latency.
pub const DECISION_MS: f64 = 300.0;
/// The most candidates in a [`Shortlist`].
pub const CANDIDATES_MAX: usize = BEST_MAX + VIEWS;
/// How many of the best scores enter a shortlist.
const BEST_MAX: usize = 2;
/// The time over which a change has to pay for itself.
const HORIZON_S: f64 = 10.0;
/// The cost of renewing one lease.
const UPKEEP: f64 = 2.0;
/// Rounds after a change in which the choice is kept, unless it becomes impossible.
const DWELL_ROUNDS: u32 = 1;
/// In larger groups, only this many of the busiest readers are considered as holders.
const HOLDERS_MAX: usize = 9;

/// The settings of the optimizer.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Parameters {
    /// The time constant of the moving average of the load.
    pub smoothing_rounds: f64,
    /// The share of the current cost that another choice must save.
    pub margin: f64,
    /// A further share, in units of the relative sampling error of the load.
    pub noise_margin: f64,
}

impl Parameters {
    /// The best settings in the grid search of `train tune`. Changing them requires training the model again.
    pub const DEFAULT: Self = Self { smoothing_rounds: 5.0, margin: 0.03, noise_margin: 0.0 };
}

/// The predicted costs of all choices for one key range.
pub struct Scores<'a> {
    network: &'a Network,
    forecast: &'a Forecast,
    /// The choices; the first is the default.
    choices: Vec<Choice>,
    /// For each choice, its cost under the first `views` of the forecast.
    costs: Vec<Cost>,
    views: usize,
    /// The members that may keep a lease.
    keepers: u32,
}

/// The choices that are worth a closer look.
#[derive(Clone, PartialEq, Debug)]
pub struct Shortlist {
    /// In rising order of score.
    pub candidates: Vec<Candidate>,
    /// The cost without leases and home, which is the unit of the model's inputs and corrections.
    pub scale: f64,
    /// Whether the previous change is too recent for another one. The current choice is then kept.
    pub is_dwelling: bool,
    /// Why the current choice cannot be kept.
    pub(crate) forced: Option<DecisionReason>,
    /// What is possible of the current choice.
    kept: Choice,
}

/// A choice with its score.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Candidate {
    /// The choice.
    pub choice: Choice,
    /// The optimizer's score.
    pub score: f64,
    /// The inputs of the model; all zero in the shortlist of [`Scores::new`].
    pub features: [f32; FEATURES],
}

impl<'a> Scores<'a> {
    /// Predicts the costs that the optimizer needs.
    #[must_use]
    pub fn new(network: &'a Network, forecast: &'a Forecast) -> Self {
        Self::predict(network, forecast, 1)
    }

    /// Also predicts the costs that are inputs of the model.
    #[must_use]
    pub fn for_model(network: &'a Network, forecast: &'a Forecast) -> Self {
        Self::predict(network, forecast, VIEWS)
    }

    fn predict(network: &'a Network, forecast: &'a Forecast, views: usize) -> Self {
        let up = || (0..network.size()).filter(|member| network.members[*member].is_up);
        let mut readers: Vec<usize> =
            up().filter(|member| network.members[*member].may_hold && forecast.is_reading(*member)).collect();
        let reads = &forecast.views[SLOW].reads;
        readers.sort_by(|a, b| reads[*b].total_cmp(&reads[*a]));
        let keepers = readers.iter().take(HOLDERS_MAX).fold(0_u32, |mask, member| mask | 1 << member);
        let homes: Vec<Option<usize>> =
            [None].into_iter().chain(up().filter(|_| forecast.is_written()).map(Some)).collect();
        let demands: Vec<Demand<'_>> = forecast.views[..views].iter().map(|load| Demand::new(network, load)).collect();
        let count = homes.len() << keepers.count_ones();
        let (mut choices, mut costs) = (Vec::with_capacity(count), vec![Cost::default(); count * views]);
        let mut holders = 0;
        loop {
            let leased = network.leased(holders);
            for (view, demand) in demands.iter().enumerate() {
                let priced = demand.under(&leased);
                for (index, home) in (choices.len()..).zip(&homes) {
                    costs[index * views + view] = priced.cost(*home);
                }
            }
            choices.extend(homes.iter().map(|home| Choice { holders, home: *home }));
            // The next subset of the keepers.
            holders = holders.wrapping_sub(keepers) & keepers;
            if holders == 0 {
                return Self { network, forecast, choices, costs, views, keepers };
            }
        }
    }

    /// The best choices from a position: the current one, the best by score, and the best under each time scale.
    #[must_use]
    pub fn shortlist(&self, position: Position) -> Shortlist {
        let (kept, forced) = self.possible(position.choice);
        let current = self.choices.iter().position(|choice| *choice == kept).unwrap_or(0);
        let readers = members_of(self.keepers).filter(|member| self.forecast.justifies_lease(*member));
        let holders = readers.fold(kept.holders, |mask, member| mask | 1 << member);
        let may_move_home = self.forecast.justifies_home();
        let (now, hurdle) = (self.cost(current, TUNED), self.hurdle(current));
        let score = |index: usize| {
            let (choice, cost) = (self.choices[index], self.cost(index, TUNED));
            let drops = kept.holders & !choice.holders != 0;
            let lingering = if drops { (now.writes - cost.writes).max(0.0) * LEASE_TERM_S / HORIZON_S } else { 0.0 };
            cost.total() + upkeep(choice) + if index == current { 0.0 } else { hurdle + lingering }
        };
        let mut best = [(f64::INFINITY, current); BEST_MAX];
        let mut best_by_view = [(f64::INFINITY, current); VIEWS];
        for (index, choice) in self.choices.iter().enumerate() {
            if choice.holders & !holders != 0 || !(may_move_home || choice.home.is_none() || choice.home == kept.home) {
                continue;
            }
            let score = score(index);
            if let Some(rank) = best.iter().position(|(other, _)| score < *other) {
                best[rank..].rotate_right(1);
                best[rank] = (score, index);
            }
            for (view, best) in best_by_view.iter_mut().enumerate().take(self.views).skip(1) {
                let cost = self.cost(index, view).total() + upkeep(*choice);
                if cost < best.0 {
                    *best = (cost, index);
                }
            }
        }
        let mut listed: Vec<usize> = best.iter().chain(&best_by_view).map(|(_, index)| *index).collect();
        listed.sort_unstable();
        listed.dedup();
        let scale = self.cost(0, TUNED).total().max(DECISION_MS / HORIZON_S);
        let candidate = |index: usize| {
            let gain = (score(index) - score(current)) / scale;
            let features = (self.views == VIEWS).then(|| self.features((index, current), position.age, gain, scale));
            Candidate { choice: self.choices[index], score: score(index), features: features.unwrap_or_default() }
        };
        let mut candidates: Vec<Candidate> = listed.into_iter().map(candidate).collect();
        candidates.sort_by(|a, b| a.score.total_cmp(&b.score));
        Shortlist { candidates, scale, is_dwelling: forced.is_none() && position.age < DWELL_ROUNDS, forced, kept }
    }

    /// How much the best choice from a position saves against neither leases nor a home.
    pub(crate) fn saving(&self, position: Position) -> f64 {
        let best = self.shortlist(position).candidates.first().map(|best| best.score);
        best.map_or(0.0, |score| (self.cost(0, TUNED).total() - score).max(0.0))
    }

    fn cost(&self, index: usize, view: usize) -> Cost {
        self.costs[index * self.views + view]
    }

    /// What remains of a choice without the members that are unavailable or idle, and why that is less.
    fn possible(&self, choice: Choice) -> (Choice, Option<DecisionReason>) {
        let members = &self.network.members;
        let home = choice.home.filter(|home| members[*home].is_up && self.forecast.is_written());
        let kept = Choice { holders: choice.holders & self.keepers, home };
        let is_available = members_of(choice.holders).all(|holder| members[holder].is_up && members[holder].may_hold)
            && choice.home.is_none_or(|home| members[home].is_up);
        let reason = if is_available { DecisionReason::Idle } else { DecisionReason::Unavailable };
        (kept, (kept != choice).then_some(reason))
    }

    /// What any other choice must save.
    fn hurdle(&self, current: usize) -> f64 {
        let Parameters { smoothing_rounds, margin, noise_margin } = self.forecast.parameters;
        let samples = self.forecast.views[TUNED].requests() * (2.0 * smoothing_rounds - 1.0);
        let share = margin + noise_margin / samples.max(1.0).sqrt();
        DECISION_MS / HORIZON_S + share * self.cost(current, TUNED).total()
    }

    /// The model sees predicted costs and not the topology, so that it stays valid when the latency model changes.
    fn features(&self, (index, current): (usize, usize), age: u32, gain: f64, scale: f64) -> [f32; FEATURES] {
        let (choice, kept) = (self.choices[index], self.choices[current]);
        let squash = |share: f64| (2.0 * share).clamp(-4.0, 4.0);
        let change = |view: usize| squash((self.cost(index, view).total() - self.cost(current, view).total()) / scale);
        let rate = |view: usize| self.forecast.views[view].requests().min(1000.0).ln_1p() / 3.5 - 1.0;
        let count = |members: u32| f64::from(members.count_ones().min(4)) / 2.0;
        let features: [f64; FEATURES] = [
            squash(gain),
            change(LAST),
            change(PREVIOUS),
            change(FAST),
            change(MEDIUM),
            change(SLOW),
            squash((self.cost(index, LAST).reads - self.cost(current, LAST).reads) / scale),
            squash(self.cost(current, TUNED).total() / scale) - 1.0,
            f64::from(index == current),
            count(choice.holders & !kept.holders),
            count(kept.holders & !choice.holders),
            f64::from(choice.home != kept.home),
            rate(LAST),
            rate(MEDIUM),
            f64::from(age.min(100)).ln_1p() / 2.3 - 1.0,
            (self.forecast.volatility * 5.0).min(2.0) - 1.0,
            // These two are unbounded, so that a model can refuse groups that are unlike those of its training.
            (self.network.mean_majority_ms().max(0.01) / 100.0).ln() / 2.0,
            (self.network.size() as f64 - 5.0) / 8.0,
        ];
        features.map(|feature| feature as f32)
    }
}

fn upkeep(choice: Choice) -> f64 {
    UPKEEP * f64::from(choice.holders.count_ones() + u32::from(choice.home.is_some()))
}

impl Shortlist {
    /// The optimizer's choice.
    #[must_use]
    pub fn optimizer(&self) -> Choice {
        self.candidates.first().filter(|_| !self.is_dwelling).map_or(self.kept, |best| best.choice)
    }

    /// The best choice after the model's corrections, or `None` if an input is outside the model's range.
    #[must_use]
    pub fn learned(&self, model: &Model) -> Option<Choice> {
        let mut best = (f64::INFINITY, self.kept);
        for candidate in &self.candidates {
            let score = candidate.score + self.scale * CORRECTION_MAX * f64::from(model.infer(&candidate.features)?);
            if score < best.0 && !self.is_dwelling {
                best = (score, candidate.choice);
            }
        }
        Some(best.1)
    }
}
