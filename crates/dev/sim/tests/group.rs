//! Groups hold, and a seed is a run: the same one twice is the same, byte for byte.

use sim::group::{Coverage, Defect, Options, catch_defect, run};

/// Seeds of a default test run for groups of up to three; `cargo run --release -p sim -- --nodes 3 --seeds N` runs more.
const SEEDS: u64 = 30;

#[test]
fn groups_hold_with_batches() {
    for seed in 0..8 {
        if let Err(failure) = run(Options { has_batches: true, ..Options::new(seed, 3, 1) }) {
            panic!("seed {seed}: {}: {}", failure.violation.check, failure.violation.reason);
        }
    }
}

#[test]
fn groups_hold() {
    for (nodes, faults) in [(2, 0), (3, 1), (4, 1), (5, 1), (5, 2), (7, 3)] {
        let mut met = Coverage::default();
        // The cost of a run grows with the square of the members.
        let seeds = SEEDS.min(SEEDS * 9 / (nodes * nodes) as u64);
        for seed in 0..seeds {
            match run(Options::new(seed, nodes, faults)) {
                Ok(report) => met.add(&report.coverage),
                Err(failure) => panic!(
                    "seed {seed}: {}: {}\nsee it again: cargo run --release -p sim -- --nodes {nodes} --faults {faults} \
                     --seed {seed} --bodies never --trace",
                    failure.violation.check, failure.violation.reason
                ),
            }
        }
        // A world in which nothing happens holds, too.
        assert!(met.commands > 30 * seeds && met.crashes > 2 * seeds && met.events() > 800 * seeds, "{met}");
    }
}

/// Seeds in which everything has to be met that this world is for. Some of it is rare.
const SEEDS_TO_MEET_ALL: u64 = 300;

#[test]
fn everything_is_met_that_the_world_is_for() {
    let mut met = Coverage::default();
    let groups = [(3, 1), (3, 1), (5, 2)];
    for (seed, (nodes, faults)) in (5000..5000 + SEEDS_TO_MEET_ALL).zip(groups.iter().cycle()) {
        match run(Options::new(seed, *nodes, *faults)) {
            Ok(report) => met.add(&report.coverage),
            Err(failure) => panic!("n = {nodes}, f = {faults}, seed {seed}: {:?}", failure.violation),
        }
        if met.unmet(2).is_empty() {
            return;
        }
    }
    panic!("never met: {:?}\n{met}", met.unmet(2));
}

#[test]
fn a_run_in_which_nothing_happens_has_met_nothing() {
    let unmet = Coverage::default().unmet(2);
    for wanted in ["fast", "slow", "slow_given_up", "rule1", "rule4", "duels", "held", "tails_dropped", "RollBack"] {
        assert!(unmet.iter().any(|name| name == wanted), "{wanted} may go unmet: {unmet:?}");
    }
    assert!(!Coverage::default().unmet(1).iter().any(|name| name == "slow"), "f = 1 has no slow path of unequal acks");
}

/// The checks have teeth: each defect is found within a few seeds, and by a check of its own.
#[test]
fn every_defect_of_execution_is_caught() {
    // A listing in the midst of writes is rarely torn: `--mutants` finds that one among more seeds.
    // Those of readers under leases have a test of their own.
    let is_here = |defect: &Defect| *defect != Defect::UnorderedListing && !Defect::OF_READERS.contains(defect);
    for defect in Defect::ALL.into_iter().filter(is_here) {
        // This seed shows the defect. The next ones are for when a change shifts the random choices.
        let first = match defect {
            Defect::WindowAcrossSlots => 1017,
            Defect::NarrowWindowAcrossSlots => 1010,
            Defect::ListingOfLastCut => 1009,
            _ => 1002,
        };
        let Some((options, violation)) = catch_defect(defect, &[(3, 1), (5, 1)], first..first + 100) else {
            panic!("{defect} survives 100 seeds");
        };
        assert!(
            defect.shows_as().contains(&violation.check),
            "{defect} is caught by another check than its own, in seed {}: {violation:?}",
            options.seed
        );
        assert_eq!(defect.name().parse(), Ok(defect));
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in [1, 3, 5] {
        let options = Options { trace: true, ..Options::new(seed, 3, 1) };
        let (once, twice) = (run(options).unwrap(), run(options).unwrap());
        assert_eq!(once.lines, twice.lines);
        assert_eq!(once, twice);
        assert!(once.lines.len() > 1000);
        let untraced = run(Options::new(seed, 3, 1)).unwrap();
        assert_eq!(untraced.digest, once.digest, "tracing changes nothing");
        assert_ne!(run(Options::new(seed + 100, 3, 1)).unwrap().digest, once.digest);
    }
}
