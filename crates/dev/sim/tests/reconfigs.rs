//! Groups that change in the timed world: they hold, everything happens that they are for, and the checks have teeth.

use dace::Mutant;
use sim::group::{Coverage, Options, catch, run};

/// Seeds of a default test run for each group; `cargo run --release -p sim -- --nodes 3 --reconfigs --seeds N` runs more.
const SEEDS: u64 = 10;

fn changing(seed: u64, nodes: usize, faults: usize) -> Options {
    Options { is_reconfigured: Some(true), ..Options::new(seed, nodes, faults) }
}

#[test]
fn groups_that_change_hold() {
    let mut met = Coverage::default();
    for (nodes, faults) in [(3, 1), (4, 1), (5, 1), (5, 2)] {
        for seed in 0..SEEDS {
            match run(changing(seed, nodes, faults)) {
                Ok(report) => met.add(&report.coverage),
                Err(failure) => panic!("n = {nodes}, f = {faults}, seed {seed}: {:?}", failure.violation),
            }
        }
    }
    // A world in which nothing changes holds, too.
    let runs = 4 * SEEDS;
    assert_eq!(met.reconfigured, runs);
    assert!(met.enters_by_execution > runs && met.enters_by_notice > runs / 2 && met.epochs_over > runs, "{met}");
    assert!(
        met.voided > runs / 2 && met.voided_again > 0 && met.reconfigs_void > 0 && met.members_removed > 0,
        "{met}"
    );
}

/// Members, tolerated failures and seed of runs that each fail without one rule of the driver.
const FOUND: &[(usize, usize, u64)] = &[
    // No snapshot is fetched before the core has started.
    (3, 1, 1048),
    // A snapshot for an old epoch leaves the request of the next epoch standing.
    (3, 1, 1078),
    // A member confirms the journal of an epoch that it has not entered.
    (3, 1, 1120),
];

#[test]
fn seeds_that_found_something_hold() {
    for (nodes, faults, seed) in FOUND.iter().copied() {
        if let Err(failure) = run(changing(seed, nodes, faults)) {
            panic!("n = {nodes}, f = {faults}, seed {seed}: {:?}", failure.violation);
        }
    }
}

/// One of four members is gone, and two of the others restart with the journals of different epochs.
#[test]
fn starting_members_that_lack_each_others_epoch_do_not_wait_for_ever() {
    let options = Options { has_bodies: true, ..Options::new(949_522_869, 3, 1) };
    run(options).unwrap_or_else(|failure| panic!("{:?}", failure.violation));
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let options = Options { trace: true, ..changing(7, 3, 1) };
    let (once, twice) = (run(options).unwrap(), run(options).unwrap());
    assert_eq!(once, twice);
    assert!(once.coverage.reconfigs_proposed > 0);
    assert_ne!(run(Options { is_reconfigured: Some(false), ..options }).unwrap().digest, once.digest);
}

/// Those that show within a few seeds; `--mutants` looks for all of them.
#[test]
fn rules_of_reconfiguration_are_missed() {
    for mutant in [Mutant::NothingVoid, Mutant::ExecutesBeforeState, Mutant::CutNotForced, Mutant::StopsOnEnter] {
        let Some((options, violation)) = catch(mutant, &[(3, 1), (5, 2)], 20_000..20_040) else {
            panic!("{mutant} survives 40 seeds");
        };
        assert!(options.is_reconfigured == Some(true), "{violation:?}");
    }
}

/// Those about leases show as stale reads, in sieges in which the epoch ends under one. The runs are directed, so few seeds
/// are needed.
#[test]
fn rules_about_leases_in_reconfigurations_are_missed() {
    for mutant in [Mutant::ReconfigInNoZone, Mutant::LeasedReadAfterSeal, Mutant::LeaseOutlivesEpoch] {
        let Some((options, violation)) = catch(mutant, &[(3, 1)], 0..100) else {
            panic!("{mutant} survives 100 seeds");
        };
        assert_eq!(violation.check, "serializability", "{mutant} in seed {}: {violation:?}", options.seed);
    }
}

/// All processes end just after one member has retired an epoch, and that member's disk is destroyed.
#[test]
fn a_starting_member_does_not_wait_for_the_members_of_a_retired_epoch() {
    let options = Options { has_bodies: true, ..Options::new(654_629_745, 3, 1) };
    run(options).unwrap_or_else(|failure| panic!("{:?}", failure.violation));
}
