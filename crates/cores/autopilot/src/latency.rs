//! Predicts the latency of a key range's requests under each choice of lease holders and home.
//!
//! Members are identified by their index in the membership, and sets of them are bit masks. A *cost* is the sum of the
//! latencies of one second's requests, in milliseconds. `train/README.md` compares the predictions with
//! simulations of the real driver.

use serde::{Deserialize, Serialize};
use types::ReplicaId;
use types::limits::MEMBERS_MAX;

/// The part of a round that passes before a decision takes effect: reports, the ledger entry, the plan and the grants.
pub const SWITCH_LAG: f64 = 0.6;
/// The local work of a read.
const READ_MS: f64 = 0.5;
/// The flushes and the local work of a write.
const WRITE_MS: f64 = 3.5;
/// The additional flush of an echo commit.
const ECHO_MS: f64 = 1.0;
/// How much network time an echo commit must save for a coordinator to use it.
const ECHO_MARGIN_MS: f64 = 2.0;
/// A typical lease term. Writes wait this long for a holder that has died or was just dropped.
pub(crate) const LEASE_TERM_S: f64 = 0.8;
/// How long a conflict delays a write, in round trips to the other writers: where unequal acks cost nothing (`f = 1`, or
/// echo commit), and where they cost the slow path.
const CONFLICT_TRIPS: [f64; 2] = [0.6, 1.6];
/// The same if a home coordinates all writes.
const HOME_CONFLICT_TRIPS: f64 = 0.1;
/// For how many such round trips two writes of a key can conflict.
const CONFLICT_WINDOW_TRIPS: f64 = 1.0;
/// How long a read that meets a pending write of its key waits, in commit times: under a lease, and by quorum.
const READ_WAIT_COMMITS: [f64; 2] = [0.8, 0.3];

/// The lease holders and the home of a key range. The default is neither.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Choice {
    /// The members that hold the lease.
    pub holders: u32,
    /// The member that coordinates the writes.
    pub home: Option<usize>,
}

impl Choice {
    /// The holders and the home by replica ID, given the members in rising order.
    pub(crate) fn named(self, members: &[ReplicaId]) -> (Vec<ReplicaId>, Option<ReplicaId>) {
        (members_of(self.holders).map(|holder| members[holder]).collect(), self.home.map(|home| members[home]))
    }
}

/// The requests of a key range, per second.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Load {
    /// Reads, by member.
    pub reads: Vec<f64>,
    /// Writes, by member.
    pub writes: Vec<f64>,
    /// Writes that took the slow path or waited for another write. A home hides them, so predictions do not use this.
    pub conflicts: f64,
    /// The product of two different members' write rates of a key, summed over keys and ordered pairs of members.
    pub write_pairs: f64,
    /// The product of a key's read rate and write rate, summed over keys. A listing reads every key under its prefix.
    pub read_pairs: f64,
}

impl Load {
    /// No requests at any of `members`.
    #[must_use]
    pub fn idle(members: usize) -> Self {
        Self { reads: vec![0.0; members], writes: vec![0.0; members], ..Self::default() }
    }

    /// All reads and writes.
    #[must_use]
    pub fn requests(&self) -> f64 {
        self.reads.iter().chain(&self.writes).sum()
    }

    /// Replaces this load with a weighted sum of itself and another one.
    pub(crate) fn blend(&mut self, weight: f64, other: &Self, other_weight: f64) {
        let own = [&mut self.conflicts, &mut self.write_pairs, &mut self.read_pairs];
        let others =
            other.reads.iter().chain(&other.writes).chain([&other.conflicts, &other.write_pairs, &other.read_pairs]);
        for (own, other) in self.reads.iter_mut().chain(&mut self.writes).chain(own).zip(others) {
            // Subnormal numbers would make an idle range slow.
            *own = Some(*own * weight + other * other_weight).filter(|sum| sum.abs() > 1e-12).unwrap_or(0.0);
        }
    }
}

/// What the pilot knows of a member.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct Member {
    /// Whether it sends reports.
    pub is_up: bool,
    /// Whether it is allowed to hold leases.
    pub may_hold: bool,
    /// How often it is expected to fail.
    pub failures_per_hour: f64,
    /// How much longer than a typical member it takes to respond durably, apart from the distance.
    #[serde(default)]
    pub delay_ms: f64,
    /// Whether it is slow or stalled, so that quorums leave it out and grantors refuse it.
    #[serde(default)]
    pub is_slow: bool,
    /// Whether it pauses a lease that only delays writes, as members do from cluster version 8 on.
    #[serde(default)]
    pub pauses_leases: bool,
    /// Whether it is an arbiter, which cannot be a home.
    #[serde(default)]
    pub is_arbiter: bool,
}

impl Member {
    /// A member that has not failed recently.
    pub const HEALTHY: Self = Self {
        is_up: true,
        may_hold: true,
        failures_per_hour: 1.0,
        delay_ms: 0.0,
        is_slow: false,
        pauses_leases: false,
        is_arbiter: false,
    };

    /// Whether writes can wait for it: in a quorum, as a holder or as a home.
    pub(crate) fn is_available(&self) -> bool {
        self.is_up && !self.is_slow
    }

    pub(crate) fn may_be_home(&self) -> bool {
        self.is_available() && !self.is_arbiter
    }
}

/// The cost of a load under one choice.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Cost {
    /// Of the reads.
    pub reads: f64,
    /// Of the writes.
    pub writes: f64,
}

impl Cost {
    /// Of all requests.
    #[must_use]
    pub fn total(self) -> f64 {
        self.reads + self.writes
    }
}

/// Factors on the predicted cost of contention, and a doubt about homes.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct Correction {
    /// Of conflicts between writes, without a home.
    pub(crate) conflicts: f64,
    /// The same with a home.
    pub(crate) home_conflicts: f64,
    /// Of reads that wait for a pending write.
    pub(crate) read_waits: f64,
    /// Added to each write through a home, so that an error in the measured delays does not make a detour look shorter.
    pub(crate) detour_ms: f64,
}

impl Correction {
    pub(crate) const NONE: Self = Self { conflicts: 1.0, home_conflicts: 1.0, read_waits: 1.0, detour_ms: 0.0 };
    pub(crate) const UNCONTENDED: Self = Self { conflicts: 0.0, home_conflicts: 0.0, read_waits: 0.0, detour_ms: 0.0 };
    /// Before any measurement. `train calibrate` shows that the formulas overrate contention, and that writes through a home do
    /// not delay each other.
    pub(crate) const PRIOR: Self = Self { conflicts: 0.8, read_waits: 0.8, ..Self::UNCONTENDED };
}

/// The choice in effect for a key range, and its recent past.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Position {
    /// The current choice.
    pub choice: Choice,
    /// The choice of the round before.
    pub previous: Choice,
    /// Rounds since the choice changed.
    pub age: u32,
}

impl Default for Position {
    fn default() -> Self {
        Self { choice: Choice::default(), previous: Choice::default(), age: u32::MAX }
    }
}

impl Position {
    /// Begins the next round with `choice`. Returns whether that is a change.
    pub fn step(&mut self, choice: Choice) -> bool {
        let is_change = choice != self.choice;
        *self = Self { choice, previous: self.choice, age: if is_change { 0 } else { self.age.saturating_add(1) } };
        is_change
    }
}

/// The members of a group and the delays between them.
#[derive(Clone, PartialEq, Debug)]
pub struct Network {
    pub(crate) members: Vec<Member>,
    pub(crate) faults: usize,
    pub(crate) round_trips_ms: Vec<Vec<f64>>,
    /// From each member, the time to a durable response of each other one.
    votes_ms: Vec<Vec<f64>>,
    /// For each member, the round trip to its nearest majority.
    majority_ms: Vec<f64>,
    /// For each member, the time to commit a write without echoes that waits for no holder.
    commit_ms: Vec<f64>,
    /// For each member, its echo quorum if that is quicker.
    echoes: Vec<Option<Echo>>,
}

/// The members of an echo quorum, including the coordinator, and the time to commit with them.
#[derive(Clone, Copy, PartialEq, Debug)]
struct Echo {
    members: u32,
    commit_ms: f64,
}

impl Echo {
    /// The quorum that a coordinator's driver picks. From each first member, it adds the one that lengthens the longest
    /// trip through two members least.
    fn nearest(from: usize, members: &[Member], round_trips_ms: &[Vec<f64>]) -> Option<Self> {
        let own_ms = &round_trips_ms[from];
        let others =
            |taken: u32| (0..members.len()).filter(move |to| taken >> to & 1 == 0 && members[*to].is_available());
        let grow = |first: usize| {
            let (mut echo, mut next) = (Self { members: 1 << from, commit_ms: 0.0 }, first);
            let mut trips_ms = own_ms.clone();
            loop {
                echo = Self { members: echo.members | 1 << next, commit_ms: echo.commit_ms.max(trips_ms[next]) };
                if echo.members.count_ones() as usize > members.len() / 2 {
                    return Some(echo);
                }
                for (to, trip_ms) in trips_ms.iter_mut().enumerate() {
                    *trip_ms = trip_ms.max((own_ms[next] + round_trips_ms[next][to] + own_ms[to]) / 2.0);
                }
                next = others(echo.members).min_by(|a, b| trips_ms[*a].total_cmp(&trips_ms[*b]))?;
            }
        };
        others(1 << from).filter_map(grow).min_by(|a, b| a.commit_ms.total_cmp(&b.commit_ms))
    }
}

impl Network {
    /// A group that tolerates `faults` failures. The round trips are a square matrix with a row for each member.
    #[must_use]
    pub fn new(members: Vec<Member>, faults: usize, round_trips_ms: Vec<Vec<f64>>) -> Self {
        let n = members.len();
        let (majority, fast) = (n / 2 + 1, (n / 2 + 1).max(n / 2 + faults));
        let durable =
            |row: &Vec<f64>| -> Vec<f64> { row.iter().zip(&members).map(|(ms, to)| ms + to.delay_ms).collect() };
        let mut votes_ms: Vec<Vec<f64>> = round_trips_ms.iter().map(durable).collect();
        votes_ms.iter_mut().enumerate().for_each(|(member, row)| row[member] = 0.0);
        let quorums = |from: usize| {
            // A quorum read waits for no flush.
            let [reads, votes] = [&round_trips_ms, &votes_ms].map(|times_ms| {
                let others = (0..n).filter(|to| *to != from && members[*to].is_available());
                let mut nearest: Vec<f64> = others.map(|to| times_ms[from][to]).chain([0.0]).collect();
                nearest.sort_by(f64::total_cmp);
                nearest
            });
            let last = majority.min(reads.len()) - 1;
            // Without a fast quorum, a write takes two round trips.
            (reads[last], votes.get(fast - 1).copied().unwrap_or(2.0 * votes[last]))
        };
        let (majority_ms, commit_ms): (Vec<f64>, Vec<f64>) = (0..n).map(quorums).unzip();
        let echo = |from: usize| {
            let echo = (fast > majority).then(|| Echo::nearest(from, &members, &votes_ms)).flatten()?;
            (echo.commit_ms + ECHO_MARGIN_MS <= commit_ms[from])
                .then_some(Echo { commit_ms: echo.commit_ms + ECHO_MS, ..echo })
        };
        let echoes = (0..n).map(echo).collect();
        Self { members, faults, round_trips_ms, votes_ms, majority_ms, commit_ms, echoes }
    }

    /// The number of members.
    #[must_use]
    pub fn size(&self) -> usize {
        self.members.len()
    }

    /// The round trip between two members.
    #[must_use]
    pub fn round_trip_ms(&self, from: usize, to: usize) -> f64 {
        self.round_trips_ms[from][to]
    }

    /// The round trip from a member to its nearest majority.
    pub(crate) fn majority_ms(&self, member: usize) -> f64 {
        self.majority_ms[member]
    }

    /// The cost of a load under a choice that has taken effect.
    #[must_use]
    pub fn cost(&self, load: &Load, choice: Choice) -> Cost {
        self.corrected_cost(load, choice, Correction::NONE)
    }

    /// The cost of the round that `position` has begun. After a change, the previous choice still serves a part of the
    /// round, and writes wait for the previous holders throughout.
    #[must_use]
    pub fn round_cost(&self, load: &Load, position: Position) -> f64 {
        self.corrected_round_cost(load, position, Correction::NONE).total()
    }

    pub(crate) fn corrected_cost(&self, load: &Load, choice: Choice, correction: Correction) -> Cost {
        Demand::new(self, load, correction).under(&self.leased(choice.holders)).cost(choice.home)
    }

    pub(crate) fn corrected_round_cost(&self, load: &Load, position: Position, correction: Correction) -> Cost {
        let Position { choice, previous, .. } = position;
        let cost = |choice| self.corrected_cost(load, choice, correction);
        let settled = cost(choice);
        if choice == previous {
            return settled;
        }
        let writes = cost(Choice { holders: choice.holders | previous.holders, ..choice }).writes;
        let (before, blend) = (cost(previous), |old: f64, new: f64| SWITCH_LAG * old + (1.0 - SWITCH_LAG) * new);
        Cost { reads: blend(before.reads, settled.reads), writes: blend(before.writes, writes) }
    }

    pub(crate) fn leased(&self, holders: u32) -> Leased {
        let mut leased = Leased { holders, commit_ms: [0.0; MEMBERS_MAX], echoing: 0, stall_ms: 0.0 };
        leased.commit_ms[..self.size()].copy_from_slice(&self.commit_ms);
        for holder in members_of(holders) {
            leased.stall_ms += self.stall_ms(holder);
            for (commit_ms, votes_ms) in leased.commit_ms.iter_mut().zip(&self.votes_ms) {
                *commit_ms = commit_ms.max(votes_ms[holder]);
            }
        }
        for (coordinator, echo) in self.echoes.iter().enumerate() {
            if let Some(echo) = echo.filter(|echo| holders & !echo.members == 0) {
                leased.commit_ms[coordinator] = echo.commit_ms;
                leased.echoing |= 1 << coordinator;
            }
        }
        leased
    }

    /// The expected wait of a write for a member that has died: each failure stalls a term's writes for half a term.
    fn stall_ms(&self, member: usize) -> f64 {
        self.members[member].failures_per_hour / 3600.0 * LEASE_TERM_S * LEASE_TERM_S / 2.0 * 1000.0
    }
}

/// The members in a mask.
pub(crate) fn members_of(mut mask: u32) -> impl Iterator<Item = usize> {
    core::iter::from_fn(move || {
        let member = (mask != 0).then(|| mask.trailing_zeros() as usize)?;
        mask &= mask - 1;
        Some(member)
    })
}

/// What a set of holders means for writes, whatever the load.
pub(crate) struct Leased {
    holders: u32,
    /// By coordinator.
    commit_ms: [f64; MEMBERS_MAX],
    /// The coordinators that commit by echo, which they do if their echo quorum includes the holders.
    echoing: u32,
    stall_ms: f64,
}

/// What a load costs, whatever the holders.
pub(crate) struct Demand<'a> {
    network: &'a Network,
    load: &'a Load,
    correction: Correction,
    reads: f64,
    writes: f64,
    /// The cost of forwarding all writes to each member.
    forwarding: [f64; MEMBERS_MAX],
    /// The cost if each conflict delayed its write by one round trip to the other writers.
    conflict_trips: f64,
    /// Writes per second of the key that a typical read asks for.
    overwrites: f64,
}

impl<'a> Demand<'a> {
    pub(crate) fn new(network: &'a Network, load: &'a Load, correction: Correction) -> Self {
        let (reads, writes): (f64, f64) = (load.reads.iter().sum(), load.writes.iter().sum());
        let mut forwarding = [0.0; MEMBERS_MAX];
        let mut trips = 0.0;
        for (member, (own, round_trips_ms)) in load.writes.iter().zip(&network.round_trips_ms).enumerate() {
            forwarding[member] = dot(&load.writes, round_trips_ms);
            trips += own * ratio(forwarding[member], writes - own);
            // A home flushes twice for a write: the proposal and the decision.
            forwarding[member] += 2.0 * network.members[member].delay_ms * (writes - own);
        }
        let rivals = ratio(load.write_pairs.max(0.0), writes) * CONFLICT_WINDOW_TRIPS * ratio(trips, writes) / 1000.0;
        let overwrites = ratio(load.read_pairs.max(0.0), reads);
        Self {
            network,
            load,
            correction,
            reads,
            writes,
            forwarding,
            conflict_trips: saturate(rivals) * trips,
            overwrites,
        }
    }

    pub(crate) fn under<'b>(&'b self, leased: &'b Leased) -> Priced<'b> {
        let (mut leased_reads, mut quorum_reads) = (0.0, 0.0);
        for (member, (reads, majority_ms)) in self.load.reads.iter().zip(&self.network.majority_ms).enumerate() {
            if leased.holders >> member & 1 == 1 {
                leased_reads += reads;
            } else {
                quorum_reads += reads * majority_ms;
            }
        }
        let [under_lease, by_quorum] = READ_WAIT_COMMITS;
        Priced {
            demand: self,
            leased,
            unhindered_reads: quorum_reads + self.reads * READ_MS,
            waiting_reads: under_lease * leased_reads + by_quorum * (self.reads - leased_reads),
        }
    }
}

/// What a load costs under a set of holders, whatever the home.
pub(crate) struct Priced<'a> {
    demand: &'a Demand<'a>,
    leased: &'a Leased,
    unhindered_reads: f64,
    /// The reads, each weighted by the commit times that it would wait for a pending write.
    waiting_reads: f64,
}

impl Priced<'_> {
    pub(crate) fn cost(&self, home: Option<usize>) -> Cost {
        let Self { demand, leased, .. } = self;
        let Correction { conflicts, home_conflicts, read_waits, detour_ms } = demand.correction;
        let (commits, extra) = match home {
            None => {
                let delays = conflicts * self.trips_per_conflict() * demand.conflict_trips;
                (dot(&demand.load.writes, &leased.commit_ms), delays)
            }
            Some(home) => {
                let forwarding = demand.forwarding[home] + demand.writes * (demand.network.stall_ms(home) + detour_ms);
                let delays = home_conflicts * HOME_CONFLICT_TRIPS * demand.conflict_trips;
                (demand.writes * leased.commit_ms[home], forwarding + delays)
            }
        };
        let commit_ms = ratio(commits, demand.writes);
        let wait_ms = read_waits * saturate(demand.overwrites * commit_ms / 1000.0) * commit_ms;
        Cost {
            reads: self.unhindered_reads + self.waiting_reads * wait_ms,
            writes: commits + extra + demand.writes * (WRITE_MS + leased.stall_ms),
        }
    }

    /// [`CONFLICT_TRIPS`], weighted by the share of writes that can take the slow path.
    fn trips_per_conflict(&self) -> f64 {
        let (Self { demand, leased, .. }, [least, most]) = (self, CONFLICT_TRIPS);
        if demand.network.faults < 2 {
            return least;
        }
        let echoed: f64 = members_of(leased.echoing).filter_map(|member| demand.load.writes.get(member)).sum();
        most - (most - least) * ratio(echoed, demand.writes)
    }
}

pub(crate) fn dot(left: &[f64], right: &[f64]) -> f64 {
    left.iter().zip(right).map(|(left, right)| left * right).sum()
}

/// A quotient that is zero where there is next to nothing to divide by.
pub(crate) fn ratio(part: f64, whole: f64) -> f64 {
    if whole > 1e-9 { part / whole } else { 0.0 }
}

/// Roughly the probability of at least one event, where so many are expected.
fn saturate(expected: f64) -> f64 {
    expected / (1.0 + expected)
}
