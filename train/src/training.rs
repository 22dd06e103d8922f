//! The training families, on which policies may be tuned. A family and a seed determine a trace.

use std::f64::consts::TAU;

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use crate::trace::{Round, TRAINING_REGIONS, Trace, log_uniform, random_regions};

/// How the load changes over time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Family {
    /// The busy region changes abruptly, every 30 to 150 s.
    Phases,
    /// Each member's reads and writes switch on and off, for exponentially distributed times.
    OnOff,
    /// A constant load.
    Steady,
    /// The load moves smoothly round the regions.
    FollowTheSun,
    /// A constant load; one member's links are slower in the middle third.
    SlowLinks,
    /// All regions read and write equally.
    EvenMix,
    /// Bursts of reads with Pareto-distributed lengths, over steady writes.
    HeavyTails,
    /// Two regions take turns, with a fixed period of 7 to 13 s.
    SquareWave,
    /// All regions read, and one at a time writes in short storms.
    WriteStorms,
    /// Bursts of a second or two, with silence between them.
    Spikes,
    /// A directory and three below it, each with a load of its own.
    Directories,
}

/// A member's reads and writes in a round, relative to the trace's rate.
type Shape = Box<dyn Fn(usize, usize) -> (f64, f64)>;

impl Family {
    pub const ALL: [Self; 11] = [
        Self::Phases,
        Self::OnOff,
        Self::Steady,
        Self::FollowTheSun,
        Self::SlowLinks,
        Self::EvenMix,
        Self::HeavyTails,
        Self::SquareWave,
        Self::WriteStorms,
        Self::Spikes,
        Self::Directories,
    ];

    pub fn trace(self, seed: u64, length: usize) -> Trace {
        let random = &mut ChaCha8Rng::seed_from_u64(seed);
        random.set_stream(self as u64);
        let members = [3, 5][seed as usize % 2];
        let round_trips = random_regions(TRAINING_REGIONS, members, random);
        let (faults, slowed) = (random.random_range(1..=(members - 1) / 2), random.random_range(0..members));
        let idle = |second: usize| {
            let mut round_trips = round_trips.clone();
            if self == Self::SlowLinks && second * 3 / length == 1 {
                for other in (0..members).filter(|other| *other != slowed) {
                    round_trips[slowed][other] += 120.0;
                    round_trips[other][slowed] += 120.0;
                }
            }
            Round::idle(&round_trips, faults)
        };
        let mut rounds: Vec<Round> = (0..length).map(idle).collect();
        let directories: &[&str] = if self == Self::Directories { &["a/", "a/b/", "a/c/", "a/d/"] } else { &[""] };
        for directory in directories {
            let keys = [10, 1000, 1000, 100_000][random.random_range(0..4)];
            let rate = log_uniform(random, (3.0, 100.0)) / directories.len() as f64;
            let shape = self.shape(members, length, random);
            let draw = |(second, round): (usize, Round)| {
                let rates = |member| (shape(second, member).0 * rate, shape(second, member).1 * rate);
                round.draw(rates, (directory, keys), random)
            };
            rounds = rounds.into_iter().enumerate().map(draw).collect();
        }
        Trace::new(faults, rounds)
    }

    fn shape(self, n: usize, rounds: usize, random: &mut ChaCha8Rng) -> Shape {
        let write_share = log_uniform(random, (0.03, 0.6));
        let background = log_uniform(random, (0.01, 0.2));
        let level = move |is_on: bool| if is_on { 1.0 } else { background };
        let mixed = move |reads: f64, writes: f64| (reads * (1.0 - write_share), writes * write_share);
        let even = move |weight: f64| mixed(weight, weight);
        match self {
            Self::Phases => {
                let length = random.random_range(30..150);
                let busy: Vec<usize> = (0..=rounds / length).map(|_| random.random_range(0..n)).collect();
                Box::new(move |round, member| even(level(busy[round / length] == member)))
            }
            Self::OnOff | Self::Spikes => {
                let is_spiky = self == Self::Spikes;
                let (on, off) = if is_spiky { ((0.3, 1.5), (5.0, 30.0)) } else { ((2.0, 40.0), (0.7, 5.0)) };
                let (on, is_coupled) = (log_uniform(random, on), random.random_bool(0.5));
                let off = on * log_uniform(random, off);
                let length = |random: &mut ChaCha8Rng, is_on| exponential(random, if is_on { on } else { off });
                let sources: Vec<Vec<bool>> = (0..2 * n).map(|_| stretches(rounds, random, length)).collect();
                let level = move |is_on: bool| if is_spiky { f64::from(is_on) } else { level(is_on) };
                Box::new(move |round, member| {
                    let writer = if is_coupled { member } else { n + member };
                    mixed(level(sources[member][round]), level(sources[writer][round]))
                })
            }
            Self::Steady | Self::SlowLinks => {
                let weights: Vec<_> = (0..n).map(|_| [(); 2].map(|()| log_uniform(random, (0.03, 1.0)))).collect();
                Box::new(move |_, member| mixed(weights[member][0], weights[member][1]))
            }
            Self::FollowTheSun => {
                let period = random.random_range(200.0..500.0);
                Box::new(move |round, member| {
                    let height = (TAU * (round as f64 / period + member as f64 / n as f64)).cos();
                    even(background + height.max(0.0).powi(2))
                })
            }
            Self::EvenMix => Box::new(move |_, _| (0.5 / n as f64, 0.5 / n as f64)),
            Self::HeavyTails => {
                let pareto = |random: &mut ChaCha8Rng| 3.0 / random.random_range(1e-9_f64..1.0).powf(1.0 / 1.5);
                let length = |random: &mut _, is_on| if is_on { pareto(random) } else { exponential(random, 20.0) };
                let sources: Vec<Vec<bool>> = (0..n).map(|_| stretches(rounds, random, length)).collect();
                Box::new(move |round, member| (level(sources[member][round]), write_share / n as f64))
            }
            Self::SquareWave => {
                let period = random.random_range(7..=13);
                Box::new(move |round, member| even(level(round / period % 2 == member)))
            }
            Self::WriteStorms => {
                let length =
                    |random: &mut ChaCha8Rng, is_on| random.random_range(if is_on { 3.0..10.0 } else { 10.0..30.0 });
                let storms = stretches(rounds, random, length);
                Box::new(move |round, member| {
                    let is_storm = storms[round] && round / 40 % n == member;
                    (0.4 / n as f64, if is_storm { 1.5 } else { 0.02 / n as f64 })
                })
            }
            Self::Directories => {
                let families = [Self::Spikes, Self::Spikes, Self::OnOff, Self::Steady];
                let (shape, is_written) =
                    (families[random.random_range(0..4)].shape(n, rounds, random), random.random());
                Box::new(move |round, member| {
                    let (reads, writes) = shape(round, member);
                    if is_written { (writes, reads) } else { (reads, writes) }
                })
            }
        }
    }
}

fn exponential(random: &mut ChaCha8Rng, mean: f64) -> f64 {
    -mean * random.random_range(1e-9_f64..1.0).ln()
}

/// Whether a source is on in each round. `length` draws the length of a stretch, given whether it is on.
fn stretches(rounds: usize, random: &mut ChaCha8Rng, length: impl Fn(&mut ChaCha8Rng, bool) -> f64) -> Vec<bool> {
    let (mut states, mut is_on) = (Vec::new(), random.random_bool(0.3));
    while states.len() < rounds {
        states.extend(std::iter::repeat_n(is_on, (length(random, is_on).ceil() as usize).clamp(1, rounds)));
        is_on = !is_on;
    }
    states
}
