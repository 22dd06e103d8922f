//! One slow member costs the clients of the others no more than a dead one, and each rule for that is needed.

use dace::SlowMutant;
use sim::group::slow::{Fault, Outcome, Scenario, run};

/// The faulty member is the nearest neighbour of the first.
const NEAR: Scenario = Scenario {
    seed: 1,
    group: (3, 1),
    is_distant: false,
    member: 1,
    fault: Fault::Dead,
    has_full_links: false,
    rate: 20,
    body_len: 1,
    shares_keys: false,
    forwards: false,
    duration_ms: 3_000,
    mutant: None,
};

const FAULTS: [Fault; 6] =
    [Fault::SlowDisk(50), Fault::SlowDisk(500), Fault::HungDisk, Fault::Loss, Fault::Starved, Fault::Deaf];

#[expect(clippy::print_stdout, reason = "the figures are shown with --nocapture")]
fn measure(scenario: Scenario) -> Outcome {
    let outcome = run(scenario).unwrap_or_else(|violation| panic!("{scenario:?}: {violation:?}"));
    println!("{scenario:?}\n  {outcome:?}");
    outcome
}

/// The outcomes with and without a rule.
fn mutate(scenario: Scenario, mutant: SlowMutant) -> [Outcome; 2] {
    [None, Some(mutant)].map(|mutant| measure(Scenario { mutant, ..scenario }))
}

/// The faults that cost more than the death of the member, or make a request wait too long at their onset.
fn costly_faults(scenario: Scenario, onset_ms_max: u64) -> Vec<(Scenario, Outcome)> {
    let dead = measure(scenario);
    let runs = FAULTS.into_iter().map(|fault| Scenario { fault, ..scenario }).map(|faulty| (faulty, measure(faulty)));
    runs.filter(|(_, outcome)| !outcome.is_as_fast_as(&dead) || outcome.onset_ms > onset_ms_max).collect()
}

#[test]
fn no_fault_costs_more_than_a_dead_member() {
    let distant = Scenario { group: (5, 2), forwards: true, is_distant: true, rate: 10, ..NEAR };
    let costly = [Scenario { forwards: true, ..NEAR }, distant].map(|scenario| costly_faults(scenario, 1_000)).concat();
    assert!(costly.is_empty(), "{costly:#?}");
}

#[test]
#[ignore = "takes minutes"]
fn that_holds_for_each_member_in_three_and_five_regions() {
    let mut costly = Vec::new();
    for group in [(3, 1), (5, 2)] {
        for member in 0..group.0 {
            let scenario = Scenario { group, member, forwards: true, is_distant: true, duration_ms: 6_000, ..NEAR };
            costly.extend(costly_faults(scenario, 1_200));
        }
    }
    assert!(costly.is_empty(), "{costly:#?}");
}

#[test]
fn ranking_by_round_trips_lets_a_slow_disk_slow_its_neighbour() {
    let healthy = measure(Scenario { fault: Fault::Healthy, ..NEAR });
    assert_eq!((healthy.changes, healthy.recoveries), (0, 0));
    for fault in [Fault::SlowDisk(300), Fault::HungDisk] {
        let [with, without] = mutate(Scenario { fault, ..NEAR }, SlowMutant::Unmeasured);
        assert!(with.first_put_us.0 < 15_000 && without.first_put_us.0 > 400_000);
    }
}

#[test]
fn measuring_does_not_lengthen_the_pause_after_a_death() {
    let runs = (0..3).map(|member| Scenario { member, is_distant: true, rate: 50, duration_ms: 0, ..NEAR });
    let outcomes: Vec<_> = runs.map(|scenario| mutate(scenario, SlowMutant::Unmeasured)).collect();
    assert!(outcomes.iter().all(|[with, without]| 100 * with.onset_ms <= 105 * without.onset_ms));
}

#[test]
fn a_hung_disk_is_known_to_all_and_its_member_returns() {
    let [with, without] = mutate(Scenario { fault: Fault::HungDisk, ..NEAR }, SlowMutant::IgnoresOutstanding);
    assert!(with.is_stalled && with.is_fed && with.has_returned);
    assert!(!without.is_stalled && !without.is_as_fast_as(&with));
}

#[test]
fn a_stalled_member_stops_collecting_records_and_catches_up_later() {
    let outcome = measure(Scenario { fault: Fault::HungDisk, rate: 110, body_len: 128 * 1024, ..NEAR });
    assert!(!outcome.is_fed && outcome.has_returned);
}

#[test]
fn probes_find_the_faults_that_no_flush_shows() {
    let [with, without] = mutate(Scenario { fault: Fault::Loss, ..NEAR }, SlowMutant::IgnoresProbes);
    assert!(with.has_returned && !without.is_as_fast_as(&with));
}

#[test]
fn nobody_is_excluded_when_all_are_slow() {
    let [with, without] = mutate(Scenario { fault: Fault::AllDisks(100), ..NEAR }, SlowMutant::FixedLimit);
    assert_eq!((with.changes, with.recoveries), (0, 0));
    assert!(without.changes > 0);
}

#[test]
fn nobody_is_excluded_for_links_that_bodies_fill() {
    for (group, is_distant) in [((3, 1), false), ((3, 1), true), ((5, 2), true)] {
        let full = Scenario { fault: Fault::Healthy, has_full_links: true, group, is_distant, rate: 5, ..NEAR };
        let [with, without] = mutate(full, SlowMutant::BlamesFullLinks);
        assert!(with.changes == 0 && without.changes > 0);
    }
}

#[test]
fn full_links_hide_no_fault() {
    let full = Scenario { has_full_links: true, ..NEAR };
    let [with, without] = mutate(Scenario { fault: Fault::Starved, ..full }, SlowMutant::IgnoresPauses);
    assert!(with.is_slow && with.has_returned && !without.is_slow);
    assert!(measure(Scenario { fault: Fault::SlowDisk(50), ..full }).is_slow);
    assert!(measure(Scenario { fault: Fault::Deaf, ..full }).changes > 0);
}

#[test]
fn a_fault_that_comes_and_goes_causes_no_flapping() {
    let [with, without] = mutate(Scenario { fault: Fault::FitfulDisk(100), ..NEAR }, SlowMutant::ReturnsAtOnce);
    assert!(with.changes == 3 && without.changes > 6);
}

#[test]
fn an_idle_group_takes_a_member_back() {
    let [with, without] = mutate(Scenario { fault: Fault::SlowDisk(100), ..NEAR }, SlowMutant::NoDiskProbe);
    assert!(with.has_returned && !without.has_returned);
}

#[test]
fn hedged_votes_shorten_the_onset() {
    let onset = Scenario { fault: Fault::HungDisk, rate: 60, duration_ms: 0, ..NEAR };
    let [with, without] = mutate(onset, SlowMutant::NoHedge);
    assert!(with.onset_ms < 300 && without.onset_ms >= 500);
}

#[test]
fn a_slow_coordinator_does_not_hold_back_shared_keys() {
    let shared = Scenario { fault: Fault::SlowDisk(500), shares_keys: true, ..NEAR };
    let [with, without] = mutate(shared, SlowMutant::NoTakeover);
    assert!(with.put_us.1.max(with.read_us.1) < 100_000 && without.put_us.1.min(without.read_us.1) > 300_000);
}

#[test]
fn a_member_that_hears_nobody_does_not_hold_back_shared_keys() {
    let shared = Scenario { fault: Fault::Deaf, shares_keys: true, rate: 60, duration_ms: 0, ..NEAR };
    let [with, without] = mutate(shared, SlowMutant::Unmeasured);
    assert!(with.onset_ms <= 1_000 && without.onset_ms > 2_000);
}

#[test]
#[ignore = "simulates 12,000 requests"]
fn takeovers_stay_within_their_budget() {
    let busy = Scenario { fault: Fault::SlowDisk(50), rate: 500, duration_ms: 0, ..NEAR };
    let [with, without] = mutate(busy, SlowMutant::NoBudget);
    let budget = 256 + 3 * 50;
    assert!(with.recoveries <= budget && without.recoveries > budget);
}
