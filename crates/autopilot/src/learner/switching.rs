//! Decides when a key range changes its choice.
//!
//! The forecast proposes a change if the saving exceeds the price of switching by a margin. Independently, every
//! candidate is scored on the load that came, which needs no exploration. If the *regret* of not having taken a candidate
//! passes a limit, that candidate is taken, whatever the forecast says.

use crate::latency::{Choice, Correction, Cost, LEASE_TERM_S, Load, Network, Position, ratio};
use crate::optimizer::{Candidates, DECISION_MS, DWELL_ROUNDS, upkeep};

/// The seconds for which each horizon's forecast counts.
const NEAR_S: f64 = 2.0;
const FAR_S: f64 = 20.0;
/// The saving per second that just pays for a decision.
pub(super) const SAVING_MIN: f64 = DECISION_MS / (NEAR_S + FAR_S);
/// A load settles between these numbers of rounds without a change, and the margin grows meanwhile.
const SETTLING_ROUNDS: (f64, f64) = (45.0, 90.0);
/// The share of the current cost that another choice must save, before and after the load has settled.
const MARGIN: (f64, f64) = (0.01, 0.04);
/// A further share, in units of the relative sampling error of the load.
const NOISE_MARGIN: (f64, f64) = (0.3, 2.5);
/// The share of the cost, beyond the margin, that does not count as regret.
const REGRET_MARGIN: f64 = 0.05;
/// The limit of the regret: so many rounds of the mean cost, and ten decisions.
const REGRET_ROUNDS: f64 = 4.0;

/// What a decision is based on.
pub(super) struct Situation<'a> {
    pub(super) network: &'a Network,
    pub(super) correction: Correction,
    pub(super) candidates: Candidates,
    /// The load that came, and the near and the far forecast.
    pub(super) loads: [&'a Load; 3],
    /// Its choice is one of the candidates.
    pub(super) position: Position,
    /// Rounds since the load or the network last changed.
    pub(super) quiet_rounds: u32,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Switching {
    /// By candidate, for the time in which the candidates and the choice have been `scored`.
    regrets: Vec<f64>,
    scored: (Candidates, Choice),
    mean_cost: f64,
    /// The choice that regret has forced. The forecast may leave it only for a candidate that has proved better.
    overruled: Option<Choice>,
}

impl Switching {
    /// The choice for the next round.
    pub(super) fn choose(&mut self, situation: Situation<'_>) -> Choice {
        let Situation { network, correction, candidates, loads, position, quiet_rounds } = situation;
        let costs = candidates.costs(network, loads, correction);
        let current = costs.iter().position(|(choice, _)| *choice == position.choice).unwrap_or(0);
        let remaining = ratio(costs[current].1[1].total(), costs[0].1[1].total());
        let margin = margin(position.age, quiet_rounds, loads[1].requests(), remaining);
        let scored = (candidates, position.choice);
        if self.scored != scored {
            (self.scored, self.regrets) = (scored, vec![0.0; costs.len()]);
        }
        let regretted = self.add_regrets(&costs, current, margin);
        if position.age < DWELL_ROUNDS {
            return position.choice;
        }
        let planned = plan(&costs, current, margin);
        if planned != current && (self.overruled != Some(position.choice) || self.regrets[planned] >= DECISION_MS) {
            self.overruled = None;
            return costs[planned].0;
        }
        self.overruled = regretted.or(self.overruled);
        regretted.unwrap_or(position.choice)
    }

    /// Scores the candidates on the load that came. Returns the one with the highest regret, if that is above the limit.
    fn add_regrets(&mut self, costs: &[(Choice, [Cost; 3])], current: usize, margin: f64) -> Option<Choice> {
        let paid = costs[current].1[0].total();
        self.mean_cost += (paid - self.mean_cost) / 20.0;
        let limit = REGRET_ROUNDS * self.mean_cost + 10.0 * DECISION_MS;
        let excused = (margin + REGRET_MARGIN) * self.mean_cost + 2.0 * SAVING_MIN;
        let mut highest = (limit, None);
        for (regret, (choice, [came, ..])) in self.regrets.iter_mut().zip(costs) {
            // A single spike is over before a change could take effect.
            *regret = (*regret + (paid - came.total() - excused).min(limit / 4.0)).max(0.0);
            if *regret > highest.0 {
                highest = (*regret, Some(*choice));
            }
        }
        highest.1
    }
}

/// The share of the current cost that another choice must save. It is low while the estimates improve, and then rises
/// above their noise, so that a steady load causes no further change. `remaining` is the share of the cost that the
/// current choice has not removed.
fn margin(age: u32, quiet: u32, rate: f64, remaining: f64) -> f64 {
    let between = |(least, most): (f64, f64), rounds: u32| {
        let (begin, end) = SETTLING_ROUNDS;
        least + (most - least) * ((f64::from(rounds) - begin) / (end - begin)).clamp(0.0, 1.0)
    };
    let age = if age == u32::MAX { 0 } else { age };
    let error = |share: f64| 1.0 / (rate * share * f64::from(quiet.clamp(5, 60))).max(1.0).sqrt();
    // Where leases serve most requests, the cost and its noise come from the few others.
    let noise = (NOISE_MARGIN.0 * error(1.0), NOISE_MARGIN.1 * error(remaining));
    between(MARGIN, quiet.max(age)) + between(noise, quiet)
}

/// The candidate with the lowest cost over both horizons, given that the choice can change again between them.
fn plan(costs: &[(Choice, [Cost; 3])], current: usize, margin: f64) -> usize {
    let rate = |index: usize, load: usize| costs[index].1[load].total() + upkeep(costs[index].0);
    let after_second_change =
        (0..costs.len()).map(|index| rate(index, 2)).fold(f64::INFINITY, f64::min) * FAR_S + DECISION_MS;
    let (kept, [_, kept_near, kept_far]) = costs[current];
    let value = |index: usize| {
        let (choice, [_, near, far]) = costs[index];
        // Writes wait for a dropped holder until its lease ends. That is no reason to put off a lasting change.
        let passing = (kept_near.writes - near.writes) - (kept_far.writes - far.writes).max(0.0);
        let lingering = if kept.holders & !choice.holders == 0 { 0.0 } else { passing.max(0.0) * LEASE_TERM_S };
        let price = if index == current { 0.0 } else { DECISION_MS + lingering + margin * kept_near.total() * NEAR_S };
        price + rate(index, 1) * NEAR_S + (rate(index, 2) * FAR_S).min(after_second_change)
    };
    (0..costs.len())
        .map(|index| (value(index), index))
        .min_by(|a, b| a.0.total_cmp(&b.0))
        .map_or(current, |best| best.1)
}
