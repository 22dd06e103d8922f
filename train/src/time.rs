//! Times the pilot's rounds where they cost most: nine members all read and write every range.

use std::time::Instant;

use autopilot::{Access, Observer, Pilot, Report, Round, Statistics};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use types::ReplicaId;

use crate::trace::{TRAINING_REGIONS, random_regions};

const MEMBERS: usize = 9;
/// Rounds before the measurement, in which every member becomes a possible holder.
const WARM_UP_ROUNDS: u64 = 10;
const ROUNDS: u64 = 100;

/// Prints the time of `Pilot::decide`, divided by the number of ranges.
pub fn decisions() {
    println!("| Ranges | Median per range, ms | Maximum per range, ms | Forecasts suspended |");
    println!("| ---: | ---: | ---: | --- |");
    for ranges in [1, 30] {
        let (mut times_ms, was_suspended) = measure(ranges);
        times_ms.sort_by(f64::total_cmp);
        let (median, maximum) = (times_ms[times_ms.len() / 2], times_ms[times_ms.len() - 1]);
        println!("| {ranges} | {median:.3} | {maximum:.3} | {was_suspended} |");
    }
}

/// The milliseconds per range of each round, and whether the forecasts were suspended in any.
fn measure(ranges: usize) -> (Vec<f64>, bool) {
    let mut random = ChaCha8Rng::seed_from_u64(0);
    let round_trips_ms = random_regions(TRAINING_REGIONS, MEMBERS, &mut random);
    let members: Vec<ReplicaId> = (1..).take(MEMBERS).map(ReplicaId).collect();
    let observers: Vec<Observer> = members.iter().map(|_| Observer::default()).collect();
    let (mut pilot, began) = (Pilot::new(1), Instant::now());
    let (mut times_ms, mut was_suspended) = (Vec::new(), false);
    for number in 0..WARM_UP_ROUNDS + ROUNDS {
        let (plan, mut reports) = (pilot.plan().unwrap_or_default(), Vec::new());
        for ((id, observer), row) in members.iter().zip(&observers).zip(&round_trips_ms) {
            for bucket in (0..ranges).map(|range| format!("bucket{range}")) {
                for (access, count) in [(Access::Read, 20), (Access::Write, 2)] {
                    for _ in 0..random.random_range(count..2 * count) {
                        observer.count(access, &bucket, &format!("k{}", random.random_range(0..1000)));
                    }
                }
            }
            let round_trips_us = members.iter().zip(row).map(|(to, ms)| (*to, (ms * 1000.0) as u32)).collect();
            let counted = observer.take(number * 1_000_000_000, &plan);
            reports.push((*id, Report { round_trips_us, may_hold: true, ..counted }));
        }
        let (has_exceptions, time_ms) = (true, number * 1000);
        let round = Round { has_exceptions, members: &members, faults: 4, reports, manual: &[], time_ms };
        let deciding = Instant::now();
        let changes = pilot.decide(round, || began.elapsed().as_nanos() as u64);
        let took_ms = deciding.elapsed().as_secs_f64() * 1000.0;
        pilot.apply(&changes);
        if number >= WARM_UP_ROUNDS {
            let Statistics { ranges: tracked, is_suspended, .. } = pilot.statistics();
            assert_eq!(tracked, ranges, "every bucket is one range");
            times_ms.push(took_ms / ranges as f64);
            was_suspended |= is_suspended;
        }
    }
    (times_ms, was_suspended)
}
