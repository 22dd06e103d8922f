//! Traces of the pilot's observations, and their replay against a policy (`docs/internals/formats/autopilot.md`).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use types::limits::MEMBERS_MAX;

use crate::contention::Contention;
use crate::latency::{Choice, Load, Member, Network, Position, ratio};
use crate::learner::{Delays, Learner, Observation};
use crate::observer::Timings;
use crate::ranges::{RANGES_MAX, Range, Ranges};
use crate::record::Record;

const VERSION: u32 = 1;
/// No rate or delay in a frame is larger, so that no cost overflows.
const NUMBER_MAX: f64 = 1e24;

/// The observations of one round. It names no bucket, prefix or key.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Frame {
    /// The version of the format.
    pub version: u32,
    /// Unix milliseconds.
    pub time_ms: u64,
    /// The members, in rising order of their IDs.
    pub members: Vec<Member>,
    /// How many of them may fail.
    pub faults: usize,
    /// A row for each member.
    pub round_trips_ms: Vec<Vec<f64>>,
    /// The selected ranges.
    pub ranges: Vec<RangeLoad>,
}

/// The load of one key range in one round.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct RangeLoad {
    /// The ID of the range, in hex.
    pub id: String,
    /// Its requests.
    pub load: Load,
}

/// Why a frame cannot be replayed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FrameError {
    /// It has another format.
    #[error("it has version {0} of the trace format, and this build reads version {VERSION}")]
    Version(u32),
    /// Its lists do not fit together.
    #[error("it needs 1 to {MEMBERS_MAX} members, an entry for each in every list, and at most {RANGES_MAX} ranges")]
    Shape,
    /// A number is impossible.
    #[error("a rate or a delay is negative or too large")]
    Number,
}

impl Frame {
    pub(crate) fn new(time_ms: u64, network: &Network, ranges: &Ranges) -> Self {
        let selected = ranges.by_prefix.values().filter(|range| range.is_selected);
        let load = |range: &Range| RangeLoad { id: format!("{:016x}", range.id), load: range.record.last.clone() };
        Self {
            version: VERSION,
            time_ms,
            members: network.members.clone(),
            faults: network.faults,
            round_trips_ms: network.round_trips_ms.clone(),
            ranges: selected.map(load).collect(),
        }
    }

    fn network(&self) -> Result<Network, FrameError> {
        if self.version != VERSION {
            return Err(FrameError::Version(self.version));
        }
        let n = self.members.len();
        let loads = || self.ranges.iter().map(|range| &range.load);
        let lists = || self.round_trips_ms.iter().chain(loads().flat_map(|load| [&load.reads, &load.writes]));
        let fits = (1..=MEMBERS_MAX).contains(&n) && self.faults < n && self.ranges.len() <= RANGES_MAX;
        if !fits || self.round_trips_ms.len() != n || lists().any(|list| list.len() != n) {
            return Err(FrameError::Shape);
        }
        let failures = self.members.iter().flat_map(|member| [member.failures_per_hour, member.delay_ms]);
        let pairs = loads().flat_map(|load| [load.write_pairs.abs(), load.read_pairs.abs()]);
        if !lists().flatten().copied().chain(failures).chain(pairs).all(|number| (0.0..=NUMBER_MAX).contains(&number)) {
            return Err(FrameError::Number);
        }
        Ok(Network::new(self.members.clone(), self.faults, self.round_trips_ms.clone()))
    }
}

/// Who chooses in a replay.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Policy {
    /// Nobody: there are no leases and no homes.
    Off,
    /// The learned policy. It learns from the trace alone, which has no measured latencies.
    Learned,
}

/// Runs a policy on recorded rounds, and predicts the latency that it would have given.
pub struct Replay {
    policy: Policy,
    delays: Delays,
    members: usize,
    ranges: BTreeMap<String, (Contention, Record, Learner, Position)>,
    cost: f64,
    /// The requests so far.
    pub requests: f64,
    /// The changes that the policy has made.
    pub decisions: u64,
}

impl Replay {
    /// Starts without leases and homes.
    #[must_use]
    pub fn new(policy: Policy) -> Self {
        Self {
            policy,
            delays: Delays::default(),
            members: 0,
            ranges: BTreeMap::new(),
            cost: 0.0,
            requests: 0.0,
            decisions: 0,
        }
    }

    /// Replays the next round.
    pub fn feed(&mut self, frame: &Frame) -> Result<(), FrameError> {
        let network = frame.network()?;
        let mut before = core::mem::take(&mut self.ranges);
        if core::mem::replace(&mut self.members, network.size()) != network.size() {
            before.clear();
        }
        self.delays.update(&network);
        for RangeLoad { id, load } in &frame.ranges {
            let (members, off) = (network.size(), Choice::default());
            let new = || (Contention::default(), Record::new(members), Learner::new(members, off), Position::default());
            let (mut contention, mut record, mut learner, mut position) = before.remove(id).unwrap_or_else(new);
            self.cost += network.round_cost(load, learner.unpaused(load, position));
            self.requests += load.requests();
            if self.policy == Policy::Learned {
                // The traces of older releases have the noise of the sketches.
                record.update(contention.filter(load.clone()), &[]);
                let (delays, time_ms, timings) = (&self.delays, frame.time_ms, Timings::default());
                learner.observe(Observation { delays, time_ms, load: &record.last, timings, in_effect: position });
                self.decisions += u64::from(position.step(learner.choose(delays, &record, position.choice, true).0));
            }
            self.ranges.insert(id.clone(), (contention, record, learner, position));
        }
        Ok(())
    }

    /// The predicted mean latency of the requests so far.
    #[must_use]
    pub fn mean_ms(&self) -> f64 {
        ratio(self.cost, self.requests)
    }
}
