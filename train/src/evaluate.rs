//! Compares the policies on families of traces.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use rand::{Rng as _, SeedableRng as _};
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

/// The fast model or the real driver.
pub type Simulator = fn(&Trace, Control<'_>) -> Outcome;

/// The outcomes of one trace.
struct Run {
    off: Outcome,
    optimizer: Outcome,
    learned: Outcome,
    /// The best fixed choice and the oracle.
    baselines: Option<[Outcome; 2]>,
}

type Family = (String, Vec<Run>);

/// Prints the tables of the held-out evaluation, and the default policy that follows from them.
pub fn held_out() {
    let families = Application::HELD_OUT.map(|application| replay(application, FIRST_SEED, SEEDS));
    report(&families);
    let (passes, default) = verdict(&families);
    println!("\nThe thresholds are {}. The default policy is `{default}`.", if passes { "met" } else { "missed" });
}

/// Prints the same tables for the generated training families.
pub fn validate(seeds: u64, simulator: Simulator) {
    let shapes = training::Family::ALL
        .map(|family| (format!("{family:?}"), runs(seeds, simulator, |seed| family.trace(seed, ROUNDS))));
    let scenarios =
        scenarios::Family::ALL.map(|family| (format!("{family:?}"), runs(seeds, simulator, |seed| family.trace(seed))));
    report(&shapes.into_iter().chain(scenarios).collect::<Vec<_>>());
}

/// Prints the same tables for the recorded training applications.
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
        let [off, optimizer, learned] =
            [AutopilotMode::Off, AutopilotMode::Optimizer, AutopilotMode::Learned].map(pilot);
        Run { off, optimizer, learned, baselines }
    })
}

/// Whether both thresholds are met, and the policy that is to be the default.
fn verdict(families: &[Family]) -> (bool, &'static str) {
    let worst = |policy: fn(&Run) -> Outcome| {
        let loss = |(_, runs): &Family| mean(runs.iter().map(|run| percent(policy(run).mean_ms, run.off.mean_ms)));
        families.iter().map(loss).fold(f64::MIN, f64::max)
    };
    let (optimizer, learned) = (worst(|run| run.optimizer), worst(|run| run.learned));
    let [_, _, high] = against_optimizer(&all(families));
    let passes = high < 0.0 && learned <= LOSS_MAX;
    (passes, if passes || learned < optimizer { "learned" } else { "optimizer" })
}

fn all(families: &[Family]) -> Vec<&Run> {
    families.iter().flat_map(|(_, runs)| runs).collect()
}

fn report(families: &[Family]) {
    let head = ["Latency, ms", "Job time, ms", "Learned against optimizer, %", "Against off, %", "Decisions a minute"];
    println!("| Family | {} |\n| --- |{}", head.join(" | "), " ---: |".repeat(head.len()));
    families.iter().for_each(|(name, runs)| comparison(name, &runs.iter().collect::<Vec<_>>()));
    comparison("All", &all(families));
    println!("\n| Family | Oracle, ms | Off, % | Best fixed, % | Optimizer, % | Learned, % |");
    println!("| --- |{}", " ---: |".repeat(5));
    for (name, runs) in families {
        let all = |run: &Run| run.baselines.map(|[fixed, oracle]| [oracle, run.off, fixed, run.optimizer, run.learned]);
        let runs: Vec<[Outcome; 5]> = runs.iter().filter_map(all).collect();
        let above = |policy: usize| mean(runs.iter().map(|run| percent(run[policy].mean_ms, run[0].mean_ms)));
        let cells = [1, 2, 3, 4].map(|policy| format!("{:+.1}", above(policy)));
        if !runs.is_empty() {
            println!("| {name} | {:.1} | {} |", mean(runs.iter().map(|run| run[0].mean_ms)), cells.join(" | "));
        }
    }
}

/// Prints a row. A cell with several figures has them in the order off, optimizer, learned.
fn comparison(name: &str, runs: &[&Run]) {
    let cell = |first: usize, digits: usize, value: fn(&Outcome, &Run) -> f64| {
        let of =
            |policy: usize| mean(runs.iter().map(|run| value([&run.off, &run.optimizer, &run.learned][policy], run)));
        (first..3).map(|policy| format!("{:.digits$}", of(policy))).collect::<Vec<_>>().join(" / ")
    };
    let has_jobs = runs.iter().all(|run| run.off.job_ms.is_some());
    let [middle, low, high] = against_optimizer(runs);
    let cells = [
        cell(0, 1, |outcome, _| outcome.mean_ms),
        if has_jobs { cell(0, 0, |outcome, _| outcome.job_ms.unwrap_or(f64::NAN)) } else { String::new() },
        format!("{middle:+.1} ({low:+.1}, {high:+.1})"),
        cell(1, 1, |outcome, run| percent(outcome.mean_ms, run.off.mean_ms)),
        cell(1, 1, |outcome, _| outcome.decisions * 60.0 / ROUNDS as f64),
    ];
    println!("| {name} | {} |", cells.join(" | "));
}

/// The learned policy's latency against the optimizer's, in percent, with its interval.
fn against_optimizer(runs: &[&Run]) -> [f64; 3] {
    interval(&runs.iter().map(|run| percent(run.learned.mean_ms, run.optimizer.mean_ms)).collect::<Vec<_>>())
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
    fn verdict_on(latencies: &[[f64; 3]]) -> (bool, &'static str) {
        let run = |latencies: &[f64; 3]| {
            let [off, optimizer, learned] = latencies.map(|mean_ms| Outcome { mean_ms, decisions: 0.0, job_ms: None });
            Run { off, optimizer, learned, baselines: None }
        };
        let family = |latencies| (String::new(), (0..SEEDS).map(|_| run(latencies)).collect());
        verdict(&latencies.iter().map(family).collect::<Vec<_>>())
    }

    #[test]
    fn the_learned_policy_must_beat_the_optimizer_and_do_little_harm_or_else_do_less_harm() {
        assert_eq!(verdict_on(&[[100.0, 50.0, 40.0], [100.0, 100.0, 104.0]]), (true, "learned"));
        assert_eq!(verdict_on(&[[100.0, 50.0, 40.0], [100.0, 100.0, 106.0]]), (false, "optimizer"));
        assert_eq!(verdict_on(&[[100.0, 50.0, 60.0], [100.0, 110.0, 100.0]]), (false, "learned"));
    }

    #[test]
    fn the_fast_model_is_close_to_the_driver_and_the_optimizer_beats_no_autopilot_there() {
        let trace = training::Family::FollowTheSun.trace(2, 30);
        let run = |simulator: Simulator, mode| simulator(&trace, Control::Pilot(mode)).mean_ms;
        let (off, predicted) = (run(cluster::run, AutopilotMode::Off), run(fluid::run, AutopilotMode::Off));
        assert!((off / predicted - 1.0).abs() < 0.15, "{off} ms, predicted {predicted} ms");
        assert!(run(cluster::run, AutopilotMode::Optimizer) < off);
    }
}
