//! Predicts the latency, the use of space and the cost of a lost region for a set of members (`docs/layouts.md#predict-latency-and-space`). No IO.
//!
//! The driver chooses the quorums, and `placement` the holders and what they tolerate. This module adds up times and bytes.

use std::collections::BTreeMap;
use std::time::Duration;

use driver::{CommitPath, Timers, commit_path};
use store::vault::DISKS_MAX;
use types::ReplicaId;
use types::limits::MEMBERS_MAX;
use types::object::PlacementId;
use types::storage::{MemberPolicy, Rule};
use types::versions::{LOGIC_WITH_BODIES_IN_FLIGHT, LOGIC_WITH_SITES};

use crate::blobs::{holders, in_flight};
pub use crate::group::identity::faults_of;

use crate::net::health::RegionLoss;
use placement::holders::{Holders, State};
use placement::layout::Layout;
pub use placement::policy::faults_for;
use placement::policy::reweigh;
use placement::regions::Stored;
use placement::sites::{SiteMember, Sites};
use placement::tolerance::{FewCopies, tolerates};

/// What an exchange between members takes besides the network and flushes, as measured in `bench/results/versus.md`.
const PROCESSING: Duration = Duration::from_millis(3);
const FAST_PATH_FLUSHES: u32 = 3;
const ECHO_FLUSHES: u32 = 4;
/// The file and its directory.
const CHUNK_FLUSHES: u32 = 2;
/// Holders depend on the hash of a body, so this many bodies are placed to find the median latency.
const LATENCY_SAMPLES: usize = 15;
/// The same for each member's share of the bytes.
const SPACE_SAMPLES: usize = 2048;

/// A group that exists or is proposed.
#[derive(Clone, Debug)]
pub struct Proposal {
    /// The region of each member, and whether it is an arbiter.
    pub members: Vec<(String, bool)>,
    /// How many members may fail.
    pub faults: u32,
    /// The cluster version.
    pub logic: u32,
    /// The policy for members, without their shares; `None` below cluster version 9.
    pub policy: Option<MemberPolicy>,
    /// The space for large bodies on each member, if it is known.
    pub capacities: Vec<Option<u64>>,
    /// The placement of large bodies.
    pub rule: Rule,
    /// The region of each vault of the rule.
    pub vault_regions: Vec<String>,
    /// The disks of the full member. They matter only if there is no other.
    pub disks: usize,
    /// By pair of regions, in alphabetical order.
    pub round_trips: BTreeMap<(String, String), Duration>,
    /// The time of one flush.
    pub flush: Duration,
}

/// Why a proposed group cannot exist.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PlanError {
    /// No member stores bodies.
    #[error("a group needs at least one full member")]
    NoHolder,
    /// The number of members is over the limit.
    #[error("a group has at most {MEMBERS_MAX} members, and this one has {0}")]
    TooMany(usize),
    /// Consensus does not allow this number of failures.
    #[error("with this number of members, the failures to tolerate must be at least {least} and at most {most}")]
    Faults {
        /// The lowest number that it allows.
        least: u32,
        /// The highest.
        most: u32,
    },
}

/// Why there is no figure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NoEstimate {
    /// It depends on a vault, or on a round trip that is not known.
    Unknown,
    /// Too few members are left for the write.
    Fails,
}

/// The median latency of writes in one region.
#[derive(Clone, Debug)]
pub struct Latency {
    /// The region.
    pub region: String,
    /// Whether its writes commit by echo.
    pub is_echo: Option<bool>,
    /// Of an inline body.
    pub small: Result<Duration, NoEstimate>,
    /// Of a body of one chunk, without the time to transmit its bytes.
    pub large: Result<Duration, NoEstimate>,
}

/// A valid [`Proposal`].
#[derive(Debug)]
pub struct Model {
    proposal: Proposal,
    /// The ID of a member is its index in the proposal.
    holders: Holders,
    layout: Option<Layout>,
}

impl Model {
    /// Fails if no such group can exist.
    pub fn new(proposal: Proposal) -> Result<Self, PlanError> {
        let most = faults_of(proposal.members.len());
        let least = most.min(1);
        if proposal.members.iter().all(|(_, is_arbiter)| *is_arbiter) {
            return Err(PlanError::NoHolder);
        }
        if proposal.members.len() > MEMBERS_MAX {
            return Err(PlanError::TooMany(proposal.members.len()));
        }
        if !(least..=most).contains(&proposal.faults) {
            return Err(PlanError::Faults { least, most });
        }
        let numbered = (0..).map(ReplicaId).zip(proposal.members.iter().cloned());
        let members = numbered.map(|(id, (region, is_arbiter))| SiteMember { id, region, is_arbiter }).collect();
        let mut sites =
            Sites { spans_regions: proposal.logic >= LOGIC_WITH_SITES, ..Sites::new(members, proposal.faults) };
        if let Some(mut policy) = proposal.policy.clone() {
            let capacity = |id: ReplicaId| Some((id, (*proposal.capacities.get(id.0 as usize)?)?));
            let capacities: Option<Vec<_>> = sites.holders().into_iter().map(capacity).collect();
            reweigh(&mut policy, &sites, &capacities.unwrap_or_default());
            sites.policy = Some(policy);
        }
        let disks = vec![State::Up; if proposal.members.len() == 1 { proposal.disks.min(DISKS_MAX) } else { 0 }];
        let vaults = proposal
            .rule
            .vaults
            .iter()
            .zip(&proposal.vault_regions)
            .map(|(name, region)| (name.as_str(), region.as_str()));
        let holders = Holders { disks, ..Holders::new(sites) }.with_vaults(vaults);
        Ok(Self { layout: holders.roster().layout(&proposal.rule), holders, proposal })
    }

    /// The data and parity pieces that a chunk gets. One data piece means full copies.
    #[must_use]
    pub fn pieces(&self) -> (usize, usize) {
        tolerates(&self.holders, &self.proposal.rule).pieces
    }

    /// Why the placement does not suit the members.
    #[must_use]
    pub fn shortfall(&self) -> Option<String> {
        let tolerance = tolerates(&self.holders, &self.proposal.rule);
        match tolerance.few_copies() {
            Some(FewCopies::Members { asked, .. }) => Some(format!("{asked} copies need as many full members")),
            Some(FewCopies::BelowDefault { asked, default }) => {
                Some(format!("{asked} copies are fewer than the default of {default}"))
            }
            None => tolerance.shortfall().map(|shortfall| shortfall.to_string()),
        }
    }

    /// What health would report for each region.
    #[must_use]
    pub fn losses(&self) -> Vec<RegionLoss> {
        let rules = std::slice::from_ref(&self.proposal.rule);
        let without = |region| RegionLoss::of(&self.holders, rules, region, Stored::Survive);
        self.holders.regions().into_iter().map(without).collect()
    }

    /// The latency in each region, with all members or without those of the region `lost`.
    #[must_use]
    pub fn latencies(&self, lost: Option<&str>) -> Vec<Latency> {
        let mut writers: Vec<&SiteMember> =
            self.holders.sites.members.iter().filter(|member| Some(member.region.as_str()) != lost).collect();
        let running: Vec<ReplicaId> = writers.iter().map(|member| member.id).collect();
        writers.sort_by_key(|&member| (&member.region, member.is_arbiter));
        writers.dedup_by(|one, other| one.region == other.region);
        let latency = |writer: &SiteMember| {
            let path = self.commit(writer.id, &running);
            let is_echo = path.as_ref().ok().map(|path| !path.echo_quorum.is_empty());
            let small = path.map(|path| self.commit_time(&path));
            let large = self.large_time(writer.id, &running, small);
            Latency { region: writer.region.clone(), is_echo, small, large }
        };
        writers.into_iter().map(latency).collect()
    }

    /// The bytes that each member stores for a byte of large objects, if all full members receive equally many writes.
    pub fn shares(&self) -> Result<Vec<f64>, NoEstimate> {
        let writers = self.holders.sites.holders();
        let samples = SPACE_SAMPLES.next_multiple_of(writers.len());
        let mut pieces = vec![0_u32; self.proposal.members.len()];
        for (sample, writer) in writers.iter().cycle().take(samples).enumerate() {
            for holder in self.holders(*writer, sample, &writers)? {
                pieces[holder.0 as usize] += 1;
            }
        }
        Ok(pieces.into_iter().map(|count| f64::from(count) / (samples * self.pieces().0) as f64).collect())
    }

    /// The pairs of regions with a link whose round trip is not known.
    #[must_use]
    pub fn missing_round_trips(&self) -> Vec<(String, String)> {
        let members = &self.holders.sites.members;
        let mut missing = Vec::new();
        for one in members {
            let unknown = members.iter().filter(|other| self.round_trip(one.id, other.id).is_err());
            missing.extend(unknown.map(|other| self.regions_of(one.id, other.id)));
        }
        missing.sort();
        missing.dedup();
        missing
    }

    fn commit(&self, writer: ReplicaId, running: &[ReplicaId]) -> Result<CommitPath<ReplicaId>, NoEstimate> {
        if running.len() + (self.proposal.faults as usize) < self.proposal.members.len() {
            return Err(NoEstimate::Fails);
        }
        self.path_among(writer, running)
    }

    /// The quickest commit whose quorum consists of some of these members.
    fn path_among(&self, writer: ReplicaId, members: &[ReplicaId]) -> Result<CommitPath<ReplicaId>, NoEstimate> {
        let (n, f) = (self.proposal.members.len(), self.proposal.faults as usize);
        // An echo can take any link. The driver would regard one without a round trip as down, and choose a slower quorum.
        let mut between_ns = BTreeMap::new();
        for from in members.iter().filter(|from| f >= 2 || **from == writer) {
            for to in members {
                between_ns.insert((*from, *to), self.round_trip(*from, *to)?.as_nanos() as u64);
            }
        }
        let others: Vec<(ReplicaId, u64)> =
            members.iter().filter(|to| **to != writer).map(|to| (*to, between_ns[&(writer, *to)])).collect();
        commit_path((n, f), &others, Timers::DEFAULT.echo_margin_ns, |from, to| between_ns.get(&(from, to)).copied())
            .ok_or(NoEstimate::Fails)
    }

    fn commit_time(&self, path: &CommitPath<ReplicaId>) -> Duration {
        if self.proposal.members.len() == 1 {
            return self.proposal.flush;
        }
        let flushes = if path.echo_quorum.is_empty() { FAST_PATH_FLUSHES } else { ECHO_FLUSHES };
        Duration::from_nanos(path.network_ns) + self.proposal.flush * flushes + PROCESSING
    }

    /// The median time of a large write, if a small one takes `small`.
    fn large_time(
        &self,
        writer: ReplicaId,
        running: &[ReplicaId],
        small: Result<Duration, NoEstimate>,
    ) -> Result<Duration, NoEstimate> {
        if small == Err(NoEstimate::Fails) {
            return small;
        }
        let flushes = self.proposal.flush * CHUNK_FLUSHES;
        let mut times = [Duration::ZERO; LATENCY_SAMPLES];
        for (sample, time) in times.iter_mut().enumerate() {
            let holders = self.holders(writer, sample, running)?;
            let (small, mut farthest) = (small?, None);
            for holder in holders.iter().filter(|holder| **holder != writer) {
                farthest = farthest.max(Some(self.round_trip(writer, *holder)?));
            }
            *time = match farthest {
                // The holders are the quorum, and each stores the body before it votes.
                Some(round_trip) if holders.contains(&writer) && self.is_in_flight(running, round_trip) => {
                    flushes + PROCESSING + self.commit_time(&self.path_among(writer, &holders)?)
                }
                Some(round_trip) => round_trip + flushes + PROCESSING + small,
                None => flushes + small,
            };
        }
        times.sort_unstable();
        Ok(times[LATENCY_SAMPLES / 2])
    }

    /// Whether a holder proposes its write while the body is on its way to holders that are up to `round_trip` away.
    fn is_in_flight(&self, running: &[ReplicaId], round_trip: Duration) -> bool {
        let sites = &self.holders.sites;
        self.proposal.logic >= LOGIC_WITH_BODIES_IN_FLIGHT
            && self.layout.is_none()
            && sites.any_majority_suffices(sites.copies(&self.proposal.rule))
            && sites.holders().iter().all(|holder| running.contains(holder))
            && round_trip >= in_flight::ROUND_TRIP_MIN
            && in_flight::is_timely(round_trip + self.proposal.flush * CHUNK_FLUSHES + PROCESSING, round_trip)
    }

    /// The holder of each copy or fragment of a sample body.
    fn holders(&self, writer: ReplicaId, sample: usize, running: &[ReplicaId]) -> Result<Vec<ReplicaId>, NoEstimate> {
        let (sites, rule) = (&self.holders.sites, &self.proposal.rule);
        if !rule.vaults.is_empty() {
            return Err(NoEstimate::Unknown);
        }
        let body = PlacementId((sample as u128).to_le_bytes());
        let usable = sites.holders().into_iter().filter(|member| running.contains(member));
        let usable: Vec<_> = usable.map(|member| (member, self.round_trip(writer, member).ok())).collect();
        let (copies, shards) = holders::predict(&usable, (sites.clone(), rule), (writer, body), self.layout.as_ref())
            .ok_or(NoEstimate::Fails)?;
        let depends_on_distance = (1..usable.len()).contains(&copies.len());
        if depends_on_distance && usable.iter().any(|(_, round_trip)| round_trip.is_none()) {
            return Err(NoEstimate::Unknown);
        }
        Ok(copies.into_iter().chain(shards.into_iter().map(|(member, _)| member)).collect())
    }

    fn round_trip(&self, from: ReplicaId, to: ReplicaId) -> Result<Duration, NoEstimate> {
        if from == to {
            return Ok(Duration::ZERO);
        }
        self.proposal.round_trips.get(&self.regions_of(from, to)).copied().ok_or(NoEstimate::Unknown)
    }

    fn regions_of(&self, one: ReplicaId, other: ReplicaId) -> (String, String) {
        let (one, other) = (self.holders.sites.region(one), self.holders.sites.region(other));
        (one.min(other).to_owned(), one.max(other).to_owned())
    }
}
