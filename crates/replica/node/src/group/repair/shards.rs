//! The part of mending a chunk that concerns its shards on the members.
//!
//! Repair never turns shards into full copies because a member is down: for a whole cluster's data, that could fill the
//! other members' disks. Such a chunk stays under-replicated until the member returns or is replaced, unless a member
//! without a shard can stand in.

use bodies::chunk::WireChunk;
use bodies::shards;
use parking_lot::Mutex;
use placement::space::Class;
use store::external::Shape;
use types::ReplicaId;

use super::inventory::{Found, Inventory, Tracked};
use super::{Findings, Purpose, peers};
use crate::blobs::fetch::Whereabouts;
use crate::blobs::shards::{Shard, Written};
use crate::error::BodyError;
use crate::group::handle::Group;
use crate::net::requests::ShardRequest;
use placement::layout::{Layout, tolerance};
use placement::sites::Sites;

pub(super) struct ShardMender<'a> {
    pub(super) group: &'a Group,
    pub(super) purpose: &'a Purpose,
    pub(super) inventory: &'a Inventory,
    pub(super) findings: &'a Mutex<Findings>,
    /// The members that should hold shards.
    pub(super) members: Vec<ReplicaId>,
    /// Members that have been unreachable so briefly that their shards are expected back.
    pub(super) awaited: Vec<ReplicaId>,
}

impl ShardMender<'_> {
    /// Has the holder read a shard. `None` if it does not respond.
    pub(super) async fn is_good(&self, chunk: WireChunk, (member, shape): Shard) -> Option<bool> {
        let request = ShardRequest::confirm(chunk, shape.into(), None);
        let confirmed = peers::ask(self.group, member, &request).await;
        confirmed.map_err(|error| self.findings.lock().problem(&format_args!("member {member}: {error}"))).ok()
    }

    /// The shards of one layout that this pass should write. Others stand in for the members that have `failed` to store theirs.
    pub(super) fn missing(&self, layout: &Layout, chunk: WireChunk, found: &Found, failed: &[ReplicaId]) -> Vec<Shard> {
        let is_listed = |member: &ReplicaId| self.inventory.listed_members.contains(member) && !failed.contains(member);
        let mut missing = layout.plan(chunk.placement, |member| is_listed(&member) || self.awaited.contains(&member));
        missing.retain(|shard| is_listed(&shard.0) && !found.shards.contains(shard));
        if missing.is_empty() {
            return missing;
        }
        let own: Vec<Shard> = found.shards.iter().filter(|(_, shape)| shape.code() == layout.code).copied().collect();
        let can_complete = if layout.is_single_node() {
            let disks = self.group.blobs.vault.healthy_disks();
            // A damaged shard is replaced in place, so it does not need a further disk.
            missing.sort_by_key(|shard| !found.damaged_shards.contains(shard));
            let damaged = missing.iter().filter(|shard| found.damaged_shards.contains(shard)).count();
            missing.truncate(disks.saturating_sub(own.len()).max(damaged));
            disks >= layout.width()
        } else {
            layout.assign(chunk.placement).iter().all(|(member, _)| is_listed(member))
        };
        let can_wait = match self.purpose {
            Purpose::Members(..) => layout.is_safe(&found.members, &found.shards) && !self.loses_region(found),
            // Several changes of members in a row would each move the shards.
            _ => !self.inventory.is_roster_settled && tolerance(&self.members, &[], &own) >= Some(layout.promised),
        };
        // Full copies stay until all shards exist, so a part of the shards would only take space.
        if can_wait || (!can_complete && !found.members.is_empty()) { Vec::new() } else { missing }
    }

    /// Fails if the chunk cannot be read.
    pub(super) async fn write(
        &self,
        chunk: WireChunk,
        shards: &[Shard],
        found: &mut Found,
    ) -> Result<Written, BodyError> {
        let blobs = &self.group.blobs;
        let whereabouts = Whereabouts::at(found.pieces.clone()).with_shards(found.shards.clone());
        let written =
            blobs.rewrite_shards(chunk, shards, blobs.read_whole(chunk, &whereabouts).await?, Class::Repair).await;
        let mut findings = self.findings.lock();
        let Ok(written) = written.map_err(|error| findings.problem(&error)) else { return Ok(Written::default()) };
        for (member, failure) in &written.failures {
            findings.problem(&format_args!("member {member}: {failure}"));
        }
        // The listing has counted a damaged shard already.
        for (member, shape) in written.stored.iter().filter(|shard| !found.damaged_shards.contains(shard)) {
            findings.report.add_shard(*member, len_of(chunk, *shape));
        }
        found.shards.extend(&written.stored);
        Ok(written)
    }

    /// Whether the chunk needs nothing more under the codes of its body.
    pub(super) fn is_done(&self, body: &Tracked, chunk: WireChunk, found: &Found) -> bool {
        body.layouts.iter().all(|layout| match self.purpose {
            Purpose::Members(..) => self.allows_change(layout, chunk, &body.found[chunk.index as usize], found),
            _ => layout.assign(chunk.placement).iter().all(|shard| found.shards.contains(shard)),
        })
    }

    /// Whether a chunk that is still stored in full copies needs more of them.
    pub(super) fn lacks_copies(&self, body: &Tracked, found: &Found) -> bool {
        let sites = &self.inventory.roster.sites;
        let is_in_one_region = || sites.regions_matter() && sites.spread(&found.members).regions < 2;
        let lacks = |layout: &Layout| {
            !layout.is_safe(&found.members, &found.shards)
                || (is_in_one_region() && !layout.is_safe(&[], &found.shards))
        };
        !found.members.is_empty() && body.layouts.iter().any(|layout| lacks(layout))
    }

    /// Whether the chunk survives the loss of any region, and would not after the change of members.
    fn loses_region(&self, found: &Found) -> bool {
        let copies = found.members.iter().map(|member| (*member, Shape::COPY));
        let held: Vec<Shard> = copies.chain(found.shards.iter().copied()).collect();
        let survives = |sites: &Sites| sites.regions().into_iter().all(|region| sites.survives(&held, region));
        let next = &self.inventory.roster.sites;
        next.regions_matter() && survives(&self.inventory.present) && !survives(next)
    }

    /// While a holder is down, a change is allowed if it leaves the chunk no worse off. Otherwise the first of two dead
    /// members could never be replaced.
    fn allows_change(&self, layout: &Layout, chunk: WireChunk, listed: &Found, found: &Found) -> bool {
        if layout.is_safe(&found.members, &found.shards) {
            return true;
        }
        let before = tolerance(&self.inventory.present.holders(), &listed.members, &listed.shards);
        let is_done = |shard: &Shard| found.shards.contains(shard) || !self.inventory.listed_members.contains(&shard.0);
        layout.assign(chunk.placement).iter().all(is_done)
            && tolerance(&self.members, &found.members, &found.shards) >= before.max(Some(0))
    }
}

/// Bytes of a shard, or of a full copy.
pub(super) fn len_of(chunk: WireChunk, shape: Shape) -> u64 {
    if shape == Shape::COPY { chunk.chunk.len.into() } else { shards::stored_len(chunk.chunk, shape) as u64 }
}
