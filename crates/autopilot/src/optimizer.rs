//! Scores every choice of lease holders and home for one key range. The lowest score wins.
//!
//! A score is the predicted cost, plus the upkeep of the leases, plus the price of leaving the current choice. That
//! price is the hysteresis.

use types::command::DecisionReason;

use crate::forecast::{Forecast, SLOW, TUNED};
use crate::latency::{Choice, Correction, Cost, Demand, LEASE_TERM_S, Load, Network, Position, members_of};

/// The price of a decision's ledger entry and messages, in milliseconds of latency.
pub const DECISION_MS: f64 = 300.0;
/// Rounds after a change in which the choice is kept, unless it becomes impossible.
pub(crate) const DWELL_ROUNDS: u32 = 1;
/// In larger groups, only this many of the busiest readers are considered as holders.
pub(crate) const HOLDERS_MAX: usize = 9;
/// The time over which a change has to pay for itself.
const HORIZON_S: f64 = 10.0;
/// The share of the current cost that another choice must save.
const MARGIN: f64 = 0.03;
/// The cost of renewing one lease.
const UPKEEP: f64 = 2.0;

/// The predicted costs of all choices for one key range.
pub(crate) struct Scores<'a> {
    network: &'a Network,
    forecast: &'a Forecast,
    /// The first is the default.
    costs: Vec<(Choice, [Cost; 1])>,
    /// The members that may keep a lease.
    keepers: u32,
}

/// The best choices from a position.
pub(crate) struct Shortlist {
    /// The best two, with their scores.
    pub(crate) best: [(f64, Choice); 2],
    /// The best one, unless the previous change is too recent for another.
    pub(crate) chosen: Choice,
    /// Why the current choice cannot be kept.
    pub(crate) forced: Option<DecisionReason>,
}

impl<'a> Scores<'a> {
    pub(crate) fn new(network: &'a Network, forecast: &'a Forecast) -> Self {
        let up = || (0..network.size()).filter(|member| network.members[*member].is_up);
        let mut readers: Vec<usize> =
            up().filter(|member| network.members[*member].may_hold && forecast.is_reading(*member)).collect();
        let reads = &forecast.views[SLOW].reads;
        readers.sort_by(|a, b| reads[*b].total_cmp(&reads[*a]));
        let keepers = readers.iter().take(HOLDERS_MAX).fold(0_u32, |mask, member| mask | 1 << member);
        let homes = [None].into_iter().chain(up().filter(|_| forecast.is_written()).map(Some)).collect();
        let costs = Candidates { holders: keepers, homes }.costs(network, [&forecast.views[TUNED]], Correction::NONE);
        Self { network, forecast, costs, keepers }
    }

    pub(crate) fn shortlist(&self, position: Position) -> Shortlist {
        let (kept, forced) = possible(self.network, position.choice, self.keepers, self.forecast.is_written());
        let (_, [now]) = *self.costs.iter().find(|(choice, _)| *choice == kept).unwrap_or(&self.costs[0]);
        let readers = members_of(self.keepers).filter(|member| self.forecast.justifies_lease(*member));
        let holders = readers.fold(kept.holders, |mask, member| mask | 1 << member);
        let may_move_home = self.forecast.justifies_home();
        let hurdle = DECISION_MS / HORIZON_S + MARGIN * now.total();
        let mut best = [(f64::INFINITY, kept); 2];
        for (choice, [cost]) in &self.costs {
            if choice.holders & !holders != 0 || !(may_move_home || choice.home.is_none() || choice.home == kept.home) {
                continue;
            }
            let drops = kept.holders & !choice.holders != 0;
            let lingering = if drops { (now.writes - cost.writes).max(0.0) * LEASE_TERM_S / HORIZON_S } else { 0.0 };
            let score = cost.total() + upkeep(*choice) + if *choice == kept { 0.0 } else { hurdle + lingering };
            if let Some(rank) = best.iter().position(|(other, _)| score < *other) {
                best[rank..].rotate_right(1);
                best[rank] = (score, *choice);
            }
        }
        let is_dwelling = forced.is_none() && position.age < DWELL_ROUNDS;
        Shortlist { best, chosen: if is_dwelling { kept } else { best[0].1 }, forced }
    }

    /// How much the best choice from a position saves against neither leases nor a home.
    pub(crate) fn saving(&self, position: Position) -> f64 {
        (self.costs[0].1[0].total() - self.shortlist(position).best[0].0).max(0.0)
    }
}

/// Every subset of some holders, with each of some homes.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Candidates {
    pub(crate) holders: u32,
    /// Begins with `None`.
    pub(crate) homes: Vec<Option<usize>>,
}

impl Candidates {
    /// Every choice with its cost under each load. The first is the default.
    pub(crate) fn costs<const N: usize>(
        &self,
        network: &Network,
        loads: [&Load; N],
        correction: Correction,
    ) -> Vec<(Choice, [Cost; N])> {
        let demands = loads.map(|load| Demand::new(network, load, correction));
        let (mut costs, mut holders) = (Vec::with_capacity(self.homes.len() << self.holders.count_ones()), 0_u32);
        loop {
            let leased = network.leased(holders);
            let priced = demands.each_ref().map(|demand| demand.under(&leased));
            let cost = |home: &_| (Choice { holders, home: *home }, priced.each_ref().map(|priced| priced.cost(*home)));
            costs.extend(self.homes.iter().map(cost));
            // The next subset.
            holders = holders.wrapping_sub(self.holders) & self.holders;
            if holders == 0 {
                return costs;
            }
        }
    }
}

/// What remains of a choice without the members that are unavailable or idle, and why that is less.
pub(crate) fn possible(
    network: &Network,
    choice: Choice,
    keepers: u32,
    is_written: bool,
) -> (Choice, Option<DecisionReason>) {
    let members = &network.members;
    let home = choice.home.filter(|home| members[*home].is_up && is_written);
    let kept = Choice { holders: choice.holders & keepers, home };
    let is_available = members_of(choice.holders).all(|holder| members[holder].is_up && members[holder].may_hold)
        && choice.home.is_none_or(|home| members[home].is_up);
    let reason = if is_available { DecisionReason::Idle } else { DecisionReason::Unavailable };
    (kept, (kept != choice).then_some(reason))
}

pub(crate) fn upkeep(choice: Choice) -> f64 {
    UPKEEP * f64::from(choice.holders.count_ones() + u32::from(choice.home.is_some()))
}
