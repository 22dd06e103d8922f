//! The fast model: each round costs what the autopilot's latency model predicts for the requests that arrive.

use std::collections::BTreeMap;

use autopilot::{Choice, DECISION_MS, Observer, Pilot, Placement, Plan, Position, Report, SWITCH_LAG};
use types::ReplicaId;
use types::command::AutopilotMode;

use crate::trace::{self, BUCKET, Request, Round, Trace};

/// One choice for the whole bucket, made before each round.
pub type Schedule = Vec<Choice>;

/// Who decides.
#[derive(Clone, Copy)]
pub enum Control<'a> {
    Schedule(&'a [Choice]),
    Pilot(AutopilotMode),
}

/// What a run gives.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Outcome {
    pub mean_ms: f64,
    pub decisions: f64,
    /// The mean time of a recorded job, up to its last response. Only the real driver measures it.
    pub job_ms: Option<f64>,
}

/// The production pilot and observers, one round at a time.
pub struct Flight {
    mode: AutopilotMode,
    pilot: Pilot,
    observers: Vec<Observer>,
    /// The plans of the previous round and of this one.
    plans: [Plan; 2],
    rounds: u64,
    pub cost: f64,
    pub decisions: f64,
}

pub fn run(trace: &Trace, control: Control<'_>) -> Outcome {
    let (mut cost, mut decisions) = (0.0, 0.0);
    match control {
        Control::Schedule(schedule) => {
            let mut position = Position::default();
            for (round, choice) in trace.rounds.iter().zip(schedule) {
                decisions += f64::from(position.step(*choice));
                cost += round.network.round_cost(&round.load(), position);
            }
        }
        Control::Pilot(mode) => {
            let mut flight = Flight::new(mode, trace.members);
            trace.rounds.iter().for_each(|round| flight.play(round, trace.faults));
            (cost, decisions) = (flight.cost, flight.decisions);
        }
    }
    Outcome { mean_ms: cost / trace.requests(), decisions, job_ms: None }
}

pub fn id(member: usize) -> ReplicaId {
    ReplicaId(member as u32 + 1)
}

impl Flight {
    pub fn new(mode: AutopilotMode, members: usize) -> Self {
        let observers: Vec<Observer> = (0..members).map(|_| Observer::default()).collect();
        observers.iter().for_each(|observer| drop(observer.take(0, &Plan::default())));
        let pilot = Pilot::new(1);
        Self { mode, pilot, observers, plans: Default::default(), rounds: 0, cost: 0.0, decisions: 0.0 }
    }

    /// The choice for a directory in the next round.
    pub fn choice(&self, directory: &str) -> Choice {
        choice_of(covering(&self.plans[1], directory))
    }

    /// Charges for a round's requests, and then lets the pilot decide.
    pub fn play(&mut self, round: &Round, faults: usize) {
        let mut groups: BTreeMap<_, Vec<Request>> = BTreeMap::new();
        for request in &round.requests {
            request.count(&self.observers[request.member]);
            let ranges = self.plans.each_ref().map(|plan| covering(plan, request.directory).map(|placed| placed.range));
            groups.entry(ranges).or_default().push(*request);
        }
        for requests in groups.values() {
            let [previous, choice] = self.plans.each_ref().map(|plan| choice_of(covering(plan, requests[0].directory)));
            let load = trace::load(self.observers.len(), requests);
            self.cost += round.network.round_cost(&load, Position { choice, previous, age: 0 });
        }
        self.rounds += 1;
        if self.mode != AutopilotMode::Off {
            self.decide(round, faults as u32);
        }
    }

    fn decide(&mut self, round: &Round, faults: u32) {
        let count = self.observers.len();
        let report = |(from, observer): (usize, &Observer)| {
            let round_trip = |to| (id(to), (round.network.round_trip_ms(from, to) * 1000.0) as u32);
            let counted = observer.take(self.rounds * 1_000_000_000, &self.plans[1]);
            (id(from), Report { round_trips_us: (0..count).map(round_trip).collect(), may_hold: true, ..counted })
        };
        let reports = self.observers.iter().enumerate().map(report).collect();
        let (members, time_ms): (Vec<ReplicaId>, _) = ((0..count).map(id).collect(), self.rounds * 1000);
        let round = autopilot::Round { has_exceptions: true, members: &members, faults, reports, manual: &[], time_ms };
        let changes = self.pilot.decide(round, || 0);
        self.pilot.apply(&changes);
        self.decisions += f64::from(!changes.is_empty());
        self.plans.swap(0, 1);
        self.plans[1] = self.pilot.plan().unwrap_or_default();
    }
}

fn covering<'a>(plan: &'a Plan, directory: &str) -> Option<&'a Placement> {
    let name = format!("{BUCKET}/{directory}");
    plan.placements.iter().rev().find(|placed| name.starts_with(&placed.prefix))
}

fn choice_of(placement: Option<&Placement>) -> Choice {
    placement.map_or_else(Choice::default, |placed| Choice {
        holders: placed.holders.iter().fold(0, |mask, holder| mask | 1 << (holder.0 - 1)),
        home: placed.home.map(|home| home.0 as usize - 1),
    })
}

/// Every choice. Those with the same holders are adjacent.
fn choices(members: usize) -> Vec<Choice> {
    let homes =
        move |holders| [None].into_iter().chain((0..members).map(Some)).map(move |home| Choice { holders, home });
    (0..1 << members).flat_map(homes).collect()
}

/// The best single choice in hindsight.
pub fn best_static(trace: &Trace) -> Schedule {
    let rounds: Vec<_> = trace.rounds.iter().map(|round| (&round.network, round.load())).collect();
    let cost = |choice| rounds.iter().map(|(network, load)| network.cost(load, choice).total()).sum::<f64>();
    let costs = choices(trace.members).into_iter().map(|choice| (cost(choice), choice));
    vec![costs.min_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, choice)| choice).unwrap_or_default(); trace.rounds.len()]
}

/// The schedule with the lowest cost, including the price of its decisions, by dynamic programming over the whole trace.
pub fn oracle(trace: &Trace) -> Schedule {
    let (choices, homes) = (choices(trace.members), trace.members + 1);
    let mut totals = vec![f64::INFINITY; choices.len()];
    totals[0] = 0.0;
    let mut sources: Vec<Vec<usize>> = Vec::new();
    let least = |a: &(f64, usize), b: &(f64, usize)| a.0.total_cmp(&b.0);
    for round in &trace.rounds {
        let load = round.load();
        let costs: Vec<_> = choices.iter().map(|choice| round.network.cost(&load, *choice)).collect();
        // The cheapest way to leave each set of holders. What follows does not depend on the previous home.
        let leave = |from: usize| (totals[from] + SWITCH_LAG * costs[from].total() + DECISION_MS, from);
        let exits =
            (0..choices.len()).step_by(homes).filter_map(|first| (first..first + homes).map(leave).min_by(least));
        let exits: Vec<(f64, usize)> = exits.collect();
        let enter = |to: usize| {
            let switch = |(holders, (total, from)): (usize, &(f64, usize))| {
                let writes = costs[(holders | (to / homes)) * homes + to % homes].writes;
                (total + (1.0 - SWITCH_LAG) * (costs[to].reads + writes), *from)
            };
            let stay = (totals[to] + costs[to].total(), to);
            exits.iter().enumerate().map(switch).fold(stay, |best, other| if other.0 < best.0 { other } else { best })
        };
        let (next, from) = (0..choices.len()).map(enter).unzip();
        totals = next;
        sources.push(from);
    }
    let mut at = totals.into_iter().zip(0..).min_by(least).map_or(0, |(_, at)| at);
    let mut schedule: Schedule = sources
        .iter()
        .rev()
        .map(|from| {
            let chosen = choices[at];
            at = from[at];
            chosen
        })
        .collect();
    schedule.reverse();
    schedule
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::training::Family;

    #[test]
    fn no_policy_beats_the_oracle_on_a_single_key_range() {
        for (seed, family) in (0..).zip(Family::ALL).filter(|(_, family)| *family != Family::Directories) {
            let trace = family.trace(seed, 60);
            let objective = |control| {
                let Outcome { mean_ms, decisions, .. } = run(&trace, control);
                mean_ms + decisions * DECISION_MS / trace.requests()
            };
            let (oracle, fixed) = (oracle(&trace), best_static(&trace));
            let bound = objective(Control::Schedule(&oracle)) - 1e-6;
            assert!(bound <= objective(Control::Schedule(&fixed)), "{family:?}");
            assert!(bound <= objective(Control::Pilot(AutopilotMode::Learned)), "{family:?}");
        }
    }
}
