//! The exchange between groups: fixed seeds pass and reach every situation, and every mutant is caught.

use std::collections::BTreeSet;

use sim::exchange::{COVERAGE, MOVE_COVERAGE, Mutant, Options, catch, run};

#[test]
fn seeds_pass_and_reach_every_situation() {
    let mut reached = BTreeSet::new();
    for seed in (0..30).chain([36, 46, 5003, 951_001_393]) {
        let report = run(Options::new(seed)).unwrap_or_else(|failure| panic!("seed {seed}: {}", failure.reason));
        reached.extend(report.counts.into_keys());
    }
    assert_eq!(reached, BTreeSet::from(COVERAGE));
}

#[test]
fn moves_pass_and_reach_every_situation() {
    let mut reached = BTreeSet::new();
    let rare = [932_000_628, 932_001_142, 942_000_748, 952_000_127, 952_000_585, 952_000_917, 952_001_130];
    for seed in (0..22).chain(rare) {
        let report = run(Options { moves: true, ..Options::new(seed) });
        reached.extend(report.unwrap_or_else(|failure| panic!("seed {seed}: {}", failure.reason)).counts.into_keys());
    }
    assert_eq!(MOVE_COVERAGE.into_iter().find(|situation| !reached.contains(situation)), None);
}

#[test]
fn a_seed_determines_its_run() {
    let options = Options { trace: true, ..Options::new(7) };
    assert_eq!(run(options), run(options));
    assert_ne!(run(options), run(Options { seed: 8, ..options }));
}

#[test]
fn every_mutant_is_caught() {
    for mutant in Mutant::ALL {
        assert_eq!(mutant.name().parse(), Ok(*mutant));
        // Few seeds show these, so the search begins where it has found them before.
        let first = match mutant {
            Mutant::IgnoreOverflow => 37,
            Mutant::ServeStale => 28,
            _ => 0,
        };
        assert!(catch(*mutant, first..first + 300).is_some(), "{}: its check is silent in 300 seeds", mutant.name());
    }
}
