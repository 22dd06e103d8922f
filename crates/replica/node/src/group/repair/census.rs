//! Turns tallies into the report that health reads, together with the state of the members to which they apply.

use std::collections::{BTreeMap, BTreeSet};

use placement::census::Tally;
use placement::health::margins::Margins;
use placement::health::measurement::{Census, DiskMark, RegionCensus, degraded_writes_seen};
use placement::repair::Condition;
use types::ReplicaId;

use super::pulse::{self, Pulses};
use super::reports::Reports;
use crate::group::handle::Group;
use crate::net::repair::{Report, SegmentCounts, VaultLoad};

/// Beyond this many, an object with several bad parts is counted once for each.
pub(super) const DISTINCT_MAX: usize = 1_000_000;

/// For a member whose listing failed, perhaps halfway. It matches no process, so nothing relies on that member's files.
const UNLISTED: DiskMark = DiskMark { started_ms: u64::MAX, losses: 0, offline: 0 };

/// The members before anything is listed. A disk that fails later changes its member's mark.
#[derive(Clone)]
pub(super) struct Frame(Census);

impl Frame {
    pub(super) async fn begin(group: &Group) -> Self {
        let membership = group.members.current();
        let (members, arbiters) = (membership.members.clone(), Some(membership.arbiters.clone()));
        pulse::refresh(group).await;
        let pulses = pulse::recent(group);
        let regions = group.blobs.sites().ok().map(|sites| RegionCensus {
            members: sites.members.into_iter().map(|member| (member.id, member.region)).collect(),
            lost_chunks: BTreeMap::new(),
            degraded_writes: pulses.iter().map(|(member, pulse)| (*member, pulse.degraded_writes)).collect(),
        });
        Self(Census { members, counted_members: pulse::marks(&pulses), regions, arbiters, ..Census::default() })
    }

    /// The members that have responded.
    pub(super) fn counted(&self) -> BTreeSet<ReplicaId> {
        self.0.counted_members.keys().copied().collect()
    }

    /// Whether both have counted the same processes.
    pub(super) fn has_processes_of(&self, other: &Self) -> bool {
        let processes =
            |frame: &Self| frame.0.counted_members.iter().map(|(id, mark)| (*id, mark.started_ms)).collect::<Vec<_>>();
        processes(self) == processes(other)
    }

    /// Records the members on which some tallies rely, and those that all of them have listed. Health takes the others for failed.
    pub(super) fn rely_on(&mut self, some: impl IntoIterator<Item = ReplicaId>, is_in_all: impl Fn(ReplicaId) -> bool) {
        for member in some {
            self.0.counted_members.entry(member).or_insert(UNLISTED);
        }
        self.0
            .counted_members
            .iter_mut()
            .filter(|(member, _)| !is_in_all(**member))
            .for_each(|(_, mark)| *mark = UNLISTED);
    }

    pub(super) fn census(&self, tally: &Tally) -> Census {
        let (mut census, survival) = (self.0.clone(), tally.survival.clone());
        census.margins =
            Margins { holders: survival.holders, vaults: survival.vaults, vault_regions: survival.vault_regions };
        (census.indispensable, census.counted_vaults) = (survival.indispensable, survival.counted_vaults);
        if let Some(regions) = &mut census.regions {
            regions.lost_chunks = survival.lost_with_region;
        }
        census
    }
}

/// The totals of a tally, without a census or a time.
pub(super) fn report(group: &Group, tally: &Tally, reports: &Reports, generation: u64) -> Report {
    let some = |count: u64| (count > 0).then_some(count);
    let segments = |condition| tally.segments.get(&condition).copied().unwrap_or(0);
    let load = |(name, (pieces, _)): (&String, &(u64, u64))| {
        let own = group.identity.replica;
        let (reader, is_remote) = reports.reader(name, own).unwrap_or((own, true));
        (name.clone(), VaultLoad { pieces: *pieces, reader: reader.0, is_remote })
    };
    Report {
        generation,
        bodies: tally.bodies,
        bytes: tally.len,
        under_replicated: tally.count(Condition::UnderReplicated),
        unavailable: tally.count(Condition::Unavailable),
        lost: tally.count(Condition::Lost),
        moving: tally.count(Condition::Moving),
        repaired: tally.repaired,
        damaged: tally.damaged,
        surplus: tally.surplus,
        vault_bytes: tally.vaults.iter().map(|(name, (_, len))| (name.clone(), *len)).collect(),
        member_bytes: tally.member_len.iter().map(|(member, len)| (member.0, *len)).collect(),
        vault_loads: (!tally.vaults.is_empty()).then(|| tally.vaults.iter().map(load).collect()),
        shard_bytes: some(tally.shard_len),
        restoring: some(tally.count(Condition::Restoring)),
        restoring_bytes: some(tally.restoring_len),
        segments: (!tally.segments.is_empty()).then(|| SegmentCounts {
            lost: segments(Condition::Lost),
            unavailable: segments(Condition::Unavailable),
            under_replicated: segments(Condition::UnderReplicated),
            restoring: segments(Condition::Restoring),
        }),
        ..Report::default()
    }
}

/// The members, with the start of their processes, that respond and that the published census has not counted.
pub(crate) fn uncounted(group: &Group) -> Vec<(ReplicaId, u64)> {
    let census = group.blobs.health.report.lock().as_ref().and_then(|report| report.census.clone()).unwrap_or_default();
    let counted = |member: &ReplicaId| census.counted_members.get(member).map(|mark| mark.started_ms);
    let started = pulse::recent(group).into_iter().map(|(member, pulse)| (member, pulse.started_ms));
    started.filter(|(member, started_ms)| counted(member) != Some(*started_ms)).collect()
}

/// The members that have acknowledged a write with too few copies or regions since the pass of `census` began.
pub(crate) fn degraded_writers(census: Option<&Census>, pulses: &Pulses) -> Vec<ReplicaId> {
    let newer = pulses
        .iter()
        .filter(|(member, pulse)| pulse.degraded_writes > degraded_writes_seen(census, **member, pulse.started_ms));
    newer.map(|(member, _)| *member).collect()
}
