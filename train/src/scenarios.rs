//! Training families that imitate a service's traffic over time.

use std::f64::consts::TAU;

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use crate::trace::{ROUNDS, Round, TRAINING_REGIONS, Trace, log_uniform};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Family {
    /// Each region is busy in its own daytime. A day lasts 50 to 110 s, and no two days are equally busy.
    DailyCycles,
    /// Over a steady load, one to three crowds of readers arrive in a region within seconds, and fade.
    FlashCrowds,
    /// Beside steady readers, a job in one region first reads and then writes, every 25 to 60 s.
    BatchJobs,
    /// One region writes each batch into a new directory, and another then reads it once or twice.
    Pipeline,
    /// All regions read many directories now and then, and one region writes `logs/` without pause.
    BusyLogs,
}

/// Twenty-four directories in a parent.
macro_rules! directories {
    ($parent:literal) => {
        directories!($parent, 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23)
    };
    ($parent:literal, $($number:literal)*) => {
        [$(concat!($parent, $number, "/")),*]
    };
}

/// A member's reads and writes per second, in a round.
type Rates = Box<dyn Fn(usize, usize) -> (f64, f64)>;

impl Family {
    pub const ALL: [Self; 5] = [Self::DailyCycles, Self::FlashCrowds, Self::BatchJobs, Self::Pipeline, Self::BusyLogs];

    pub fn trace(self, seed: u64) -> Trace {
        let random = &mut ChaCha8Rng::seed_from_u64(seed);
        random.set_stream(100 + self as u64);
        let idle = Trace::idle(TRAINING_REGIONS, seed, random);
        let rates = match self {
            Self::DailyCycles => daily_cycles(idle.members, random),
            Self::FlashCrowds => flash_crowds(idle.members, random),
            Self::BatchJobs => batch_jobs(idle.members, random),
            Self::Pipeline => return pipeline(idle, random),
            Self::BusyLogs => return busy_logs(idle, random),
        };
        Trace { rounds: draw(idle.rounds, &rates, random), ..idle }
    }
}

fn draw(idle: Vec<Round>, rates: &Rates, random: &mut ChaCha8Rng) -> Vec<Round> {
    let keys = [30, 1000, 1000, 100_000][random.random_range(0..4)];
    let round = |(second, round): (usize, Round)| round.draw(|member| rates(second, member), ("", keys), random);
    idle.into_iter().enumerate().map(round).collect()
}

fn daily_cycles(members: usize, random: &mut ChaCha8Rng) -> Rates {
    let (rate, write_share) = (log_uniform(random, (8.0, 80.0)), log_uniform(random, (0.03, 0.5)));
    let (day, night) = (random.random_range(50.0..110.0), log_uniform(random, (0.01, 0.15)));
    let region = |_| {
        let (zone, size) = (random.random_range(0.0..1.0), log_uniform(random, (0.3, 1.0)));
        (zone, [(); 8].map(|()| size * random.random_range(0.8..1.2)))
    };
    let regions: Vec<(f64, [f64; 8])> = (0..members).map(region).collect();
    Box::new(move |second, member| {
        let (zone, peaks) = regions[member];
        let days = second as f64 / day + zone;
        let daylight = (0.2 - (TAU * days).cos()).max(0.0) / 1.2;
        let requests = rate * peaks[days as usize] * (night + daylight);
        (requests * (1.0 - write_share), requests * write_share)
    })
}

fn flash_crowds(members: usize, random: &mut ChaCha8Rng) -> Rates {
    let (rate, write_share) = (log_uniform(random, (3.0, 20.0)), log_uniform(random, (0.1, 0.7)));
    let weights: Vec<f64> = (0..members).map(|_| log_uniform(random, (0.03, 1.0))).collect();
    let count = random.random_range(1..=3);
    let crowd = |_| {
        let (member, start) = (random.random_range(0..members), random.random_range(20.0..200.0));
        let (ramp, fade) = (random.random_range(1.0..8.0), random.random_range(8.0..30.0));
        (member, start, ramp, fade, log_uniform(random, (4.0, 15.0)))
    };
    let crowds: Vec<(usize, f64, f64, f64, f64)> = (0..count).map(crowd).collect();
    Box::new(move |second, member| {
        let height = |&(_, start, ramp, fade, peak): &(usize, f64, f64, f64, f64)| {
            let since = (second as f64 - start).max(0.0);
            peak * (since / ramp).min(1.0) * (-(since - ramp).max(0.0) / fade).exp()
        };
        let crowded: f64 = crowds.iter().filter(|crowd| crowd.0 == member).map(height).sum();
        (rate * (weights[member] * (1.0 - write_share) + crowded), rate * weights[member] * write_share)
    })
}

fn batch_jobs(members: usize, random: &mut ChaCha8Rng) -> Rates {
    let (rate, period) = (log_uniform(random, (4.0, 25.0)), random.random_range(25..=60));
    let (worker, job_rate) = (random.random_range(0..members), rate * log_uniform(random, (2.0, 8.0)));
    let (reading, writing) = (random.random_range(2..=6), random.random_range(4..=12));
    let weights: Vec<f64> = (0..members).map(|_| log_uniform(random, (0.05, 0.6))).collect();
    let first = random.random_range(0..period);
    // A scheduler starts a job up to two seconds late.
    let starts: Vec<usize> = (first..ROUNDS).step_by(period).map(|due| due + random.random_range(0..=2)).collect();
    Box::new(move |second, member| {
        let (reads, writes) = (rate * weights[member], 0.03 * rate * weights[member]);
        match starts.iter().rev().find_map(|start| second.checked_sub(*start)).filter(|_| member == worker) {
            Some(since) if since < reading => (reads + job_rate, writes),
            Some(since) if since < reading + writing => (reads, writes + job_rate),
            _ => (reads, writes),
        }
    })
}

fn pipeline(idle: Trace, random: &mut ChaCha8Rng) -> Trace {
    let (rate, passes) = (log_uniform(random, (4.0, 30.0)), random.random_range(1.0..2.0));
    let writer = random.random_range(0..idle.members);
    let reader = (writer + random.random_range(1..idle.members)) % idle.members;
    // The writing and the reading each last this long, and the pause after them varies.
    let length = random.random_range(2..=8);
    let mut steps = Vec::new();
    for directory in directories!("batches/") {
        steps.extend(std::iter::repeat_n((directory, writer, (0.0, rate)), length));
        steps.extend(std::iter::repeat_n((directory, reader, (passes * rate, 0.0)), length));
        steps.extend(std::iter::repeat_n((directory, reader, (0.0, 0.0)), random.random_range(2..=10)));
    }
    let mut steps = steps.into_iter();
    let draw = |round: Round| match steps.next() {
        Some((directory, site, rates)) => {
            round.draw(|member| if member == site { rates } else { (0.0, 0.0) }, (directory, 1000), random)
        }
        None => round,
    };
    Trace { rounds: idle.rounds.into_iter().map(draw).collect(), ..idle }
}

fn busy_logs(idle: Trace, random: &mut ChaCha8Rng) -> Trace {
    let (reads, writes) = (log_uniform(random, (0.01, 0.2)), log_uniform(random, (5.0, 60.0)));
    let writer = random.random_range(0..idle.members);
    let draw = |round: Round| {
        let round = round.draw(|member| (0.0, writes * f64::from(member == writer)), ("logs/", 100_000), random);
        let read = |round: Round, directory| round.draw(|_| (reads, 0.0), (directory, 1000), random);
        directories!("").into_iter().fold(round, read)
    };
    Trace { rounds: idle.rounds.into_iter().map(draw).collect(), ..idle }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trace::Kind;

    #[test]
    fn every_trace_has_reads_and_writes_and_depends_only_on_its_seed() {
        for (family, seed) in Family::ALL.into_iter().flat_map(|family| (0..4).map(move |seed| (family, seed))) {
            let requests = |seed| family.trace(seed).rounds.into_iter().flat_map(|round| round.requests);
            for kind in [Kind::Read, Kind::Write] {
                assert!(requests(seed).filter(|request| request.kind == kind).count() > 20, "{family:?} {kind:?}");
            }
            assert!(requests(seed).eq(requests(seed)) && !requests(seed).eq(requests(seed + 2)), "{family:?}");
        }
    }
}
