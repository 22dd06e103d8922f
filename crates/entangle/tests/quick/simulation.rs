//! Simulated crashes and network faults, with other seeds than those of the simulator's own tests.

const FIRST_SEED: u64 = 5_000;

#[test]
fn a_single_node_keeps_what_it_acknowledged() {
    let (mut acknowledged, mut crashes) = (0, 0);
    for seed in FIRST_SEED..FIRST_SEED + 20 {
        let report =
            sim::run(sim::Options::new(seed)).unwrap_or_else(|failure| panic!("seed {seed}: {}", failure.reason));
        acknowledged += report.acked;
        crashes += report.crashes;
    }
    assert!(acknowledged > 200 && crashes > 20, "{acknowledged} writes, {crashes} crashes");
}

#[test]
fn groups_stay_linearizable() {
    for (nodes, faults, seeds) in [(3, 1, 10), (5, 2, 3)] {
        let mut coverage = sim::group::Coverage::default();
        for seed in FIRST_SEED..FIRST_SEED + seeds {
            match sim::group::run(sim::group::Options::new(seed, nodes, faults)) {
                Ok(report) => coverage.add(&report.coverage),
                Err(failure) => panic!("{nodes} nodes, seed {seed}: {}", failure.violation.reason),
            }
        }
        assert!(coverage.commands > 10 * seeds && coverage.crashes > 0, "{coverage}");
    }
}
