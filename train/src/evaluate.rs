//! Compares the policies on families of traces.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use types::command::AutopilotMode;

use crate::fluid::{self, Control, Outcome};
use crate::trace::Trace;
use crate::{cluster, held_out, training};

/// Paired seeds of each held-out family.
const SEEDS: u64 = 24;
/// One seed in so many also runs without autopilot, with the best fixed choice and with the oracle.
const BASELINE_SHARE: u64 = 4;
/// The most by which the learned policy may be slower than the optimizer in any family, in percent.
const LOSS_MAX: f64 = 1.0;

/// The fast model or the real driver.
pub type Simulator = fn(&Trace, Control<'_>) -> Outcome;

/// The outcomes of one trace.
struct Run {
    optimizer: Outcome,
    learned: Outcome,
    /// Off, the best fixed choice and the oracle.
    baselines: Option<[Outcome; 3]>,
}

/// Prints the tables of the held-out evaluation, and the default mode that follows from them.
pub fn held_out() {
    let family = |family: held_out::Family| {
        (format!("{family:?}"), runs(SEEDS, cluster::run, |seed| family.trace(held_out::FIRST_SEED + seed)))
    };
    let passes = report(&held_out::Family::ALL.map(family));
    println!("\nThe default mode is `{}`.", if passes { "learned" } else { "shadow" });
}

/// Prints the same tables for the training families.
pub fn validate(seeds: u64, simulator: Simulator) {
    let family = |family: training::Family| {
        (format!("{family:?}"), runs(seeds, simulator, |seed| family.trace(seed, held_out::ROUNDS)))
    };
    report(&training::Family::ALL.map(family));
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
            .then(|| [pilot(AutopilotMode::Off), follow(fluid::best_static(&trace)), follow(fluid::oracle(&trace))]);
        Run { optimizer: pilot(AutopilotMode::Optimizer), learned: pilot(AutopilotMode::Learned), baselines }
    })
}

/// Prints both tables. Returns whether both thresholds are met.
fn report(families: &[(String, Vec<Run>)]) -> bool {
    println!(
        "| Family | Optimizer, ms | Learned, ms | Learned against optimizer, % | Worst trace, % | Decisions a minute |"
    );
    println!("| --- |{}", " ---: |".repeat(5));
    let mut passes = true;
    for (name, runs) in families {
        passes &= comparison(name, &runs.iter().collect::<Vec<_>>())[0] <= LOSS_MAX;
    }
    passes &= comparison("All", &families.iter().flat_map(|(_, runs)| runs).collect::<Vec<_>>())[2] < 0.0;
    println!("\n| Family | Oracle, ms | Off, % | Best fixed, % | Optimizer, % | Learned, % |");
    println!("| --- |{}", " ---: |".repeat(5));
    for (name, runs) in families {
        let all =
            |run: &Run| run.baselines.map(|[off, fixed, oracle]| [oracle, off, fixed, run.optimizer, run.learned]);
        let runs: Vec<[Outcome; 5]> = runs.iter().filter_map(all).collect();
        let above = |policy: usize| mean(runs.iter().map(|run| percent(run[policy].mean_ms, run[0].mean_ms)));
        let cells = [1, 2, 3, 4].map(|policy| format!("{:+.1}", above(policy)));
        if !runs.is_empty() {
            println!("| {name} | {:.1} | {} |", mean(runs.iter().map(|run| run[0].mean_ms)), cells.join(" | "));
        }
    }
    passes
}

/// Prints a row. Returns the learned policy's latency against the optimizer's, in percent, with its interval.
fn comparison(name: &str, runs: &[&Run]) -> [f64; 3] {
    let against: Vec<f64> = runs.iter().map(|run| percent(run.learned.mean_ms, run.optimizer.mean_ms)).collect();
    let (worst, [middle, low, high]) = (against.iter().copied().fold(f64::MIN, f64::max), interval(&against));
    let both = |value: fn(&Outcome) -> f64| {
        (mean(runs.iter().map(|run| value(&run.optimizer))), mean(runs.iter().map(|run| value(&run.learned))))
    };
    let (ms, decisions) = (both(|run| run.mean_ms), both(|run| run.decisions * 60.0 / held_out::ROUNDS as f64));
    println!(
        "| {name} | {:.1} | {:.1} | {middle:+.1} ({low:+.1}, {high:+.1}) | {worst:+.1} | {:.1} / {:.1} |",
        ms.0, ms.1, decisions.0, decisions.1
    );
    [middle, low, high]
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

    #[test]
    fn the_fast_model_is_close_to_the_driver_and_the_optimizer_beats_no_autopilot_there() {
        let trace = training::Family::FollowTheSun.trace(2, 30);
        let run = |simulator: Simulator, mode| simulator(&trace, Control::Pilot(mode)).mean_ms;
        let (off, predicted) = (run(cluster::run, AutopilotMode::Off), run(fluid::run, AutopilotMode::Off));
        assert!((off / predicted - 1.0).abs() < 0.15, "{off} ms, predicted {predicted} ms");
        assert!(run(cluster::run, AutopilotMode::Optimizer) < off);
    }
}
