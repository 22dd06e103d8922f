//! No choice of an autopilot breaks a guarantee, and a frozen holder is safe only because its wall clock jumps.

use sim::group::{Coverage, Drift, Options, Piloting, run};

fn options(seed: u64, piloting: Piloting) -> Options {
    Options { autopilot: Some(piloting), ..Options::new(seed, 3, 1) }
}

#[test]
fn groups_hold_under_the_real_and_a_hostile_autopilot() {
    for piloting in [Piloting::Real, Piloting::Hostile] {
        let mut met = Coverage::default();
        for seed in 0..8 {
            match run(options(seed, piloting)) {
                Ok(report) => met.add(&report.coverage),
                Err(failure) => panic!("{piloting:?}, seed {seed}: {:?}", failure.violation),
            }
        }
        assert!(met.autopilot_decisions >= 4 && met.autopilot_leases >= 4 && met.holders_frozen > 0, "{met}");
    }
}

#[test]
fn a_freeze_causes_a_stale_read_only_if_the_wall_clock_stands_still_too() {
    let stale = |seed: &u64| {
        let failed = run(Options { drift: Drift::UnseenFreeze, ..options(*seed, Piloting::Hostile) }).err();
        failed.is_some_and(|failure| failure.violation.check == "serializability")
    };
    let seed = (0..100).find(stale).expect("a stale read at a holder that was frozen");
    assert!(run(options(seed, Piloting::Hostile)).is_ok(), "seed {seed}");
}
