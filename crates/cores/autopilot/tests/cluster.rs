//! Members with observers and followers, and a pilot, without consensus or a network.

use std::cell::Cell;

use autopilot::{Access, Follower, Observer, Pilot, Report, Response, Round};
use types::ReplicaId;
use types::command::{Decision, PutZone};

/// Round trips between Virginia, London and Tokyo, in milliseconds.
const THREE_REGIONS: [[u32; 3]; 3] = [[0, 76, 146], [76, 0, 215], [146, 215, 0]];

pub(crate) struct Node {
    pub(crate) observer: Observer,
    pub(crate) follower: Follower,
    pub(crate) is_up: bool,
    pub(crate) may_hold: bool,
    pub(crate) is_arbiter: Option<bool>,
    /// What all members measure of it.
    pub(crate) delay_ms: u32,
    pub(crate) is_slow: bool,
    /// Whether it takes all other members for slow.
    pub(crate) accuses: bool,
}

pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    pub(crate) pilot: Pilot,
    pub(crate) has_exceptions: bool,
    /// Whether the cluster version lets holders pause, and members report their delays.
    pub(crate) has_pauses: bool,
    pub(crate) manual: Vec<PutZone>,
    pub(crate) ledger: Vec<Decision>,
    /// Whether decisions fail to be recorded.
    pub(crate) is_ledger_down: bool,
    /// How far the pilot's clock moves between two readings.
    pub(crate) clock_step_ns: u64,
    pub(crate) round_trips_ms: Vec<Vec<u32>>,
    rounds: u64,
    keys: Cell<u64>,
}

impl Cluster {
    pub(crate) fn three() -> Self {
        Self::new(THREE_REGIONS.map(Vec::from).into())
    }

    pub(crate) fn new(round_trips_ms: Vec<Vec<u32>>) -> Self {
        let node = |_| Node {
            observer: Observer::default(),
            follower: Follower::default(),
            is_up: true,
            may_hold: true,
            is_arbiter: None,
            delay_ms: 2,
            is_slow: false,
            accuses: false,
        };
        let mut cluster = Self {
            nodes: round_trips_ms.iter().map(node).collect(),
            pilot: Pilot::new(1),
            has_exceptions: true,
            has_pauses: true,
            manual: Vec::new(),
            ledger: Vec::new(),
            is_ledger_down: false,
            clock_step_ns: 0,
            round_trips_ms,
            rounds: 0,
            keys: Cell::new(0),
        };
        cluster.round();
        cluster
    }

    /// `count` requests at a member (from 1), spread over `keys` keys under a prefix of `bucket/key`.
    pub(crate) fn request(&self, member: usize, access: Access, prefix: &str, keys: u64, count: u64) {
        let (bucket, directory) = prefix.split_once('/').unwrap();
        for _ in 0..count {
            let number = self.keys.replace(self.keys.get() + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 20;
            self.nodes[member - 1].observer.count(access, bucket, &format!("{directory}key{}", number % keys));
        }
    }

    pub(crate) fn read(&self, member: usize, prefix: &str, count: u64) {
        self.request(member, Access::Read, prefix, 1000, count);
    }

    pub(crate) fn write(&self, member: usize, prefix: &str, count: u64) {
        self.request(member, Access::Write, prefix, 1_000_000, count);
    }

    pub(crate) fn run(&mut self, rounds: usize, load: impl Fn(&Self)) {
        for _ in 0..rounds {
            load(self);
            self.round();
        }
    }

    pub(crate) fn round(&mut self) {
        self.rounds += 1;
        let members: Vec<ReplicaId> = (1..).take(self.nodes.len()).map(ReplicaId).collect();
        self.pilot.forget(|prefix| self.nodes[0].follower.is_erased(prefix));
        let plan = self.pilot.plan();
        let mut reports = Vec::new();
        let response = |(member, node): (&ReplicaId, &Node)| Response {
            member: *member,
            delay_us: node.delay_ms * 1000,
            is_slow: node.is_slow,
        };
        let responses: Vec<Response> = members.iter().zip(&self.nodes).map(response).collect();
        for ((id, node), round_trips_ms) in members.iter().zip(&mut self.nodes).zip(&self.round_trips_ms) {
            node.follower.tick(true);
            if node.is_up {
                node.follower.follow(plan.clone());
                let view =
                    |of: &Response| Response { is_slow: of.is_slow || (node.accuses && of.member != *id), ..*of };
                let report = Report {
                    responses: self.has_pauses.then(|| responses.iter().map(view).collect()),
                    round_trips_us: members.iter().zip(round_trips_ms).map(|(to, ms)| (*to, ms * 1000)).collect(),
                    may_hold: node.may_hold,
                    is_arbiter: node.is_arbiter,
                    plan: plan.is_none().then(|| node.follower.plan().clone()),
                    ..node.observer.take(self.rounds * 1_000_000_000, node.follower.plan())
                };
                reports.push((*id, report));
            }
        }
        let (has_exceptions, manual, time_ms) = (self.has_exceptions, &self.manual, self.rounds * 1000);
        let clock = Cell::new(0);
        let round = Round { has_exceptions, members: &members, faults: 1, reports, manual, time_ms };
        let changes = self.pilot.decide(round, || clock.replace(clock.get() + self.clock_step_ns));
        if !self.is_ledger_down {
            self.ledger.extend(changes.iter().map(|change| change.decision.clone()));
            self.pilot.apply(&changes);
        }
        self.pilot.lesson().into_iter().for_each(|lesson| self.nodes[1].follower.remember(lesson));
        for node in self.nodes.iter_mut().filter(|node| node.is_up) {
            node.follower.follow(self.pilot.plan());
        }
    }

    /// The first member's plan, as `prefix holders` or `prefix holders @home`.
    pub(crate) fn plan(&self) -> Vec<String> {
        let placements = self.nodes[0].follower.plan().placements.iter();
        let text = |placed: &autopilot::Placement| {
            let holders: Vec<u32> = placed.holders.iter().map(|holder| holder.0).collect();
            let home = placed.home.map(|home| format!(" @{}", home.0)).unwrap_or_default();
            format!("{} {holders:?}{home}", placed.prefix)
        };
        placements.map(text).collect()
    }

    /// Whether a member (from 1) is to hold the lease of a name of the form `bucket/key`.
    pub(crate) fn is_local(&self, member: u32, name: &str) -> bool {
        let zones = self.nodes[member as usize - 1].follower.zones(&self.manual);
        zones.iter().rfind(|zone| name.starts_with(&zone.zone)).is_some_and(|zone| zone.holders.has(ReplicaId(member)))
    }

    pub(crate) fn reasons(&self) -> Vec<&'static str> {
        self.ledger.iter().map(|decision| decision.reason.name()).collect()
    }
}
