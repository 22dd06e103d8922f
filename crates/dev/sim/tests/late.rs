//! A delayed write does not replace a newer one, and no other write is refused for that.

use std::collections::BTreeSet;
use std::ops::Range;

use sim::group::Defect;
use sim::group::late::{Delay, LateWrites, Scenario, run};

fn scenario(seed: u64, delay: Delay) -> Scenario {
    let group = if seed.is_multiple_of(2) { (3, 1) } else { (5, 2) };
    let (one_way_ms, skew_ms) = match delay {
        Delay::Distance => [(150, 400), (300, 200)][usize::from(seed % 4 >= 2)],
        Delay::Faults | Delay::Queues => [(2, 0), (40, 0), (10, 300)][usize::try_from(seed % 3).unwrap()],
    };
    Scenario { seed, group, one_way_ms, has_one_distant: seed % 8 >= 4, skew_ms, delay, defect: None }
}

fn run_all(seeds: Range<u64>, delay: Delay) -> Vec<LateWrites> {
    let run = |scenario| run(scenario).unwrap_or_else(|violation| panic!("{scenario:?}: {violation:?}"));
    seeds.map(|seed| run(scenario(seed, delay))).collect()
}

#[test]
fn delayed_writes_of_every_kind_are_refused_only_if_their_key_has_changed() {
    let runs = run_all(0..6, Delay::Faults);
    let refused: BTreeSet<_> = runs.iter().flat_map(|run| run.overtaken.keys().copied()).collect();
    assert_eq!(refused, ["batch", "completion", "copy", "delete", "put", "tags", "transaction"].into());
    assert!(runs.iter().map(|run| run.written_late).sum::<u64>() >= 20, "{runs:?}");
}

#[test]
fn a_hot_key_fails_neither_on_distant_members_nor_behind_equal_queues() {
    assert!(run_all(0..8, Delay::Distance).iter().all(|run| run.written >= 100));
    assert!(run_all(0..3, Delay::Queues).iter().all(|run| run.written_late >= 100));
}

#[test]
fn each_rule_is_needed() {
    for defect in Defect::OF_LATE_WRITES {
        let delay = if defect == Defect::UnmarkedSlowPuts { Delay::Queues } else { Delay::Faults };
        let is_caught = |seed: &u64| {
            let scenario = scenario(*seed, delay);
            let found = run(Scenario { defect: Some(defect), ..scenario });
            found.is_err_and(|violation| defect.shows_as().contains(&violation.check)) && run(scenario).is_ok()
        };
        let seed = (0..60).step_by(2).find(is_caught);
        assert!(seed.is_some(), "no check notices {defect}");
    }
}

#[test]
#[ignore = "runs 480 simulations"]
fn many_seeds() {
    for (seeds, delay) in [(100..500, Delay::Faults), (100..140, Delay::Distance), (100..140, Delay::Queues)] {
        let runs = run_all(seeds, delay);
        let refused: u64 = runs.iter().flat_map(|run| run.overtaken.values()).sum();
        let (written, late) = runs.iter().fold((0, 0), |sum, run| (sum.0 + run.written, sum.1 + run.written_late));
        assert!(
            written > 0 && late + refused > 0,
            "{delay:?}: {written} written, {late} of them late; {refused} refused"
        );
    }
}
