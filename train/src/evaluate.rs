//! Compares the policies on held-out traces, and the fast model with the driver.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use autopilot::{Choice, Member, Model, Network, Parameters, Policy};
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use types::command::AutopilotMode;

use crate::cluster::{self, Control};
use crate::fluid::{self, Outcome};
use crate::scenario::{BURSTY, Family, Round, SLOW, TRAINING, Trace, training_regions};

/// Paired seeds in each row of a table.
const SEEDS: u64 = 30;
/// Training draws its seeds from all 64 bits, and tuning uses small ones.
const FIRST_SEED: u64 = 1_000_000;
/// The most by which the learned policy's mean may be worse than the optimizer's in any row, in percent.
const LOSS_MAX: f64 = 1.0;
const OPTIMIZER: usize = 2;
const LEARNED: usize = 3;
const ORACLE: usize = 4;

/// Off, best static, optimizer, learned and oracle on one trace.
type Outcomes = [Outcome; 5];

/// The mean and its 95 % bootstrap interval.
fn interval(values: &[f64]) -> [f64; 3] {
    let (mut random, count) = (ChaCha8Rng::seed_from_u64(0), values.len());
    let resample = |_| (0..count).map(|_| values[random.random_range(0..count)]).sum::<f64>() / count as f64;
    let mut means: Vec<f64> = (0..2000).map(resample).collect();
    means.sort_by(f64::total_cmp);
    [values.iter().sum::<f64>() / count as f64, means[50], means[1949]]
}

fn outcomes(trace: &Trace, model: &Arc<Model>, on_driver: bool) -> Outcomes {
    let (fixed, oracle) = (fluid::best_static(trace), fluid::oracle(trace));
    if on_driver {
        let pilot = |mode| Control::Pilot(mode, Some(model));
        let (optimizer, learned) = (pilot(AutopilotMode::Optimizer), pilot(AutopilotMode::Learned));
        let controls =
            [pilot(AutopilotMode::Off), Control::Schedule(&fixed), optimizer, learned, Control::Schedule(&oracle)];
        return controls.map(|control| cluster::run(trace, control));
    }
    let follow = |policy| fluid::follow(trace, policy, Parameters::DEFAULT);
    let schedules = [follow(Policy::Off), fixed, follow(Policy::Optimizer), follow(Policy::Learned(model)), oracle];
    schedules.map(|schedule| fluid::outcome(trace, &schedule))
}

/// Prints a row. Returns the learned policy's latency against the optimizer's, in percent, with its interval.
fn row(name: &str, runs: &[Outcomes], rounds: usize) -> [f64; 3] {
    let percent = |policy: usize, base: usize| -> Vec<f64> {
        runs.iter().map(|run| 100.0 * (run[policy].mean_ms / run[base].mean_ms - 1.0)).collect()
    };
    let text = |[mean, low, high]: [f64; 3]| format!("{mean:+.1} ({low:+.1}, {high:+.1})");
    let regrets: Vec<String> = (0..ORACLE).map(|policy| text(interval(&percent(policy, ORACLE)))).collect();
    let against = percent(LEARNED, OPTIMIZER);
    let worst = against.iter().copied().fold(f64::MIN, f64::max);
    let mean = |value: &dyn Fn(&Outcomes) -> f64| runs.iter().map(value).sum::<f64>() / runs.len() as f64;
    let [plain, learned] = [OPTIMIZER, LEARNED].map(|policy| mean(&|run| run[policy].decisions) * 60.0 / rounds as f64);
    let (oracle_ms, against) = (mean(&|run| run[ORACLE].mean_ms), interval(&against));
    println!(
        "| {name} | {oracle_ms:.1} | {} | {} | {worst:+.1} | {plain:.1} / {learned:.1} |",
        regrets.join(" | "),
        text(against)
    );
    against
}

fn head(title: &str) {
    println!("\n## {title}\n");
    println!(
        "| Traces | Oracle, ms | Off | Best static | Optimizer | Learned | Learned against optimizer | Worst trace | Decisions a minute |"
    );
    println!("| --- |{}", " ---: |".repeat(8));
}

/// Prints the tables of the held-out evaluation, and the default mode that follows from them.
pub fn held_out(model: &Arc<Model>) {
    head("Fast model: 3, 5 or 7 members, 300 s");
    let mut passes = families(model, &[3, 5, 7], 300, false);
    head("Real driver: 3 or 5 members, 90 s");
    passes &= families(model, &[3, 5], 90, true);
    println!("\nThe default mode is `{}`.", if passes { "learned" } else { "shadow" });
}

/// Prints a row for each held-out family, and one for all bursty traces. Returns whether both thresholds are met.
fn families(model: &Arc<Model>, sizes: &[usize], rounds: usize, on_driver: bool) -> bool {
    let (mut passes, mut bursty) = (true, Vec::new());
    for family in SLOW.into_iter().chain(BURSTY) {
        let runs = by_seed(|seed| outcomes(&Trace::new(family, FIRST_SEED + seed, sizes, rounds), model, on_driver));
        passes &= row(&format!("{family:?}"), &runs, rounds)[0] <= LOSS_MAX;
        bursty.extend(runs.into_iter().filter(|_| BURSTY.contains(&family)));
    }
    passes &= row("All bursty", &bursty, rounds)[2] < 0.0;
    passes
}

/// Runs every seed, on all available threads. The results are in the order of the seeds.
fn by_seed(run: impl Fn(u64) -> Outcomes + Sync) -> Vec<Outcomes> {
    let (next, results) = (AtomicU64::new(0), Mutex::new(BTreeMap::new()));
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let seed @ 0..SEEDS = next.fetch_add(1, Ordering::Relaxed) {
                    let outcomes = run(seed);
                    results.lock().expect("no thread panics with the lock").insert(seed, outcomes);
                }
            });
        }
    });
    results.into_inner().expect("no thread panics with the lock").into_values().collect()
}

/// The same table for fresh traces of the training families, by which training may be steered.
pub fn validate(model: &Arc<Model>) {
    head("Training families in the fast model");
    for family in [Family::Phases, Family::OnOff, Family::Steady].into_iter().filter(|family| TRAINING.contains(family))
    {
        let run = |seed| outcomes(&Trace::new(family, FIRST_SEED + seed, &[3, 5], 300), model, false);
        row(&format!("{family:?}"), &(0..2 * SEEDS).map(run).collect::<Vec<_>>(), 300);
    }
}

/// Prints the driver's mean latency against the predicted one, for fixed choices and steady loads.
pub fn calibrate() {
    println!("| Members, faults | Keys | Writes, no home | Writes, home | Quorum reads | Leased reads |");
    println!("| --- |{}", " ---: |".repeat(5));
    for (n, faults) in [(3, 1), (5, 1), (5, 2)] {
        for keys in [100_000, 30, 3] {
            let all = (1 << n) - 1;
            let cases = [(0.0, 0, None), (0.0, 0, Some(0)), (100.0, 0, None), (100.0, all, None)];
            let cells = cases.map(|(reads, holders, home)| {
                let [mut measured, mut predicted] = [0.0; 2];
                for seed in 0..2 {
                    let mut random = ChaCha8Rng::seed_from_u64(seed);
                    let network = Network::new(vec![Member::HEALTHY; n], faults, training_regions(n, &mut random));
                    let rates = (vec![reads / n as f64; n], vec![if reads > 0.0 { 10.0 } else { 40.0 } / n as f64; n]);
                    let idle = (vec![0.0; n], vec![0.0; n]);
                    // The choice takes effect in the two idle rounds.
                    let round = |number| {
                        Round::draw(network.clone(), if number < 2 { &idle } else { &rates }, keys, &mut random)
                    };
                    let trace = Trace { members: n, faults, keys, rounds: (0..10).map(round).collect() };
                    let schedule = vec![Choice { holders, home }; trace.rounds.len()];
                    measured += cluster::run(&trace, Control::Schedule(&schedule)).mean_ms / 2.0;
                    predicted += fluid::outcome(&trace, &schedule).mean_ms / 2.0;
                }
                format!("{measured:.0} / {predicted:.0}")
            });
            println!("| {n}, {faults} | {keys} | {} |", cells.join(" | "));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fast_model_is_close_to_the_driver_and_the_optimizer_beats_no_autopilot_there() {
        let trace = Trace { keys: 1000, ..Trace::new(Family::FollowTheSun, 3, &[3], 30) };
        let run = |mode| cluster::run(&trace, Control::Pilot(mode, None)).mean_ms;
        let (off, predicted) = (run(AutopilotMode::Off), fluid::outcome(&trace, &[Choice::default(); 30]).mean_ms);
        assert!((off / predicted - 1.0).abs() < 0.15, "{off} ms, predicted {predicted} ms");
        assert!(run(AutopilotMode::Optimizer) < off);
    }
}
