//! Overload slows a group down and never stops it.

use sim::group::overload::{Outcome, Scenario, run};
use sim::group::{Coverage, Options};

/// Three times the capacity for 10 s. Writes may then still wait 5 s for admission.
const NARROW: Scenario = Scenario {
    seed: 1,
    group: (3, 1),
    kbit: 2_000,
    last_kbit: None,
    one_way_ms: 50,
    queue_ms: 50,
    cost_us: 0,
    body_len: 16 * 1024,
    load_percent: 300,
    load_ms: 10_000,
    recovery_ms_max: 12_000,
    has_flow_control: true,
};

/// 1.6 s of link time at once, through routers that drop nothing.
const BURST: Scenario = Scenario {
    kbit: 10_000,
    queue_ms: 60_000,
    body_len: 100 * 1024,
    load_percent: 1_600,
    load_ms: 100,
    recovery_ms_max: 2_800,
    ..NARROW
};

fn holds(scenario: Scenario) -> Outcome {
    let outcome = run(scenario).unwrap_or_else(|violation| panic!("{scenario:?}: {violation:?}"));
    assert_eq!(outcome.failed, 0, "{outcome:?}");
    outcome
}

#[test]
fn overload_is_shed_and_the_links_stay_full() {
    for group in [(3, 1), (5, 2)] {
        let outcome = holds(Scenario { group, ..NARROW });
        assert!(outcome.shed > 0 && outcome.false_alarms == 0, "{outcome:?}");
        assert!(outcome.goodput_percent >= 65 && outcome.sent_percent <= 135, "{outcome:?}");
    }
}

#[test]
fn a_burst_takes_little_more_than_its_link_time() {
    let outcome = holds(BURST);
    assert!(outcome.shed == 0 && outcome.sent_percent <= 110, "{outcome:?}");
}

#[test]
fn without_flow_control_a_group_does_not_recover_in_time() {
    let violation = run(Scenario { has_flow_control: false, ..NARROW }).unwrap_err();
    assert_eq!(violation.check, "overload", "{violation:?}");
}

#[test]
fn small_writes_do_not_wait_behind_the_queue() {
    let outcome = holds(Scenario { kbit: 10_000, load_ms: 3_000, ..NARROW });
    assert!(outcome.probe_ms_max <= 1_200 && outcome.recovery_ms >= 4_000, "{outcome:?}");
}

#[test]
fn a_slow_member_does_not_throttle_the_others() {
    let outcome = holds(Scenario { kbit: 10_000, last_kbit: Some(2_000), load_percent: 80, load_ms: 5_000, ..NARROW });
    assert!(outcome.shed == 0 && outcome.goodput_percent >= 70, "{outcome:?}");
}

#[test]
fn a_wide_link_carries_a_heavy_load_without_a_queue() {
    let outcome = holds(Scenario { kbit: 1_000_000, body_len: 100 * 1024, load_percent: 20, load_ms: 1_000, ..NARROW });
    assert!(outcome.shed == 0 && outcome.recovery_ms <= 300, "{outcome:?}");
}

#[test]
fn a_busy_cpu_sheds_only_under_a_lasting_load() {
    let busy = Scenario { kbit: 1_000_000, one_way_ms: 5, cost_us: 1_500, load_percent: 2, load_ms: 5_000, ..NARROW };
    let outcome = holds(Scenario { load_ms: 1_200, ..busy });
    assert_eq!(outcome.shed, 0, "{outcome:?}");
    let outcome = holds(busy);
    assert!(outcome.shed > 0 && outcome.probe_ms_max >= 1_000, "{outcome:?}");
}

#[test]
fn groups_hold_under_faults_on_narrow_links() {
    let mut met = Coverage::default();
    for (seed, (nodes, faults)) in (0..9).zip([(3, 1), (3, 1), (5, 2)].into_iter().cycle()) {
        match sim::group::run(Options { is_narrow: true, ..Options::new(seed, nodes, faults) }) {
            Ok(report) => met.add(&report.coverage),
            Err(failure) => panic!("{nodes}/{faults}, seed {seed}: {:?}", failure.violation),
        }
    }
    assert!(met.commands > 200 && met.crashes > 9, "{met}");
}
