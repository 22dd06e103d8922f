//! The learned policy: forecasts that are learned online, for each key range, inside a classical controller.
//!
//! | module | purpose |
//! | --- | --- |
//! | `predictor` | forecasts the load, from `level`, `season` and moving averages, weighted by `mixture` |
//! | `contention`, `delays` | remove the noise from the key sketches and from the round trips |
//! | `meter` | corrects the latency model, and measures what a change has saved |
//! | `switching` | chooses, from the forecast and from the regret |
//! | `budget` | bars all choices while they have cost more than none |
//! | `lesson` | what another pilot needs to continue |

mod budget;
mod contention;
mod delays;
mod lesson;
mod level;
mod meter;
mod mixture;
mod predictor;
mod season;
mod switching;

use sha2::{Digest as _, Sha256};
use types::command::DecisionReason;

use self::budget::Budget;
use self::contention::Contention;
pub(crate) use self::delays::Delays;
pub use self::lesson::{LESSONS_MAX, Lesson};
use self::meter::{Meter, Outcome};
use self::predictor::{FAR, NAMES, NEAR, Predictor};
use self::switching::{SAVING_MIN, Situation, Switching};
use crate::forecast::{EVIDENCE_MIN, Forecast, SLOW, TUNED};
use crate::latency::{Choice, Correction, LEASE_TERM_S, Load, Network, Position, members_of, ratio};
use crate::observer::Timings;
use crate::optimizer::{Candidates, DECISION_MS, HOLDERS_MAX, possible, upkeep};

/// Identifies the policy in the ledger. It changes whenever the same load could lead to other decisions.
const NAME: &str = "entangle/autopilot-learner/v1";
/// Reads that a member needs for a lease, once the range as a whole has enough requests.
const READS_MIN: f64 = 2.0;
/// A range with this many requests is remembered while it is idle, for longer than the longest period.
const MEMORABLE_REQUESTS: f64 = 100.0;
const MEMORY_ROUNDS: u32 = 26 * 3600;
/// The share of its cost by which a range with a choice is favoured over its parent or its children.
const INCUMBENT_SHARE: f64 = 0.05;

/// The hash that the decisions of the learned policy carry.
#[must_use]
pub fn learner_hash() -> [u8; 32] {
    Sha256::digest(NAME).into()
}

/// What has been learned about one key range.
#[derive(Clone, Debug)]
pub(crate) struct Learner {
    predictor: Predictor,
    contention: Contention,
    meter: Meter,
    budget: Budget,
    switching: Switching,
    /// The load that came, and the near and the far forecast, with their contention.
    loads: [Load; 3],
    quiet_rounds: u32,
    idle_rounds: u32,
    /// All requests so far.
    requests: f64,
}

/// One round of one key range.
#[derive(Clone, Copy)]
pub(crate) struct Observation<'a> {
    pub(crate) delays: &'a Delays,
    pub(crate) time_ms: u64,
    pub(crate) load: &'a Load,
    /// Empty unless `in_effect` has served all of the requests.
    pub(crate) timings: Timings,
    pub(crate) in_effect: Position,
}

/// The latest change of a range, with mean latencies.
pub(crate) struct Saving {
    pub(crate) previous: Choice,
    pub(crate) predicted_ms: f64,
    pub(crate) requests: f64,
    /// The measured latency since the change, and the saving.
    pub(crate) measured_ms: Option<(f64, f64)>,
}

impl Learner {
    pub(crate) fn new(members: usize) -> Self {
        Self {
            predictor: Predictor::new(members),
            contention: Contention::default(),
            meter: Meter::default(),
            budget: Budget::default(),
            switching: Switching::default(),
            loads: core::array::from_fn(|_| Load::idle(members)),
            quiet_rounds: 0,
            idle_rounds: 0,
            requests: 0.0,
        }
    }

    /// Learns from a round.
    pub(crate) fn observe(&mut self, Observation { delays, time_ms, load, timings, in_effect }: Observation<'_>) {
        let (network, Position { choice, previous, .. }) = (&delays.network, in_effect);
        if choice != previous {
            let cost = |choice| network.corrected_cost(self.outlook(), choice, self.correction()).total();
            let predicted_ms = ratio(cost(previous) - cost(choice), self.outlook().requests());
            self.meter.outcome = Some(Outcome { previous, predicted_ms, requests: 0.0, measured: 0.0, avoided: 0.0 });
        }
        let has_changed = self.predictor.update(load, time_ms) || delays.has_changed;
        self.quiet_rounds = if has_changed { 0 } else { self.quiet_rounds.saturating_add(1) };
        self.idle_rounds = if load.requests() > 0.0 { 0 } else { self.idle_rounds.saturating_add(1) };
        self.requests += load.requests();
        self.contention.update(load);
        let outlook = &self.predictor.outlook;
        self.loads = [load, &outlook[NEAR], &outlook[FAR]].map(|load| self.contention.apply(load));
        self.meter.update(network, &self.loads[0], timings, in_effect);
    }

    /// The predicted cost of the observed round, for a policy at `position`.
    pub(crate) fn round_cost(&self, network: &Network, position: Position) -> f64 {
        network.corrected_round_cost(&self.loads[0], position, self.correction()).total()
    }

    /// Charges the observed round to the budget. Measurements count if `position` was the one in effect.
    pub(crate) fn charge(&mut self, network: &Network, position: Position, was_in_effect: bool) {
        let off = self.round_cost(network, Position::default());
        let (Position { choice, previous, .. }, excess) = (position, self.meter.excess.filter(|_| was_in_effect));
        let mut price = if choice == previous { 0.0 } else { DECISION_MS };
        if choice != previous && excess.is_none() {
            // Writes keep waiting for a dropped holder until its lease ends.
            let writes = |holders| {
                network.corrected_cost(&self.loads[0], Choice { holders, ..choice }, self.correction()).writes
            };
            price += LEASE_TERM_S * (writes(choice.holders | previous.holders) - writes(choice.holders));
        }
        let paid = self.round_cost(network, position) + excess.unwrap_or(0.0) + price;
        self.budget.update(paid, off, self.loads[0].requests());
    }

    /// The choice for the next round, and why the current one cannot be kept, if that is so.
    pub(crate) fn choose(
        &mut self,
        network: &Network,
        forecast: &Forecast,
        position: Position,
    ) -> (Choice, Option<DecisionReason>) {
        let (candidates, kept, forced) = self.candidates(network, forecast, position.choice);
        if self.is_barred() || (candidates.holders == 0 && candidates.homes.len() == 1) {
            return (Choice::default(), forced);
        }
        let position = if forced.is_some() { Position { choice: kept, ..Position::default() } } else { position };
        let (correction, loads, quiet_rounds) = (self.correction(), self.loads.each_ref(), self.quiet_rounds);
        (self.switching.choose(Situation { network, correction, candidates, loads, position, quiet_rounds }), forced)
    }

    /// What one choice for the whole range is worth, for comparison with its parent and its children. It rests on moving
    /// averages, because the learned forecasts of the children do not add up to that of the parent.
    pub(crate) fn worth(&self, network: &Network, forecast: &Forecast, current: Choice) -> f64 {
        let (candidates, ..) = self.candidates(network, forecast, current);
        let (quick, slow) = (&forecast.views[TUNED], &forecast.views[SLOW]);
        let blend = |quick: &[f64], slow: &[f64]| quick.iter().zip(slow).map(|(a, b)| 0.3 * a + 0.7 * b).collect();
        let (reads, writes) = (blend(&quick.reads, &slow.reads), blend(&quick.writes, &slow.writes));
        let costs = candidates.costs(
            network,
            [&self.contention.apply(&Load { reads, writes, ..Load::default() })],
            self.correction(),
        );
        let off = costs[0].1[0].total();
        let saving = off - costs.iter().map(|(choice, [cost])| cost.total() + upkeep(*choice)).fold(off, f64::min);
        if current == Choice::default() {
            // A range that expects requests is selected, so that it can prepare for them.
            (saving - SAVING_MIN).max(f64::from((0..2 * network.size()).any(|series| self.predictor.expects(series))))
        } else {
            saving + SAVING_MIN + INCUMBENT_SHARE * off
        }
    }

    /// The cheapest choice for the next seconds, other than the current one.
    pub(crate) fn runner_up(&self, network: &Network, forecast: &Forecast, current: Choice) -> Option<Choice> {
        let costs = self.candidates(network, forecast, current).0.costs(network, [self.outlook()], self.correction());
        let others = costs.iter().filter(|(choice, _)| *choice != current);
        let scores = others.map(|(choice, [cost])| (cost.total() + upkeep(*choice), *choice));
        scores.min_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, choice)| choice)
    }

    /// The load that is expected in the next seconds.
    pub(crate) fn outlook(&self) -> &Load {
        &self.loads[1]
    }

    pub(crate) fn correction(&self) -> Correction {
        self.meter.correction()
    }

    /// Whether the range gets no leases and no home, because they have cost more than they saved.
    pub(crate) fn is_barred(&self) -> bool {
        self.budget.is_barred
    }

    /// Whether the range is worth tracking without requests, and worth handing to another pilot.
    pub(crate) fn is_memorable(&self) -> bool {
        self.requests >= MEMORABLE_REQUESTS && self.idle_rounds < MEMORY_ROUNDS
    }

    pub(crate) fn requests(&self) -> f64 {
        self.requests
    }

    pub(crate) fn rounds(&self) -> u32 {
        self.predictor.rounds
    }

    pub(crate) fn period_rounds(&self) -> Option<usize> {
        self.predictor.best_season()?.1.period_rounds()
    }

    /// The name of each forecast, with its weight for the next seconds' reads and writes.
    pub(crate) fn weights(&self) -> Vec<(&'static str, [f64; 2])> {
        let mut weights: Vec<_> = (0..NAMES.len())
            .map(|at| (NAMES[at], self.predictor.mixtures[NEAR].each_ref().map(|mixture| mixture.weights[at])))
            .collect();
        // A periodic forecast without a period repeats the forecast before the periodic ones.
        let first = NAMES.len() - self.predictor.seasons.len();
        for (at, season) in (first..).zip(&self.predictor.seasons) {
            if season.period_rounds().is_none() {
                let ([reads, writes], level) = (core::mem::take(&mut weights[at].1), &mut weights[first - 1].1);
                *level = [level[0] + reads, level[1] + writes];
            }
        }
        weights
    }

    pub(crate) fn saving(&self) -> Option<Saving> {
        let Outcome { previous, predicted_ms, requests, measured, avoided } = self.meter.outcome?;
        let measured_ms = (requests > 0.0).then(|| (measured / requests, (avoided - measured) / requests));
        Some(Saving { previous, predicted_ms, requests, measured_ms })
    }

    /// The choices that are possible and have evidence, what remains of the current one, and why that is less.
    fn candidates(
        &self,
        network: &Network,
        forecast: &Forecast,
        current: Choice,
    ) -> (Candidates, Choice, Option<DecisionReason>) {
        let (predictor, members) = (&self.predictor, network.size());
        let up = || (0..members).filter(|member| network.members[*member].is_up);
        let is_reader = |member: usize| forecast.is_reading(member) || predictor.expects(member);
        let readers = up().filter(|member| network.members[*member].may_hold && is_reader(*member));
        let readers = readers.fold(0, |mask, member| mask | 1 << member);
        let is_written = forecast.is_written() || (members..2 * members).any(|series| predictor.expects(series));
        let (kept, forced) = possible(network, current, readers, is_written);
        let is_busy = forecast.recent_requests() >= EVIDENCE_MIN || kept != Choice::default();
        let has_evidence = |member: &usize| {
            kept.holders >> member & 1 == 1
                || predictor.expects(*member)
                || (is_busy && predictor.evidence(*member) >= READS_MIN)
        };
        let mut holders: Vec<usize> = members_of(readers).filter(has_evidence).collect();
        holders.sort_by(|a, b| self.loads[2].reads[*b].total_cmp(&self.loads[2].reads[*a]));
        holders.truncate(HOLDERS_MAX);
        let holders = holders.iter().fold(0, |mask, member| mask | 1 << member);
        // Without conflicts, a detour through a home can look shorter only through errors in the measured delays.
        let is_contended = is_written && forecast.justifies_home() && self.contention.has_conflicts();
        let homes = [None].into_iter().chain(up().filter(|home| is_contended || kept.home == Some(*home)).map(Some));
        let forced = forced.or((kept.holders & !holders != 0).then_some(DecisionReason::Load));
        (Candidates { holders, homes: homes.collect() }, Choice { holders: kept.holders & holders, ..kept }, forced)
    }
}
