//! The choices of lease holders and home that are worth pricing for a key range.

use crate::latency::{Choice, Correction, Cost, Demand, Load, Network};

/// The price of a decision's ledger entry and messages, in milliseconds of latency.
pub const DECISION_MS: f64 = 300.0;
/// In larger groups, only this many of the busiest readers are considered as holders.
const HOLDERS_MAX: usize = 9;
/// What a holder or a home must save, in milliseconds, to be preferred to none.
const ROLE_MS: f64 = 5.0;

/// Every subset of some holders, with each of some homes.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Candidates {
    holders: u32,
    /// Begins with `None`.
    homes: Vec<Option<usize>>,
}

impl Candidates {
    /// The available members that pass `is_reader` may hold leases. `reads` ranks them. With `has_homes`, every available
    /// full member may be the home.
    pub(crate) fn new(network: &Network, reads: &[f64], is_reader: impl Fn(usize) -> bool, has_homes: bool) -> Self {
        let up = (0..network.size()).filter(|member| network.members[*member].is_available());
        let mut readers: Vec<usize> = up.filter(|it| network.members[*it].may_hold && is_reader(*it)).collect();
        readers.sort_by(|a, b| reads[*b].total_cmp(&reads[*a]));
        let homes = (0..network.size()).filter(|it| has_homes && network.members[*it].may_be_home());
        Self {
            holders: readers.iter().take(HOLDERS_MAX).fold(0, |mask, member| mask | 1 << member),
            homes: [None].into_iter().chain(homes.map(Some)).collect(),
        }
    }

    /// What remains of a choice among the candidates.
    pub(crate) fn restrict(&self, choice: Choice) -> Choice {
        Choice {
            holders: choice.holders & self.holders,
            home: choice.home.filter(|_| self.homes.contains(&choice.home)),
        }
    }

    /// Every choice with its cost under each load, always in the same order. The first is the default.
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

/// The price of a choice's holders and home, which decides between choices of the same latency.
pub(crate) fn upkeep(choice: Choice) -> f64 {
    ROLE_MS * f64::from(choice.holders.count_ones() + u32::from(choice.home.is_some()))
}

/// The position of the lowest score, and that score. The first of equal ones wins.
pub(crate) fn lowest(scores: impl Iterator<Item = f64>) -> (usize, f64) {
    scores.enumerate().min_by(|a, b| a.1.total_cmp(&b.1)).unwrap_or_default()
}
