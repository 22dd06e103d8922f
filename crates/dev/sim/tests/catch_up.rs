//! A member that returns under endless writes catches up, at the cost of what it has missed.

use driver::CatchUpMutant;
use sim::group::catch_up::{Absence, Scenario, run};

fn scenarios(seed: u64, group: (usize, usize)) -> [Scenario; 6] {
    let long = Scenario {
        seed,
        group,
        absence: Absence::Reboot,
        away_ms: 40_000,
        checkpoint_ms: 1_500,
        has_budget: true,
        mutant: None,
    };
    [
        Scenario { away_ms: 2_000, checkpoint_ms: 12_000, ..long },
        Scenario { away_ms: 8_000, has_budget: false, ..long },
        long,
        Scenario { absence: Absence::CutOff, ..long },
        Scenario { absence: Absence::CutOff, away_ms: 8_000, has_budget: false, ..long },
        Scenario { absence: Absence::RollingReboot, away_ms: 10_000, ..long },
    ]
}

fn all_hold(seeds: std::ops::Range<u64>, group: (usize, usize)) {
    for scenario in seeds.flat_map(|seed| scenarios(seed, group)) {
        if let Err(violation) = run(scenario) {
            panic!("{scenario:?}: {}: {}", violation.check, violation.reason);
        }
    }
}

#[test]
fn a_returning_member_catches_up_under_endless_writes() {
    all_hold(0..1, (3, 1));
    all_hold(2..3, (5, 2));
}

#[test]
fn a_replay_that_lacks_the_commands_of_a_dead_member_gives_way_to_a_transfer() {
    let scenario = Scenario { absence: Absence::RebootWithoutCoordinator, ..scenarios(3, (5, 2))[2] };
    let outcome = run(scenario).unwrap();
    assert!(outcome.known_max < 700 && outcome.return_ms < 30_000, "{outcome:?}");
}

#[test]
#[ignore = "takes minutes"]
fn it_does_so_with_many_seeds() {
    all_hold(100..130, (3, 1));
    all_hold(200..210, (5, 2));
}

#[test]
fn every_removed_rule_is_caught() {
    for mutant in CatchUpMutant::ALL {
        // All of them hold with every rule in place.
        let mut all = scenarios(0, (3, 1)).into_iter();
        let caught = all.find_map(|scenario| run(Scenario { mutant: Some(mutant), ..scenario }).err());
        assert!(caught.is_some(), "{mutant:?} survives");
    }
}
