//! Measures during a pass how many failures the stored chunks survive, from the copies and shards that the pass has found.

use std::collections::{BTreeMap, BTreeSet};

use bodies::chunk::WireChunk;
use placement::survival::survived;
use store::external::Shape;
use types::ReplicaId;
use types::object::PlacementId;

use super::inventory::{Found, Inventory, is_referenced};
use super::pulse::{self, Pulses};
use crate::blobs::shards::Shard;
use crate::blobs::topology::{in_vaults, tolerance};
use crate::group::handle::Group;
use crate::net::health::{Census, DiskMark, Margins, RegionCensus};

/// For a member whose listing failed, perhaps halfway. It matches no process, so nothing relies on that member's files.
const UNLISTED: DiskMark = DiskMark { started_ms: u64::MAX, losses: 0, offline: 0 };

/// The files under one first byte of IDs, each with a bit mask of its disks.
type Locations = BTreeMap<(PlacementId, u32, Shape), u128>;

pub(super) struct Tally<'a> {
    group: &'a Group,
    census: Census,
    /// Cached for a first byte and a count of repairs.
    locations: Option<((u8, u64), Locations)>,
}

impl<'a> Tally<'a> {
    /// Call this before anything is listed: a disk that fails later then changes its member's mark.
    pub(super) async fn begin(group: &'a Group) -> Self {
        let membership = group.members.current();
        let (members, arbiters) = (membership.members.clone(), Some(membership.arbiters.clone()));
        pulse::refresh(group).await;
        let pulses = pulse::recent(group);
        let regions = group.blobs.sites().ok().map(|sites| RegionCensus {
            members: sites.members.into_iter().map(|member| (member.id, member.region)).collect(),
            lost_chunks: BTreeMap::new(),
            degraded_writes: pulses.iter().map(|(member, pulse)| (*member, pulse.degraded_writes)).collect(),
        });
        let census = Census { members, counted_members: pulse::marks(&pulses), regions, arbiters, ..Census::default() };
        Self { group, census, locations: None }
    }

    pub(super) fn note_listings(&mut self, inventory: &Inventory) {
        let counted = self.census.counted_members.iter_mut();
        counted
            .filter(|(member, _)| !inventory.listed_members.contains(*member))
            .for_each(|(_, mark)| *mark = UNLISTED);
    }

    /// Counts chunks after their repair. `repaired` is the number of files that the pass has written so far.
    pub(super) async fn add(&mut self, mut chunks: Vec<(WireChunk, Found)>, repaired: u64) {
        // The report counts unreadable chunks. Here, one lost object would block every maintenance permit.
        chunks.retain(|(_, found)| found.is_readable());
        chunks.sort_by_key(|(chunk, _)| chunk.placement);
        for (chunk, found) in chunks {
            let mut held: Vec<Shard> = found.members.iter().map(|member| (*member, Shape::COPY)).collect();
            held.extend(&found.shards);
            held.retain(|(member, _)| self.census.counted_members.contains_key(member));
            let mut on_members = survived(held.iter().copied());
            if on_members.is_some() && self.census.members.len() == 1 && self.group.blobs.vault.configured_disks() > 1 {
                on_members = self.on_disks(chunk, &held, repaired).await.or(on_members);
            }
            self.count(chunk, &found, &held, on_members.map(|margin| margin as u32));
            self.count_regions(chunk, &found, &held);
        }
    }

    pub(super) fn finish(self) -> Census {
        self.census
    }

    fn count(&mut self, chunk: WireChunk, found: &Found, held: &[Shard], on_members: Option<u32>) {
        let census = &mut self.census;
        let margins = in_vaults(&found.pieces).filter(|margins| margins.vaults >= on_members);
        let margins = margins.unwrap_or(Margins { holders: on_members.or(Some(0)), ..Margins::default() });
        let is_needed = |member: &ReplicaId| {
            margins.holders == Some(0)
                && !census.indispensable.contains(member)
                && survived(held.iter().copied().filter(|(other, _)| other != member)).is_none()
        };
        let needed: Vec<ReplicaId> = held.iter().map(|(member, _)| *member).filter(is_needed).collect();
        let lowest = census.margins.least(margins);
        // A body that was deleted during the pass may have been collected in part.
        if (lowest != census.margins || !needed.is_empty()) && !is_referenced(self.group, chunk.placement) {
            return;
        }
        census.margins = lowest;
        census.indispensable.extend(needed);
        if margins.vaults.is_some() {
            census.counted_vaults.extend(found.pieces.iter().map(|(vault, _)| vault.name().to_owned()));
        }
    }

    fn count_regions(&mut self, chunk: WireChunk, found: &Found, held: &[Shard]) {
        let Some(RegionCensus { members, lost_chunks, .. }) = &mut self.census.regions else { return };
        let members = &*members;
        let of_vaults = found.pieces.iter().map(|(vault, _)| vault.region());
        let regions: BTreeSet<&str> = members.values().map(String::as_str).chain(of_vaults).collect();
        for lost in regions {
            let is_left = |(member, _): &Shard| members.get(member).is_some_and(|region| region != lost);
            // Only the first chunk is looked up: in a cluster with one region, every chunk comes this far.
            if survived(held.iter().copied().filter(is_left)).is_none()
                && tolerance(found.pieces.iter().filter(|(vault, _)| vault.region() != lost)).is_none()
                && (lost_chunks.contains_key(lost) || is_referenced(self.group, chunk.placement))
            {
                *lost_chunks.entry(lost.to_owned()).or_default() += 1;
            }
        }
    }

    /// Shards that a node has received as a member of a cluster may share a disk, so their number says too little.
    async fn on_disks(&mut self, chunk: WireChunk, held: &[Shard], repaired: u64) -> Option<usize> {
        // Nothing can raise the figure again, so a node without a code is not listed twice.
        if self.census.margins.holders == Some(0) {
            return None;
        }
        let key = (chunk.placement.0[0], repaired);
        if self.locations.as_ref().is_none_or(|(known, _)| *known != key) {
            let files = self.group.blobs.vault.locate(key.0).await.ok()?;
            let files = files.into_iter().map(|file| ((file.placement, file.index, file.shape), file.disks));
            self.locations = Some((key, files.collect()));
        }
        let (_, locations) = self.locations.as_ref()?;
        survived(held.iter().flat_map(|&(_, shape)| {
            let disks = locations.get(&(chunk.placement, chunk.index, shape)).copied().unwrap_or(0);
            (0..u128::BITS).filter(move |disk| disks >> *disk & 1 == 1).map(move |disk| (disk, shape))
        }))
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
    let seen = |member: &ReplicaId, started_ms: u64| {
        let census = census?;
        census.counted_members.get(member).filter(|mark| mark.started_ms == started_ms)?;
        census.regions.as_ref()?.degraded_writes.get(member).copied()
    };
    let newer =
        pulses.iter().filter(|(member, pulse)| pulse.degraded_writes > seen(member, pulse.started_ms).unwrap_or(0));
    newer.map(|(member, _)| *member).collect()
}
