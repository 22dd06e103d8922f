//! Leases in the world of groups: clocks beyond the bound are noticed, and so is a reader beside the loop that looks in a
//! wrong order.

use dace::Mutant;
use sim::group::{Coverage, Defect, Drift, Options, Plot, catch, catch_defect, catch_drift, run};

/// These searches use directed runs, so one of the first few seeds succeeds, even after a change shifts the random choices.
const SEEDS: core::ops::Range<u64> = 0..100;

#[test]
fn leases_hold_and_are_used() {
    let mut met = Coverage::default();
    for seed in 3000..3040 {
        let options = Options { is_leased: true, ..Options::new(seed, 3, 1) };
        match run(options) {
            Ok(report) => met.add(&report.coverage),
            Err(failure) => panic!("seed {seed}: {:?}", failure.violation),
        }
    }
    // A world in which nobody holds a lease holds, too.
    assert!(
        met.leased == 40 && met.looks > 40 && met.sieges > 40 && met.leased_listings > 10 && met.reads_under_sets > 100,
        "{met}"
    );
}

/// A search skips a seed that also fails without its mutant, so it would not report such a failure.
#[test]
fn directed_runs_hold() {
    for plot in [Plot::Slow, Plot::Fresh, Plot::Grown, Plot::Excepted, Plot::Unaware, Plot::Attached, Plot::Executed] {
        for seed in 0..3 {
            match run(Options { plot: Some(plot), ..Options::new(seed, 3, 1) }) {
                Ok(report) => assert!(report.coverage.sieges > 0, "{plot:?}, seed {seed}"),
                Err(failure) => panic!("{plot:?}, seed {seed}: {:?}", failure.violation),
            }
        }
    }
}

#[test]
fn a_clock_beyond_the_bound_is_noticed() {
    let (options, violation) = catch_drift(&[(3, 1)], SEEDS).expect("a stale read under a lease that is over");
    assert_eq!(violation.check, "serializability", "seed {}: {violation:?}", options.seed);
    assert_eq!(options.drift, Drift::Beyond);
    let again = run(options).expect_err("the same seed is the same run");
    assert_eq!(again.violation, violation);
}

#[test]
fn defects_of_readers_are_caught() {
    for defect in READERS {
        let Some((options, violation)) = catch_defect(defect, &[(3, 1)], SEEDS) else {
            panic!("{defect} survives");
        };
        assert!(defect.shows_as().contains(&violation.check), "{defect} in seed {}: {violation:?}", options.seed);
    }
}

const READERS: [Defect; 4] =
    [Defect::PublishesLate, Defect::DeadlineLookedAtOnce, Defect::ReadsExceptions, Defect::ListsAcrossExceptions];

#[test]
fn a_renewal_that_extends_another_set_is_caught() {
    let (options, violation) = catch(Mutant::RenewsAnySet, &[(3, 1)], SEEDS).expect("a stale read");
    assert_eq!(violation.check, "serializability", "seed {}: {violation:?}", options.seed);
}

/// For a read of one key it does not matter on which side of the pending writes the clock is looked at.
#[test]
fn the_clock_may_be_looked_at_first() {
    for seed in 3000..3040 {
        let defect = Some(Defect::LeaseBeforePending);
        let options = Options { is_leased: true, defect, ..Options::new(seed, 3, 1) };
        if let Err(failure) = run(options) {
            panic!("seed {seed}: {:?}", failure.violation);
        }
    }
}
