//! Decides when a key range changes its choice.
//!
//! Two strategies run on paper. The *fixed* one takes the choice that would have been cheapest over the range's record. The
//! *tracking* one follows the forecast. Each is charged for the load that came, including the delay and the price of its
//! changes. The range follows the fixed one unless the tracking one is ahead.

use crate::candidates::{Candidates, DECISION_MS, lowest, upkeep};
use crate::latency::{Choice, Correction, Cost, LEASE_TERM_S, Load, Network, Position, ratio};
use crate::record::Record;

/// The seconds for which each horizon's forecast counts.
const NEAR_S: f64 = 2.0;
const FAR_S: f64 = 20.0;
/// Rounds after a change in which the tracking strategy keeps its choice.
const DWELL_ROUNDS: u32 = 1;
/// A load settles between these numbers of rounds without a change, and the margin grows meanwhile.
const SETTLING_ROUNDS: (f64, f64) = (45.0, 90.0);
/// The share of the current cost that another choice must save, before and after the load has settled.
const MARGIN: (f64, f64) = (0.01, 0.04);
/// A further share, in units of the relative sampling error of the load.
const NOISE_MARGIN: (f64, f64) = (0.3, 2.5);
/// What a lease must have saved where nobody writes. Between regions, two reads do.
const UNWRITTEN_SAVING_MS: f64 = 20.0;
/// The time constant of the tracking strategy's lead.
const LEAD_ROUNDS: f64 = 120.0;
/// The most that the tracking strategy can be ahead or behind, in rounds of the mean cost.
const LEAD_MAX_ROUNDS: f64 = 15.0;

/// What a decision is based on.
pub(super) struct Situation<'a> {
    pub(super) network: &'a Network,
    pub(super) correction: Correction,
    pub(super) candidates: Candidates,
    pub(super) record: &'a Record,
    /// The near and the far forecast; `None` while forecasts are suspended.
    pub(super) forecasts: Option<[&'a Load; 2]>,
    /// Rounds since the load or the network last changed.
    pub(super) quiet_rounds: u32,
}

#[derive(Clone, Debug)]
pub(super) struct Switching {
    fixed: Position,
    tracking: Position,
    /// How much less the tracking strategy has recently cost.
    lead: f64,
    mean_cost: f64,
    pub(super) is_tracking: bool,
}

impl Switching {
    /// Both strategies start from the choice in effect.
    pub(super) fn new(choice: Choice) -> Self {
        let position = Position { choice, previous: choice, ..Position::default() };
        Self { fixed: position, tracking: position, lead: 0.0, mean_cost: 0.0, is_tracking: false }
    }

    /// The choice for the next round.
    pub(super) fn choose(&mut self, situation: &Situation<'_>) -> Choice {
        let Situation { network, correction, record, .. } = *situation;
        let [fixed, tracking] = [self.fixed, self.tracking].map(|at| charge(network, &record.last, at, correction));
        self.mean_cost += (fixed.max(tracking) - self.mean_cost) / 20.0;
        let limit = LEAD_MAX_ROUNDS * self.mean_cost + 5.0 * DECISION_MS;
        self.lead = (self.lead - self.lead / LEAD_ROUNDS + fixed - tracking).clamp(-limit, limit);
        self.fixed.step(self.best_fixed(situation));
        self.tracking.step(situation.forecasts.map_or(self.fixed.choice, |loads| self.planned(situation, loads)));
        self.is_tracking = self.lead > if self.is_tracking { -DECISION_MS } else { DECISION_MS };
        if self.is_tracking { self.tracking.choice } else { self.fixed.choice }
    }

    fn best_fixed(&self, situation: &Situation<'_>) -> Choice {
        let Situation { network, correction, ref candidates, record, quiet_rounds, .. } = *situation;
        let (kept, costs) =
            (candidates.restrict(self.fixed.choice), candidates.costs(network, [&record.total], correction));
        let score = |(choice, [cost]): &(Choice, [Cost; 1])| cost.total() + upkeep(*choice);
        let current = costs.iter().find(|(choice, _)| *choice == kept).map_or(0.0, score);
        let (best, least) = lowest(costs.iter().map(score));
        let requests = record.total.requests() * ratio(current, score(&costs[0]));
        let margin = settle(MARGIN, quiet_rounds.max(age(self.fixed)))
            + settle(NOISE_MARGIN, quiet_rounds) / requests.max(1.0).sqrt();
        let hurdle = if record.is_written() { DECISION_MS + margin * current } else { UNWRITTEN_SAVING_MS };
        if current - least > hurdle { costs[best].0 } else { kept }
    }

    fn planned(&self, situation: &Situation<'_>, loads: [&Load; 2]) -> Choice {
        let Situation { network, correction, ref candidates, quiet_rounds, .. } = *situation;
        let kept = candidates.restrict(self.tracking.choice);
        if self.tracking.age < DWELL_ROUNDS {
            return kept;
        }
        let costs = candidates.costs(network, loads, correction);
        let current = costs.iter().position(|(choice, _)| *choice == kept).unwrap_or(0);
        let remaining = ratio(costs[current].1[0].total(), costs[0].1[0].total());
        let error =
            |share: f64| 1.0 / (loads[0].requests() * share * f64::from(quiet_rounds.clamp(5, 60))).max(1.0).sqrt();
        // Where leases serve most requests, the cost and its noise come from the few others.
        let noise = (NOISE_MARGIN.0 * error(1.0), NOISE_MARGIN.1 * error(remaining));
        let margin = settle(MARGIN, quiet_rounds.max(age(self.tracking))) + settle(noise, quiet_rounds);
        costs[plan(&costs, current, margin)].0
    }
}

/// The predicted cost of a round that began at `position`, with the price of its change.
pub(super) fn charge(network: &Network, load: &Load, position: Position, correction: Correction) -> f64 {
    let (Position { choice, previous, .. }, cost) =
        (position, network.corrected_round_cost(load, position, correction));
    if choice == previous {
        return cost.total();
    }
    // Writes keep waiting for a dropped holder until its lease ends.
    let writes = |holders| network.corrected_cost(load, Choice { holders, ..choice }, correction).writes;
    cost.total() + DECISION_MS + LEASE_TERM_S * (writes(choice.holders | previous.holders) - writes(choice.holders))
}

fn age(position: Position) -> u32 {
    if position.age == u32::MAX { 0 } else { position.age }
}

/// A margin is low while the estimates improve, and then rises above their noise, so that a steady load causes no change.
fn settle((least, most): (f64, f64), rounds: u32) -> f64 {
    let (begin, end) = SETTLING_ROUNDS;
    least + (most - least) * ((f64::from(rounds) - begin) / (end - begin)).clamp(0.0, 1.0)
}

/// The candidate with the lowest cost over both horizons, given that the choice can change again between them.
fn plan(costs: &[(Choice, [Cost; 2])], current: usize, margin: f64) -> usize {
    let after_second_change = lowest(costs.iter().map(|(_, [_, far])| far.total())).1 * FAR_S + DECISION_MS;
    let (kept, [kept_near, kept_far]) = costs[current];
    let value = |(choice, [near, far]): &(Choice, [Cost; 2])| {
        // Writes wait for a dropped holder until its lease ends. That is no reason to put off a lasting change.
        let passing = (kept_near.writes - near.writes) - (kept_far.writes - far.writes).max(0.0);
        let lingering = if kept.holders & !choice.holders == 0 { 0.0 } else { passing.max(0.0) * LEASE_TERM_S };
        let price = if *choice == kept { 0.0 } else { DECISION_MS + lingering + margin * kept_near.total() * NEAR_S };
        price + upkeep(*choice) + near.total() * NEAR_S + (far.total() * FAR_S).min(after_second_change)
    };
    lowest(costs.iter().map(value)).0
}
