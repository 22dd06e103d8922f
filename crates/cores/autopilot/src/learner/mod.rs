//! Chooses the lease holders and the home of one key range, from its record and from forecasts that are learned online.
//!
//! | module | purpose |
//! | --- | --- |
//! | `predictor` | forecasts the load, from `level`, `season` and moving averages, weighted by `mixture` |
//! | `delays` | removes the noise from the round trips |
//! | `meter` | corrects the latency model, and measures what a change has saved |
//! | `switching` | takes the best fixed choice, or the forecast's while that has paid |
//! | `bursts` | adds the members that read between the writes of the others |
//! | `budget` | bars all choices while they have cost more than none |
//! | `lesson` | what another pilot needs to continue |

mod budget;
mod bursts;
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
use self::bursts::Bursts;
pub(crate) use self::delays::Delays;
pub use self::lesson::{LESSONS_MAX, Lesson};
use self::meter::{Meter, Outcome};
use self::predictor::{NAMES, NEAR, Predictor};
use self::switching::{Situation, Switching};
use crate::candidates::{Candidates, DECISION_MS, upkeep};
use crate::contention::Shares;
use crate::latency::{Choice, Correction, Load, Network, Position, members_of, ratio};
use crate::observer::Timings;
use crate::record::Record;

/// Identifies the policy in the ledger. It changes whenever the same load could lead to other decisions.
const NAME: &str = "entangle/autopilot-learner/v3";
/// A range with this many requests is remembered while it is idle, for longer than the longest period.
const MEMORABLE_REQUESTS: f64 = 100.0;
const MEMORY_ROUNDS: u32 = 26 * 3600;

/// The hash that the decisions of the learned policy carry.
#[must_use]
pub fn learner_hash() -> [u8; 32] {
    Sha256::digest(NAME).into()
}

/// What has been learned about one key range.
#[derive(Clone, Debug)]
pub(crate) struct Learner {
    predictor: Predictor,
    shares: Shares,
    meter: Meter,
    budget: Budget,
    switching: Switching,
    bursts: Bursts,
    /// The near and the far forecast, with their contention.
    forecasts: [Load; 2],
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
    /// A learner for a range in which `choice` is in effect.
    pub(crate) fn new(members: usize, choice: Choice) -> Self {
        Self {
            predictor: Predictor::new(members),
            shares: Shares::default(),
            meter: Meter::default(),
            budget: Budget::default(),
            switching: Switching::new(choice),
            bursts: Bursts::new(members),
            forecasts: core::array::from_fn(|_| Load::idle(members)),
            quiet_rounds: 0,
            idle_rounds: 0,
            requests: 0.0,
        }
    }

    /// Learns from a round.
    pub(crate) fn observe(&mut self, Observation { delays, time_ms, load, timings, in_effect }: Observation<'_>) {
        let (network, Position { choice, previous, .. }) = (&delays.network, in_effect);
        if choice != previous {
            let expected = if self.bursts.added == 0 { self.outlook() } else { &self.bursts.load };
            let cost = |choice| network.corrected_cost(expected, choice, self.correction()).total();
            let predicted_ms = ratio(cost(previous) - cost(choice), expected.requests());
            self.meter.outcome = Some(Outcome { previous, predicted_ms, requests: 0.0, measured: 0.0, avoided: 0.0 });
        }
        let has_changed = self.predictor.update(load, time_ms) || delays.has_changed;
        self.quiet_rounds = if has_changed { 0 } else { self.quiet_rounds.saturating_add(1) };
        self.idle_rounds = if load.requests() > 0.0 { 0 } else { self.idle_rounds.saturating_add(1) };
        self.requests += load.requests();
        self.shares.update(load);
        self.forecasts = self.predictor.outlook.each_ref().map(|load| self.shares.apply(load));
        self.meter.update(network, load, timings, in_effect);
        let [off, predicted] = [Position::default(), in_effect]
            .map(|at| network.corrected_round_cost(load, at, self.correction()).total());
        let paid = match self.meter.excess {
            Some(excess) => predicted + excess + if choice == previous { 0.0 } else { DECISION_MS },
            // These requests end in a later round, whose excess shows whether a holder has really paused.
            None if self.meter.has_timings => switching::charge(network, load, in_effect, self.correction()),
            None => switching::charge(network, load, self.unpaused(load, in_effect), self.correction()),
        };
        self.budget.update(paid, off, load.requests());
    }

    /// The range has gained or lost keys. What its choices have cost so far says nothing about the new ones.
    pub(crate) fn regroup(&mut self, choice: Choice) {
        (self.switching, self.budget) = (Switching::new(choice), self.budget.without_debt());
    }

    /// The predicted cost of a round that began at `position`.
    pub(crate) fn round_cost(&self, network: &Network, load: &Load, position: Position) -> f64 {
        network.corrected_round_cost(load, self.unpaused(load, position), self.correction()).total()
    }

    /// A position without the holders that are expected to pause their leases under this load.
    pub(crate) fn unpaused(&self, load: &Load, position: Position) -> Position {
        let active = |choice: Choice| Choice { holders: choice.holders & !self.bursts.idle(load), ..choice };
        Position { choice: active(position.choice), previous: active(position.previous), ..position }
    }

    /// The choice for the next round, and the reason for leaving the `current` one.
    pub(crate) fn choose(
        &mut self,
        delays: &Delays,
        record: &Record,
        current: Choice,
        uses_forecasts: bool,
    ) -> (Choice, DecisionReason) {
        let (network, members) = (&delays.network, &delays.network.members);
        let candidates = self.candidates(network, record, current);
        let is_available = members_of(current.holders).all(|it| members[it].is_available() && members[it].may_hold)
            && current.home.is_none_or(|home| members[home].may_be_home());
        let reason = match (is_available, candidates.restrict(current) == current) {
            (false, _) => DecisionReason::Unavailable,
            (true, false) => DecisionReason::Idle,
            (true, true) => DecisionReason::Load,
        };
        let (correction, quiet_rounds) = (self.wary_correction(delays, record), self.quiet_rounds);
        let forecasts = uses_forecasts.then(|| self.forecasts.each_ref());
        let situation = Situation { network, correction, candidates, record, forecasts, quiet_rounds };
        let choice = self.switching.choose(&situation);
        let choice = self.bursts.extend(choice, &record.last, &situation.candidates, (network, correction));
        (if self.is_barred() { Choice::default() } else { choice }, reason)
    }

    /// The cheapest choice other than the current one.
    pub(crate) fn runner_up(&self, delays: &Delays, record: &Record, current: Choice) -> Option<Choice> {
        let candidates = self.candidates(&delays.network, record, current);
        let costs = candidates.costs(&delays.network, [self.basis(record)], self.wary_correction(delays, record));
        let others = costs.iter().filter(|(choice, _)| *choice != current);
        let scores = others.map(|(choice, [cost])| (cost.total() + upkeep(*choice), *choice));
        scores.min_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, choice)| choice)
    }

    /// Whether the forecast decides, and not the record.
    pub(crate) fn follows_forecast(&self) -> bool {
        self.switching.is_tracking
    }

    /// The holders that have their lease because they read between the writes of the others.
    pub(crate) fn burst_readers(&self) -> u32 {
        self.bursts.added
    }

    /// The load for which the choice is made. Only its proportions matter.
    pub(crate) fn basis<'a>(&'a self, record: &'a Record) -> &'a Load {
        if self.bursts.added != 0 {
            return &self.bursts.load;
        }
        if self.follows_forecast() && self.outlook().requests() > 0.1 { self.outlook() } else { &record.total }
    }

    /// The load that is expected in the next seconds.
    pub(crate) fn outlook(&self) -> &Load {
        &self.forecasts[NEAR]
    }

    /// Roughly the requests of the last ten minutes, also those that an earlier pilot has seen.
    pub(crate) fn total(&self) -> Load {
        self.predictor.total()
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

    fn wary_correction(&self, delays: &Delays, record: &Record) -> Correction {
        Correction { detour_ms: if record.is_contended() { 0.0 } else { delays.detour_ms() }, ..self.correction() }
    }

    /// A holder must read, or be expected to. A new one needs more evidence than one of the `current` choice.
    fn candidates(&self, network: &Network, record: &Record, current: Choice) -> Candidates {
        let (predictor, members) = (&self.predictor, network.size());
        let is_reader = |member: usize| {
            let is_kept = current.holders >> member & 1 == 1 && record.is_reading(member);
            is_kept || record.justifies_lease(member) || predictor.expects(member)
        };
        let is_written = record.is_written() || (members..2 * members).any(|series| predictor.expects(series));
        Candidates::new(network, &record.total.reads, is_reader, is_written)
    }
}
