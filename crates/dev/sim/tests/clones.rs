//! Copies of a replica's disk are started at random points of random schedules.

use sim::random::Random;
use sim::schedule::{Setting, Step, draw, trace};

const SCHEDULES: u64 = 100;

#[test]
fn an_overtaken_copy_is_refused_and_the_original_is_not() {
    for (replicas, faults) in [(3, 1), (5, 2)] {
        let (setting, mut refused) = (Setting::new(replicas, faults), 0);
        for seed in 0..SCHEDULES {
            let mut random = Random::new(seed, "clones");
            let (mut steps, _) = draw(setting, seed);
            for _ in 0..6 {
                let clone = Step::Clone(random.index(replicas), random.index(5));
                steps.insert(random.index(steps.len()), clone);
            }
            let mut count = |step: &Step, applied: bool, _: &[String]| {
                refused += u64::from(applied && matches!(step, Step::Clone(..)));
            };
            if let Err(violation) = trace(setting, &steps, &mut count) {
                let lines: Vec<String> = steps.iter().map(Step::to_string).collect();
                panic!(
                    "{replicas} replicas, seed {seed}: {}: {}\n{}",
                    violation.check,
                    violation.reason,
                    lines.join("\n")
                );
            }
        }
        assert!(refused > SCHEDULES, "only {refused} copies were refused");
    }
}
