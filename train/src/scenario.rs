//! Topologies and trace families, for training and held out. A family and a seed determine a trace.

use autopilot::{Load, Member, Network};
use rand::seq::SliceRandom as _;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use rand_distr::{Distribution as _, Poisson, StandardNormal};

/// Training uses subsets of Google Cloud's regions.
const TRAINING_REGIONS: &str = include_str!("../../crates/entangle/src/commands/demo/rtt_gcp.csv");
/// Evaluation uses subsets of AWS's regions.
const HELD_OUT_REGIONS: &str = include_str!("../../bench/rtt_aws.csv");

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
}

pub const TRAINING: [Family; 4] = [Family::Phases, Family::OnOff, Family::Steady, Family::OnOff];
pub const SLOW: [Family; 3] = [Family::FollowTheSun, Family::SlowLinks, Family::EvenMix];
pub const BURSTY: [Family; 3] = [Family::HeavyTails, Family::SquareWave, Family::WriteStorms];

/// One second.
pub struct Round {
    pub network: Network,
    /// The requests that arrive, with the true contention.
    pub actual: Load,
    /// The same, with the noise of the key sketches.
    pub seen: Load,
}

pub struct Trace {
    pub members: usize,
    pub faults: usize,
    /// Requests pick one of so many keys uniformly.
    pub keys: u32,
    pub rounds: Vec<Round>,
}

/// Reads and writes per second, by member.
type Rates = (Vec<f64>, Vec<f64>);

impl Trace {
    /// A trace for a group of one of these sizes.
    pub fn new(family: Family, seed: u64, sizes: &[usize], rounds: usize) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        random.set_stream(family as u64);
        let is_training = TRAINING.contains(&family);
        let n = sizes[random.random_range(0..sizes.len())];
        let round_trips = regions(if is_training { TRAINING_REGIONS } else { HELD_OUT_REGIONS }, n, &mut random);
        let faults = random.random_range(1..=(n - 1) / 2);
        let keys = [10, 1000, 1000, 100_000][random.random_range(0..4)];
        let rate = log_uniform(&mut random, if is_training { (3.0, 1000.0) } else { (8.0, 100.0) });
        let slowed = random.random_range(0..n);
        let rates = rates(family, (n, rounds), rate, &mut random);
        let round = |(second, rates): (usize, Rates)| {
            let mut round_trips = round_trips.clone();
            if family == Family::SlowLinks && second * 3 / rounds == 1 {
                for other in (0..n).filter(|other| *other != slowed) {
                    round_trips[slowed][other] += 120.0;
                    round_trips[other][slowed] += 120.0;
                }
            }
            Round::draw(Network::new(vec![Member::HEALTHY; n], faults, round_trips), &rates, keys, &mut random)
        };
        Self { members: n, faults, keys, rounds: rates.into_iter().enumerate().map(round).collect() }
    }

    pub fn requests(&self) -> f64 {
        self.rounds.iter().map(|round| round.actual.requests()).sum::<f64>().max(1.0)
    }
}

impl Round {
    pub fn draw(network: Network, (reads, writes): &Rates, keys: u32, random: &mut ChaCha8Rng) -> Self {
        let mut arrivals = |rates: &[f64]| -> Vec<f64> {
            rates.iter().map(|rate| Poisson::new(*rate).map_or(0.0, |poisson| poisson.sample(random))).collect()
        };
        let (reads, writes) = (arrivals(reads), arrivals(writes));
        let (read, written) = (reads.iter().sum::<f64>(), writes.iter().sum::<f64>());
        let crossing = written * written - writes.iter().map(|count| count * count).sum::<f64>();
        let (write_pairs, read_pairs) = (crossing / f64::from(keys), read * written / f64::from(keys));
        let actual = Load { reads, writes, conflicts: 0.0, write_pairs, read_pairs };
        // The variance of the inner product of two sketches with 32 counters, and of the true number of pairs.
        let mut noise = |products: f64, pairs: f64| {
            random.sample::<f64, _>(StandardNormal) * (products / 32.0 + pairs + pairs * pairs / 32.0).sqrt()
        };
        let write_pairs = write_pairs + noise(2.0 * crossing, write_pairs);
        let seen = Load { write_pairs, read_pairs: read_pairs + noise(read * written, read_pairs), ..actual.clone() };
        Self { network, actual, seen }
    }
}

pub fn training_regions(n: usize, random: &mut ChaCha8Rng) -> Vec<Vec<f64>> {
    regions(TRAINING_REGIONS, n, random)
}

fn regions(table: &str, n: usize, random: &mut ChaCha8Rng) -> Vec<Vec<f64>> {
    let row = |line: &str| line.split(',').skip(1).map(|cell| cell.parse().expect("a round trip")).collect();
    let all: Vec<Vec<f64>> = table.lines().filter(|line| !line.starts_with('#')).skip(1).map(row).collect();
    let mut chosen: Vec<usize> = (0..all.len()).collect();
    chosen.shuffle(random);
    chosen[..n].iter().map(|from| chosen[..n].iter().map(|to| all[*from][*to]).collect()).collect()
}

fn log_uniform(random: &mut ChaCha8Rng, (least, most): (f64, f64)) -> f64 {
    random.random_range(least.ln()..most.ln()).exp()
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

fn rates(family: Family, (n, rounds): (usize, usize), rate: f64, random: &mut ChaCha8Rng) -> Vec<Rates> {
    let write_share = log_uniform(random, (0.03, 0.6));
    let background = log_uniform(random, (0.01, 0.2));
    let level = |is_on: bool| if is_on { 1.0 } else { background };
    // `shape` gives a member's reads and writes in a round, relative to the rate.
    let over_time = |shape: &dyn Fn(usize, usize) -> (f64, f64)| {
        let scaled = |(reads, writes): (f64, f64)| (reads * rate, writes * rate);
        (0..rounds).map(|round| (0..n).map(|member| scaled(shape(round, member))).unzip()).collect()
    };
    let mixed = |weight: f64| (weight * (1.0 - write_share), weight * write_share);
    let exponential = |random: &mut ChaCha8Rng, mean: f64| -mean * random.random_range(1e-9_f64..1.0).ln();
    match family {
        Family::Phases => {
            let length = random.random_range(30..150);
            let busy: Vec<usize> = (0..=rounds / length).map(|_| random.random_range(0..n)).collect();
            over_time(&|round, member| mixed(level(busy[round / length] == member)))
        }
        Family::OnOff => {
            let (on, is_coupled) = (log_uniform(random, (2.0, 40.0)), random.random_bool(0.5));
            let off = on * log_uniform(random, (0.7, 5.0));
            let source =
                |_| stretches(rounds, random, |random, is_on| exponential(random, if is_on { on } else { off }));
            let sources: Vec<Vec<bool>> = (0..2 * n).map(source).collect();
            over_time(&|round, member| {
                let writer = if is_coupled { member } else { n + member };
                (mixed(level(sources[member][round])).0, mixed(level(sources[writer][round])).1)
            })
        }
        Family::Steady | Family::SlowLinks => {
            let weights: Vec<[f64; 2]> = (0..n).map(|_| [(); 2].map(|()| log_uniform(random, (0.03, 1.0)))).collect();
            over_time(&|_, member| (mixed(weights[member][0]).0, mixed(weights[member][1]).1))
        }
        Family::FollowTheSun => {
            let period = random.random_range(200.0..500.0);
            over_time(&|round, member| {
                let height = (std::f64::consts::TAU * (round as f64 / period + member as f64 / n as f64)).cos();
                mixed(background + height.max(0.0).powi(2))
            })
        }
        Family::EvenMix => over_time(&|_, _| (0.5 / n as f64, 0.5 / n as f64)),
        Family::HeavyTails => {
            let length = |random: &mut ChaCha8Rng, is_on| {
                if is_on { 3.0 / random.random_range(1e-9_f64..1.0).powf(1.0 / 1.5) } else { exponential(random, 20.0) }
            };
            let sources: Vec<Vec<bool>> = (0..n).map(|_| stretches(rounds, random, length)).collect();
            over_time(&|round, member| (level(sources[member][round]), write_share / n as f64))
        }
        Family::SquareWave => {
            let period = random.random_range(7..=13);
            over_time(&|round, member| mixed(level(round / period % 2 == member)))
        }
        Family::WriteStorms => {
            let length =
                |random: &mut ChaCha8Rng, is_on| random.random_range(if is_on { 3.0..10.0 } else { 10.0..30.0 });
            let storms = stretches(rounds, random, length);
            over_time(&|round, member| {
                let is_storm = storms[round] && round / 40 % n == member;
                (0.4 / n as f64, if is_storm { 1.5 } else { 0.02 / n as f64 })
            })
        }
    }
}
