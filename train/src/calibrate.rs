//! Compares the latency model with the real driver, for fixed choices and steady loads.

use autopilot::Choice;
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;

use crate::cluster;
use crate::fluid::{self, Control};
use crate::trace::{Round, TRAINING_REGIONS, Trace, random_regions};

/// Prints the driver's mean latency against the predicted one.
pub fn latencies() {
    println!("| Members, faults | Keys | Writes, no home | Writes, home | Quorum reads | Leased reads |");
    println!("| --- |{}", " ---: |".repeat(5));
    for (members, faults) in [(3, 1), (5, 1), (5, 2)] {
        for keys in [100_000, 30, 3] {
            let all = (1 << members) - 1;
            let cases = [(0.0, 0, None), (0.0, 0, Some(0)), (100.0, 0, None), (100.0, all, None)];
            let cells = cases.map(|(reads, holders, home)| {
                let [mut measured, mut predicted] = [0.0; 2];
                for seed in 0..2 {
                    let random = &mut ChaCha8Rng::seed_from_u64(seed);
                    let round_trips = random_regions(TRAINING_REGIONS, members, random);
                    let rates = (reads / members as f64, if reads > 0.0 { 10.0 } else { 40.0 } / members as f64);
                    // The choice takes effect in the two idle rounds.
                    let round = |number| {
                        let rates = |_| if number < 2 { (0.0, 0.0) } else { rates };
                        Round::idle(&round_trips, faults).draw(rates, ("", keys), random)
                    };
                    let trace = Trace::new(faults, (0..10).map(round).collect());
                    let schedule = vec![Choice { holders, home }; trace.rounds.len()];
                    measured += cluster::run(&trace, Control::Schedule(&schedule)).mean_ms / 2.0;
                    predicted += fluid::run(&trace, Control::Schedule(&schedule)).mean_ms / 2.0;
                }
                format!("{measured:.0} / {predicted:.0}")
            });
            println!("| {members}, {faults} | {keys} | {} |", cells.join(" | "));
        }
    }
}
