//! The fast model: each round costs what the autopilot's latency model predicts for the requests that arrive.

use autopilot::{Choice, DECISION_MS, Forecast, Parameters, Policy, Position, SWITCH_LAG};

use crate::scenario::{Family, TRAINING, Trace};

/// The choice that is made before each round.
pub type Schedule = Vec<Choice>;

/// What a schedule gives.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Outcome {
    pub mean_ms: f64,
    pub decisions: f64,
}

impl Outcome {
    /// What training and tuning minimise: the mean latency, with the price of the decisions.
    pub fn objective(self, trace: &Trace) -> f64 {
        self.mean_ms + self.decisions * DECISION_MS / trace.requests()
    }
}

pub fn outcome(trace: &Trace, schedule: &[Choice]) -> Outcome {
    let (mut position, mut cost, mut decisions) = (Position::default(), 0.0, 0.0);
    for (round, choice) in trace.rounds.iter().zip(schedule) {
        decisions += f64::from(position.step(*choice));
        cost += round.network.round_cost(&round.actual, position);
    }
    Outcome { mean_ms: cost / trace.requests(), decisions }
}

/// The choices of a policy that sees each round only after it has passed.
pub fn follow(trace: &Trace, policy: Policy<'_>, parameters: Parameters) -> Schedule {
    let (mut forecast, mut position) = (Forecast::new(trace.members, parameters), Position::default());
    let step = |round: &crate::scenario::Round| {
        let choice = position.choice;
        forecast.update(&round.seen);
        position.step(policy.choose(&round.network, &forecast, position));
        choice
    };
    trace.rounds.iter().map(step).collect()
}

/// Every choice. Those with the same holders are adjacent.
fn choices(members: usize) -> Vec<Choice> {
    let homes =
        move |holders| [None].into_iter().chain((0..members).map(Some)).map(move |home| Choice { holders, home });
    (0..1 << members).flat_map(homes).collect()
}

/// The best single choice in hindsight.
pub fn best_static(trace: &Trace) -> Schedule {
    let cost = |choice| trace.rounds.iter().map(|round| round.network.cost(&round.actual, choice).total()).sum::<f64>();
    let costs = choices(trace.members).into_iter().map(|choice| (cost(choice), choice));
    vec![costs.min_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, choice)| choice).unwrap_or_default(); trace.rounds.len()]
}

/// The schedule with the lowest objective, by dynamic programming over the whole trace, known in advance.
pub fn oracle(trace: &Trace) -> Schedule {
    let (choices, homes) = (choices(trace.members), trace.members + 1);
    let mut totals = vec![f64::INFINITY; choices.len()];
    totals[0] = 0.0;
    let mut sources: Vec<Vec<usize>> = Vec::new();
    let least = |a: &(f64, usize), b: &(f64, usize)| a.0.total_cmp(&b.0);
    for round in &trace.rounds {
        let costs: Vec<_> = choices.iter().map(|choice| round.network.cost(&round.actual, *choice)).collect();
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

/// Prints the optimizer's settings that do best on training traces.
pub fn tune() {
    let family = |seed: u64| -> Family { TRAINING[seed as usize % TRAINING.len()] };
    let traces: Vec<Trace> = (0..120).map(|seed| Trace::new(family(seed), seed, &[3, 3, 5], 240)).collect();
    let objective =
        |trace: &Trace, parameters| outcome(trace, &follow(trace, Policy::Optimizer, parameters)).objective(trace);
    let bounds: Vec<f64> = traces.iter().map(|trace| outcome(trace, &oracle(trace)).objective(trace)).collect();
    let mut results = Vec::new();
    for smoothing_rounds in [1.0, 1.5, 2.0, 3.0, 5.0, 8.0, 12.0, 20.0] {
        for (margin, noise_margin) in
            [0.0, 0.03, 0.1].into_iter().flat_map(|margin| [0.0, 0.5, 1.0, 2.0].map(|z| (margin, z)))
        {
            let parameters = Parameters { smoothing_rounds, margin, noise_margin };
            let ratios = traces.iter().zip(&bounds).map(|(trace, bound)| objective(trace, parameters) / bound);
            results.push((ratios.sum::<f64>() / traces.len() as f64, parameters));
        }
    }
    results.sort_by(|a, b| a.0.total_cmp(&b.0));
    results.iter().take(8).for_each(|(ratio, parameters)| println!("{ratio:.4} of the oracle: {parameters:?}"));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::{BURSTY, SLOW};

    #[test]
    fn no_schedule_beats_the_oracle() {
        for (seed, family) in (0..).zip(SLOW.into_iter().chain(BURSTY)) {
            let trace = Trace::new(family, seed, &[3, 5], 60);
            let objective = |schedule: Schedule| outcome(&trace, &schedule).objective(&trace);
            let bound = objective(oracle(&trace)) - 1e-6;
            assert!(bound <= objective(best_static(&trace)), "{family:?}");
            assert!(bound <= objective(follow(&trace, Policy::Optimizer, Parameters::DEFAULT)), "{family:?}");
        }
    }
}
