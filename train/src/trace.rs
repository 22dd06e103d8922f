//! A trace: the requests and the network of each second.

use std::collections::BTreeMap;

use autopilot::{Access, Load, Member, Network, Observer};
use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use rand_chacha::ChaCha8Rng;
use rand_distr::{Distribution as _, Poisson};

use crate::clients::{Client, Origin};

pub const BUCKET: &str = "data";
/// The length of a trace in an evaluation.
pub const ROUNDS: usize = 240;
/// Google Cloud's regions.
pub const TRAINING_REGIONS: &str = include_str!("../../crates/entangle/src/commands/demo/rtt_gcp.csv");
/// AWS's regions.
pub const HELD_OUT_REGIONS: &str = include_str!("../../bench/rtt_aws.csv");

pub struct Trace {
    pub members: usize,
    pub faults: usize,
    pub rounds: Vec<Round>,
    /// On the real driver, these send the requests that have an origin, instead of the rounds.
    pub clients: Vec<Client>,
}

/// One second.
pub struct Round {
    pub network: Network,
    pub requests: Vec<Request>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Request {
    /// Since the start of the round.
    pub offset_ns: u32,
    pub member: usize,
    pub kind: Kind,
    /// Empty, or ends with a slash.
    pub directory: &'static str,
    pub key: u32,
    pub origin: Option<Origin>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Read,
    /// A listing of the directory.
    List,
    Write,
}

impl Trace {
    pub fn new(faults: usize, rounds: Vec<Round>) -> Self {
        Self { members: rounds[0].network.size(), faults, rounds, clients: Vec::new() }
    }

    /// A trace without requests, in random regions of a table: three for an even seed, and otherwise five.
    pub fn idle(table: &str, seed: u64, random: &mut ChaCha8Rng) -> Self {
        let members = [3, 5][seed as usize % 2];
        let round_trips = random_regions(table, members, random);
        let faults = random.random_range(1..=(members - 1) / 2);
        Self::new(faults, (0..ROUNDS).map(|_| Round::idle(&round_trips, faults)).collect())
    }

    pub fn requests(&self) -> f64 {
        self.rounds.iter().map(|round| round.requests.len()).sum::<usize>().max(1) as f64
    }
}

impl Round {
    pub fn idle(round_trips_ms: &[Vec<f64>], faults: usize) -> Self {
        let members = vec![Member::HEALTHY; round_trips_ms.len()];
        Self { network: Network::new(members, faults, round_trips_ms.to_vec()), requests: Vec::new() }
    }

    /// Adds Poisson arrivals at each member's rates of reads and writes. A request picks one of `keys` keys uniformly.
    pub fn draw(
        mut self,
        rates: impl Fn(usize) -> (f64, f64),
        (directory, keys): (&'static str, u32),
        random: &mut ChaCha8Rng,
    ) -> Self {
        for member in 0..self.network.size() {
            let (reads, writes) = rates(member);
            for (kind, rate) in [(Kind::Read, reads), (Kind::Write, writes)] {
                for _ in 0..Poisson::new(rate).map_or(0.0, |poisson| poisson.sample(random)) as usize {
                    let (offset_ns, key) = (random.random_range(0..1_000_000_000), random.random_range(0..keys));
                    self.requests.push(Request { offset_ns, member, kind, directory, key, origin: None });
                }
            }
        }
        self
    }

    pub fn load(&self) -> Load {
        load(self.network.size(), &self.requests)
    }
}

impl Request {
    /// The key, or the prefix of a listing.
    pub fn name(&self) -> String {
        if self.kind == Kind::List { self.directory.to_owned() } else { format!("{}k{}", self.directory, self.key) }
    }

    pub fn count(&self, observer: &Observer) {
        match self.kind {
            Kind::Read => observer.count(Access::Read, BUCKET, &self.name()),
            Kind::List => observer.count_listing(BUCKET, self.directory),
            Kind::Write => observer.count(Access::Write, BUCKET, &self.name()),
        }
    }

    pub fn time(&self, observer: &Observer, latency_ns: u64) {
        match self.kind {
            Kind::Read => observer.time(Access::Read, BUCKET, &self.name(), latency_ns),
            Kind::List => observer.time_listing(BUCKET, self.directory, latency_ns),
            Kind::Write => observer.time(Access::Write, BUCKET, &self.name(), latency_ns),
        }
    }
}

/// The load of one second's requests, with their exact contention.
pub fn load(members: usize, requests: &[Request]) -> Load {
    let (mut load, mut writers) = (Load::idle(members), BTreeMap::<_, Vec<usize>>::new());
    for write in requests.iter().filter(|request| request.kind == Kind::Write) {
        let earlier = writers.entry((write.key, write.directory)).or_default();
        load.writes[write.member] += 1.0;
        load.write_pairs += 2.0 * earlier.iter().filter(|member| **member != write.member).count() as f64;
        earlier.push(write.member);
    }
    for read in requests.iter().filter(|request| request.kind != Kind::Write) {
        load.reads[read.member] += 1.0;
        load.read_pairs += writers.get(&(read.key, read.directory)).map_or(0, Vec::len) as f64;
    }
    load
}

/// The round trips between `count` random regions of a table.
pub fn random_regions(table: &str, count: usize, random: &mut ChaCha8Rng) -> Vec<Vec<f64>> {
    let mut names: Vec<&str> = rows(table).map(|(name, _)| name).collect();
    names.shuffle(random);
    regions(table, &names[..count])
}

pub fn regions(table: &str, names: &[&str]) -> Vec<Vec<f64>> {
    let all: Vec<_> = rows(table).collect();
    let index = |name: &&str| all.iter().position(|(other, _)| other == name).expect("a region of the table");
    names.iter().map(|from| names.iter().map(|to| all[index(from)].1[index(to)]).collect()).collect()
}

fn rows(table: &str) -> impl Iterator<Item = (&str, Vec<f64>)> {
    table.lines().filter(|line| !line.starts_with('#')).skip(1).map(|line| {
        let (name, cells) = line.split_once(',').expect("a row of round trips");
        (name, cells.split(',').map(|cell| cell.parse().expect("a round trip")).collect())
    })
}

pub fn log_uniform(random: &mut ChaCha8Rng, (least, most): (f64, f64)) -> f64 {
    random.random_range(least.ln()..most.ln()).exp()
}
