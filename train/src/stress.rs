//! Loads that test a single property of the autopilot: steady ones, ones that provoke switches, and contended keys.

use autopilot::Choice;
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use types::command::AutopilotMode;

use crate::cluster;
use crate::evaluate::{by_seed, percent};
use crate::fluid::{self, Control, Flight};
use crate::trace::{HELD_OUT_REGIONS, Round, TRAINING_REGIONS, Trace, random_regions, regions};
use crate::training::Family;

/// Other seeds than those of `validate`.
const FIRST_SEED: u64 = 1000;
const SETTLING_ROUNDS: usize = 120;
const ROUNDS: usize = 600;
/// Reads a second of a flapping load.
const RATE: f64 = 20.0;

/// The loads of [`stability`].
#[derive(clap::Args)]
pub struct Loads {
    /// The seed of the first load
    #[arg(long, default_value_t = FIRST_SEED)]
    first_seed: u64,
    /// Steady loads
    #[arg(long, default_value_t = 100)]
    steady: u64,
    /// Flapping loads of each kind. Six cover both sizes of group, each with three ratios of writes to reads
    #[arg(long, default_value_t = 6)]
    flapping: u64,
}

pub fn stability(&Loads { first_seed, steady, flapping: flapping_seeds }: &Loads) {
    println!("| Steady loads with a switch after {SETTLING_ROUNDS} s, of {steady} | Such switches | The last, s |");
    println!("| ---: | ---: | ---: |");
    let switches = by_seed(steady, |seed| late_switches(first_seed + seed));
    let loads = switches.iter().filter(|seconds| !seconds.is_empty()).count();
    let last = switches.iter().flatten().max().map(usize::to_string).unwrap_or_default();
    println!("| {loads} | {} | {last} |", switches.iter().flatten().count());
    if flapping_seeds == 0 {
        return;
    }
    println!("\n| Flapping load | Fast model, % above off | Real driver, % above off |");
    println!("| --- | ---: | ---: |");
    for (name, period) in
        [("Every 2 s", Some(2)), ("Every 4 s", Some(4)), ("Every second", Some(1)), ("Adversary", None)]
    {
        let runs = by_seed(flapping_seeds, |seed| {
            let (learned, trace) = flapping(period, first_seed + seed);
            let on_driver = |mode| cluster::run(&trace, Control::Pilot(mode)).mean_ms;
            [learned, percent(on_driver(AutopilotMode::Learned), on_driver(AutopilotMode::Off))]
        });
        let worst = [0, 1].map(|column| runs.iter().map(|run| run[column]).fold(f64::MIN, f64::max));
        println!("| {name} | {} |", worst.map(|loss| format!("{loss:+.1}")).join(" | "));
    }
}

/// All regions write five keys, each key every 10 ms.
pub fn contended() {
    println!("| Regions | Off | Learned | Best home | Best leader, computed |");
    println!("| --- |{}", " ---: |".repeat(4));
    let gcp = regions(TRAINING_REGIONS, &["us-east4", "europe-west2", "asia-northeast1"]);
    let aws = regions(HELD_OUT_REGIONS, &["us-east-1", "us-west-2", "eu-west-1", "eu-central-1", "ap-northeast-1"]);
    for (name, round_trips) in [("Three of GCP", gcp), ("Five of AWS", aws)] {
        let (members, random) = (round_trips.len(), &mut ChaCha8Rng::seed_from_u64(0));
        let (faults, rate) = (members / 2, 500.0 / members as f64);
        let round = |_| Round::idle(&round_trips, faults).draw(|_| (0.0, rate), ("", 5), random);
        let trace = Trace::new(faults, (0..30).map(round).collect());
        let modes = [AutopilotMode::Off, AutopilotMode::Learned];
        let [off, learned] = modes.map(|mode| cluster::run(&trace, Control::Pilot(mode)).mean_ms);
        let homes = by_seed(members as u64, |home| {
            let schedule = vec![Choice { holders: 0, home: Some(home as usize) }; trace.rounds.len()];
            cluster::run(&trace, Control::Schedule(&schedule)).mean_ms
        });
        // The round trip to the leader, and the leader's to a majority. A real leader also flushes.
        let leaders = round_trips.iter().map(|row| {
            let mut nearest = row.clone();
            nearest.sort_by(f64::total_cmp);
            row.iter().sum::<f64>() / members as f64 + nearest[members / 2]
        });
        let [home, leader] = [homes, leaders.collect()].map(|all| all.into_iter().fold(f64::INFINITY, f64::min));
        println!("| {name} | {off:.0} | {learned:.0} | {home:.0} | {leader:.0} |");
    }
}

/// The seconds at which a steady load causes a switch, after its time to settle.
fn late_switches(seed: u64) -> Vec<usize> {
    let family = if seed % 4 < 3 { Family::Steady } else { Family::EvenMix };
    let trace = family.trace(seed, ROUNDS);
    let (mut flight, mut seconds) = (Flight::new(AutopilotMode::Learned, trace.members), Vec::new());
    for (second, round) in (1..).zip(&trace.rounds) {
        let before = flight.decisions;
        flight.play(round, trace.faults);
        if second > SETTLING_ROUNDS && flight.decisions > before {
            seconds.push(second);
        }
    }
    seconds
}

/// The remotest member reads, and then the member that its lease would delay most writes one to three times as often.
/// They take turns every `period` rounds, or else the writer runs exactly while the reader has a lease. Returns the cost
/// in the fast model, in percent above that without autopilot, and the trace.
fn flapping(period: Option<usize>, seed: u64) -> (f64, Trace) {
    let (random, members) = (&mut ChaCha8Rng::seed_from_u64(seed), [3, 5][seed as usize % 2]);
    let (round_trips, faults) = (random_regions(TRAINING_REGIONS, members, random), members / 2);
    let farthest = |distance: &dyn Fn(usize) -> f64| (0..members).max_by(|a, b| distance(*a).total_cmp(&distance(*b)));
    let reader = farthest(&|member| round_trips[member].iter().sum()).unwrap_or(0);
    let majority_ms = |member: usize| {
        let mut nearest = round_trips[member].clone();
        nearest.sort_by(f64::total_cmp);
        nearest[members / 2]
    };
    let writer = farthest(&|member| round_trips[member][reader] - majority_ms(member)).unwrap_or(0);
    let (mut flight, mut rounds) = (Flight::new(AutopilotMode::Learned, members), Vec::new());
    for second in 0..ROUNDS {
        let is_writing = period.map_or(flight.choice("").holders != 0, |period| second / period % 2 == 1);
        let rates = |member| match is_writing {
            true if member == writer => (0.0, RATE * (1 + seed % 3) as f64),
            false if member == reader => (RATE, 0.0),
            _ => (0.0, 0.0),
        };
        rounds.push(Round::idle(&round_trips, faults).draw(rates, ("", 100_000), random));
        flight.play(&rounds[second], faults);
    }
    let trace = Trace::new(faults, rounds);
    let off = fluid::run(&trace, Control::Pilot(AutopilotMode::Off));
    (percent(flight.cost / trace.requests(), off.mean_ms), trace)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_learned_policy_is_still_under_steady_loads_and_cheap_under_flapping_ones() {
        for seed in FIRST_SEED..FIRST_SEED + 10 {
            assert!(late_switches(seed).is_empty(), "seed {seed}");
            for period in [None, Some(1), Some(2), Some(4)] {
                let (loss, _) = flapping(period, seed);
                assert!(loss <= 5.0, "seed {seed}, period {period:?}: {loss} %");
            }
        }
    }
}
