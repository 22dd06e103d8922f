//! Compares the autopilot with its baselines on families of traces.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use types::command::AutopilotMode;

use crate::fluid::{self, Control, Outcome};
use crate::recorded::Application;
use crate::trace::{ROUNDS, Trace};
use crate::{cluster, scenarios, training};

/// Paired seeds of each held-out family.
const SEEDS: u64 = 24;
/// The held-out evaluation uses consecutive seeds from this one.
const FIRST_SEED: u64 = 8_000_000;
/// One seed in so many also runs with the best fixed choice and with the oracle.
const BASELINE_SHARE: u64 = 4;
/// The most by which the learned policy may be slower than no autopilot in any family, in percent.
const LOSS_MAX: f64 = 5.0;
/// The outcomes of the optimizer of release 0.3.0 on the held-out traces. `README.md` says how they were measured.
const OPTIMIZER: &str = include_str!("../optimizer.csv");

/// The fast model or the real driver.
pub type Simulator = fn(&Trace, Control<'_>) -> Outcome;

/// The outcomes of one trace.
struct Run {
    off: Outcome,
    /// Only for the held-out traces.
    optimizer: Option<Outcome>,
    learned: Outcome,
    /// The best fixed choice and the oracle.
    baselines: Option<[Outcome; 2]>,
}

type Family = (String, Vec<Run>);
/// One outcome of a run.
type Pick = fn(&Run) -> Option<Outcome>;

/// Prints the table of the held-out evaluation, and whether its thresholds are met.
pub fn held_out() {
    let families = Application::HELD_OUT.map(|application| {
        let (name, mut runs) = replay(application, FIRST_SEED, SEEDS);
        (FIRST_SEED..).zip(&mut runs).for_each(|(seed, run)| run.optimizer = optimizer(&name, seed));
        (name, runs)
    });
    report(&families);
    println!("\nThe thresholds are {}.", if meets_thresholds(&families) { "met" } else { "missed" });
}

fn optimizer(application: &str, seed: u64) -> Option<Outcome> {
    let start = format!("{application},{seed},");
    let mut cells =
        OPTIMIZER.lines().find_map(|line| line.strip_prefix(&start))?.split(',').map(|cell| cell.parse().ok());
    Some(Outcome { mean_ms: cells.next()??, decisions: cells.next()??, job_ms: cells.next()? })
}

/// Prints the same table for the generated training families.
pub fn validate(seeds: u64, simulator: Simulator) {
    let shapes = training::Family::ALL
        .map(|family| (format!("{family:?}"), runs(seeds, simulator, |seed| family.trace(seed, ROUNDS))));
    let scenarios =
        scenarios::Family::ALL.map(|family| (format!("{family:?}"), runs(seeds, simulator, |seed| family.trace(seed))));
    report(&shapes.into_iter().chain(scenarios).collect::<Vec<_>>());
}

/// Prints the same table for the recorded training applications.
pub fn validate_recorded(seeds: u64) {
    report(&Application::TRAINING.map(|application| replay(application, 0, seeds)));
}

fn replay(application: Application, first_seed: u64, seeds: u64) -> Family {
    (application.name.to_owned(), runs(seeds, cluster::run, |seed| application.trace(first_seed + seed)))
}

/// Runs every seed, on all available threads. The results are in the order of the seeds.
pub fn by_seed<T: Send>(seeds: u64, run: impl Fn(u64) -> T + Sync) -> Vec<T> {
    let (next, results) = (AtomicU64::new(0), Mutex::new(BTreeMap::new()));
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(seed) = Some(next.fetch_add(1, Ordering::Relaxed)).filter(|seed| *seed < seeds) {
                    let result = run(seed);
                    results.lock().expect("no thread panics with the lock").insert(seed, result);
                }
            });
        }
    });
    results.into_inner().expect("no thread panics with the lock").into_values().collect()
}

pub fn percent(value: f64, base: f64) -> f64 {
    100.0 * (value / base - 1.0)
}

fn runs(seeds: u64, simulator: Simulator, trace: impl Fn(u64) -> Trace + Sync) -> Vec<Run> {
    by_seed(seeds, |seed| {
        let trace = trace(seed);
        let pilot = |mode| simulator(&trace, Control::Pilot(mode));
        let follow = |schedule: fluid::Schedule| simulator(&trace, Control::Schedule(&schedule));
        let baselines = (seed < seeds / BASELINE_SHARE)
            .then(|| [follow(fluid::best_static(&trace)), follow(fluid::oracle(&trace))]);
        let [off, learned] = [AutopilotMode::Off, AutopilotMode::Learned].map(pilot);
        Run { off, optimizer: None, learned, baselines }
    })
}

fn meets_thresholds(families: &[Family]) -> bool {
    let is_harmless =
        |(_, runs): &Family| mean(runs.iter().map(|run| percent(run.learned.mean_ms, run.off.mean_ms))) <= LOSS_MAX;
    let beats_optimizer = against(&all(families), |run| run.optimizer).is_some_and(|[_, _, high]| high < 0.0);
    beats_optimizer && families.iter().all(is_harmless)
}

fn all(families: &[Family]) -> Vec<&Run> {
    families.iter().flat_map(|(_, runs)| runs).collect()
}

fn report(families: &[Family]) {
    let against =
        "Against off, % | Against the optimizer, % | Against the best fixed choice, % | Against the oracle, %";
    println!(
        "| Family | Latency, ms | Job time, ms | {against} | Decisions a minute |\n| --- |{}",
        " ---: |".repeat(7)
    );
    families.iter().for_each(|(name, runs)| comparison(name, &runs.iter().collect::<Vec<_>>()));
    comparison("All", &all(families));
}

/// Prints a row. A cell with several figures has them in the order off, optimizer, learned.
fn comparison(name: &str, runs: &[&Run]) {
    let policies: [Pick; 3] = [|run| Some(run.off), |run| run.optimizer, |run| Some(run.learned)];
    let cell = |policies: &[Pick], digits: usize, value: fn(Outcome) -> Option<f64>| {
        let values = |policy: &Pick| runs.iter().map(|run| value(policy(run)?)).collect::<Option<Vec<f64>>>();
        let means = policies.iter().filter_map(values).map(|values| format!("{:.digits$}", mean(values.into_iter())));
        means.collect::<Vec<_>>().join(" / ")
    };
    let baselines: [Pick; 4] = [policies[0], policies[1], |run| Some(run.baselines?[0]), |run| Some(run.baselines?[1])];
    let text = |[middle, low, high]: [f64; 3]| format!("{middle:+.1} ({low:+.1}, {high:+.1})");
    let cells = [
        cell(&policies, 1, |outcome| Some(outcome.mean_ms)),
        cell(&policies, 0, |outcome| outcome.job_ms),
        baselines.map(|baseline| against(runs, baseline).map(text).unwrap_or_default()).join(" | "),
        cell(&policies[1..], 1, |outcome| Some(outcome.decisions * 60.0 / ROUNDS as f64)),
    ];
    println!("| {name} | {} |", cells.join(" | "));
}

/// The learned policy's latency against a baseline's, in percent, with its interval. `None` if no run has the baseline.
fn against(runs: &[&Run], baseline: Pick) -> Option<[f64; 3]> {
    let values: Vec<f64> =
        runs.iter().filter_map(|run| Some(percent(run.learned.mean_ms, baseline(run)?.mean_ms))).collect();
    (!values.is_empty()).then(|| interval(&values))
}

fn mean(values: impl ExactSizeIterator<Item = f64>) -> f64 {
    let count = values.len();
    values.sum::<f64>() / count as f64
}

/// The mean and its 95 % bootstrap interval.
fn interval(values: &[f64]) -> [f64; 3] {
    let (mut random, count) = (ChaCha8Rng::seed_from_u64(0), values.len());
    let mut means: Vec<f64> =
        (0..2000).map(|_| mean((0..count).map(|_| values[random.random_range(0..count)]))).collect();
    means.sort_by(f64::total_cmp);
    [mean(values.iter().copied()), means[50], means[1949]]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each family has the latencies of off, the optimizer and the learned policy.
    fn verdict_on(latencies: &[[f64; 3]]) -> bool {
        let run = |latencies: &[f64; 3]| {
            let [off, optimizer, learned] = latencies.map(|mean_ms| Outcome { mean_ms, decisions: 0.0, job_ms: None });
            Run { off, optimizer: Some(optimizer), learned, baselines: None }
        };
        let family = |latencies| (String::new(), (0..SEEDS).map(|_| run(latencies)).collect());
        meets_thresholds(&latencies.iter().map(family).collect::<Vec<_>>())
    }

    #[test]
    fn the_learned_policy_must_beat_the_optimizer_and_do_little_harm() {
        assert!(verdict_on(&[[100.0, 50.0, 40.0], [100.0, 100.0, 104.0]]));
        assert!(!verdict_on(&[[100.0, 50.0, 40.0], [100.0, 100.0, 106.0]]));
        assert!(!verdict_on(&[[100.0, 50.0, 60.0], [100.0, 110.0, 100.0]]));
    }

    #[test]
    fn every_held_out_trace_has_an_outcome_of_the_optimizer() {
        for application in Application::HELD_OUT {
            assert!((FIRST_SEED..FIRST_SEED + SEEDS).all(|seed| optimizer(application.name, seed).is_some()));
        }
    }

    #[test]
    fn the_fast_model_is_close_to_the_driver_and_the_learner_beats_no_autopilot_there() {
        let trace = training::Family::FollowTheSun.trace(2, 30);
        let run = |simulator: Simulator, mode| simulator(&trace, Control::Pilot(mode)).mean_ms;
        let (off, predicted) = (run(cluster::run, AutopilotMode::Off), run(fluid::run, AutopilotMode::Off));
        assert!((off / predicted - 1.0).abs() < 0.15, "{off} ms, predicted {predicted} ms");
        assert!(run(cluster::run, AutopilotMode::Learned) < off);
    }
}
