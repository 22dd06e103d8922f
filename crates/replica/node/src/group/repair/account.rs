//! Counts the verdicts of repairs in a tally, names the affected objects, and tells later passes what they must not trust.

use std::collections::{BTreeMap, BTreeSet};

use bodies::chunk::WireChunk;
use bodies::upkeep::listings::BodySet;
use placement::census::Tally;
use placement::piece::{Holder, Pieces};
use placement::queue::Urgency;
use placement::repair::{Condition, Verdict};
use placement::survival::survived;
use store::external::Shape;
use types::OrderKey;
use types::object::PlacementId;

use super::inventory::{Context, Tracked};
use super::perform::{BodyRepair, Performer, len_of};
use super::{NAMED_MAX, Purpose, reports, tell};
use crate::group::handle::Group;
use crate::net::requests::Request;

/// Suspects in one request that clears them.
const CLEARED_MAX: usize = 1000;

/// The files under one first byte of IDs, each with a bit mask of its disks.
type Locations = BTreeMap<(PlacementId, u32, Shape), u128>;

/// What some repairs leave to be done once they have been counted.
#[derive(Default)]
pub(super) struct Account {
    /// The suspects that have turned out to be healthy or unreferenced.
    cleared: Vec<(PlacementId, u32)>,
    /// The bodies whose pieces in vaults are not just those that their placement wants.
    unsettled: BodySet,
    /// Cached for a first byte. Forget it after a write.
    locations: Option<(u8, Option<Locations>)>,
}

impl Account {
    /// Begins with the suspects of an inventory that belong to none of its bodies.
    pub(super) fn new(context: &Context, has_body: impl Fn(&PlacementId) -> bool) -> Self {
        let covers_all = !matches!(context.purpose, Purpose::Scrub(Some(_)));
        let cleared = context.suspects.iter().filter(|(body, _)| covers_all && !has_body(body)).copied().collect();
        Self { cleared, ..Self::default() }
    }

    /// Counts bodies whose repairs have ended, or wait at a transfer.
    pub(super) async fn add(&mut self, performer: &Performer<'_>, batch: &mut [BodyRepair]) -> Tally {
        let mut tally = Tally::default();
        (tally.damaged, tally.repaired) = std::mem::take(&mut *performer.pairs.lock());
        for BodyRepair { body, chunks } in batch {
            let (facts, mut worst) = (performer.facts(&body.goal), Condition::Healthy);
            for (chunk, repair) in WireChunk::all_of(&body.placement).zip(chunks) {
                let step = repair.step(facts);
                let (urgency, verdict) = (repair.urgency(facts, &step), repair.verdict(facts));
                match urgency {
                    Some(Urgency::Repair(_)) => tally.repair_len += u64::from(chunk.chunk.len),
                    Some(Urgency::Move) => tally.move_len += u64::from(chunk.chunk.len),
                    Some(Urgency::Removal) | None => {}
                }
                let on_disks = self.on_disks(performer, chunk, &verdict).await;
                // A move between the disks may improve it, and changes no token.
                tally.is_unsettled |= on_disks.is_some() && on_disks < survived(own_disks(&verdict.good));
                tally.survival.add(&performer.view, &verdict.good, &performer.context.counted, on_disks);
                count_pieces(&mut tally, performer.context, chunk, &verdict);
                if !is_accepted_loss(performer, body, chunk, &verdict) {
                    self.note(performer, chunk, &verdict, urgency.is_none(), &mut tally);
                    worst = worst.max(verdict.condition);
                }
            }
            count_body(&mut tally, performer, body, worst);
        }
        tally
    }

    /// Clears the suspects at all members, and has the unsettled bodies listed in the vaults again.
    pub(super) async fn close(self, group: &Group, context: &Context) {
        if context.purpose == Purpose::Repair {
            group.blobs.health.survey.lock().unsettled.merge(self.unsettled);
        } else if !self.unsettled.bodies.is_empty() {
            let prefixes: BTreeSet<u8> =
                self.unsettled.bodies.iter().map(|body| body.0[0]).chain(self.unsettled.prefixes).collect();
            reports::relist(group, prefixes.into_iter().collect()).await;
        }
        // These passes call a chunk healthy without replacing all of its bad copies.
        if !matches!(context.purpose, Purpose::Assess(_) | Purpose::Fill(..) | Purpose::Members(..)) {
            for cleared in self.cleared.chunks(CLEARED_MAX) {
                tell(group, &context.membership, &Request::clear(cleared.to_vec())).await;
            }
        }
    }

    /// Call this after files were written or removed.
    pub(super) fn forget_locations(&mut self) {
        self.locations = None;
    }

    fn note(
        &mut self,
        performer: &Performer<'_>,
        chunk: WireChunk,
        verdict: &Verdict,
        has_ended: bool,
        tally: &mut Tally,
    ) {
        let (context, name) = (performer.context, (chunk.placement, chunk.index));
        let Verdict { condition, .. } = *verdict;
        tally.is_unsettled |= !verdict.is_settled();
        // What the repository of a restore lacks has not been fetched either.
        if condition == Condition::Restoring || (performer.view.is_restoring && condition == Condition::Lost) {
            tally.restoring_len += u64::from(chunk.chunk.len);
        }
        if !context.options.writes {
            return;
        }
        if !verdict.is_settled_in_vaults {
            self.unsettled.insert(chunk.placement);
        }
        // A scrub of one bucket publishes no report, so its findings reach the health only as suspects.
        let is_unreported = condition >= Condition::Unavailable && matches!(context.purpose, Purpose::Scrub(Some(_)));
        if (verdict.is_suspect || is_unreported) && !context.accepted.contains(&name) {
            performer.group.blobs.health.suspect(chunk);
        } else if has_ended && context.suspects.contains(&name) {
            self.cleared.push(name);
        }
    }

    /// The failures of disks that a chunk of a single node survives. Shards that a node has received as a member of a cluster
    /// may share a disk, so their number says too little.
    async fn on_disks(&mut self, performer: &Performer<'_>, chunk: WireChunk, verdict: &Verdict) -> Option<usize> {
        let (context, vault, prefix) = (performer.context, &performer.group.blobs.vault, chunk.placement.0[0]);
        if context.counted.is_empty() || context.membership.members.len() > 1 || vault.configured_disks() < 2 {
            return None;
        }
        // A single copy of a body without a code is on one disk, and needs no second listing.
        if verdict.good.shards().is_empty() && verdict.condition == Condition::Healthy {
            return None;
        }
        if self.locations.as_ref().is_none_or(|(known, _)| *known != prefix) {
            let files = Box::pin(vault.locate(prefix)).await.ok();
            let by_name = files.map(|all| {
                all.into_iter().map(|file| ((file.placement, file.index, file.shape), file.disks)).collect()
            });
            self.locations = Some((prefix, by_name));
        }
        let locations = self.locations.as_ref()?.1.as_ref()?;
        survived(verdict.good.on_members().flat_map(|(_, shape)| {
            let disks = locations.get(&(chunk.placement, chunk.index, shape)).copied().unwrap_or(0);
            (0..u128::BITS).filter(move |disk| disks >> *disk & 1 == 1).map(move |disk| (disk, shape))
        }))
    }
}

/// A tally without bodies, which names the members and vaults that were listed.
pub(super) fn empty_tally(context: &Context) -> Tally {
    let vaults = context.view.vaults.iter().filter(|vault| vault.is_listed);
    Tally {
        member_len: context.view.listed.iter().map(|member| (*member, 0)).collect(),
        vaults: vaults.map(|vault| (vault.name.clone(), (0, 0))).collect(),
        is_unsettled: context.is_recent_change,
        ..Tally::default()
    }
}

/// The pieces on a single node, as if each had a disk of its own.
fn own_disks(pieces: &Pieces) -> impl Iterator<Item = (Shape, Shape)> {
    pieces.on_members().map(|(_, shape)| (shape, shape))
}

/// Records a chunk without a good copy. Returns whether its loss was accepted, so that it no longer counts.
fn is_accepted_loss(performer: &Performer<'_>, body: &Tracked, chunk: WireChunk, verdict: &Verdict) -> bool {
    if verdict.is_sure && verdict.condition < Condition::Unavailable {
        return false;
    }
    let (mut findings, name) = (performer.findings.lock(), (chunk.placement, chunk.index));
    findings.is_partial |= !verdict.is_sure;
    if verdict.condition == Condition::Lost && findings.lost_chunks.len() < NAMED_MAX {
        findings.lost_chunks.push(chunk);
    }
    if verdict.condition < Condition::Unavailable || !performer.context.accepted.contains(&name) {
        return false;
    }
    findings.accepted_chunks.insert(name);
    if matches!(performer.context.purpose, Purpose::Scrub(_)) {
        body.owners.iter().for_each(|owner| findings.name(owner, Condition::Lost));
    }
    true
}

fn count_pieces(tally: &mut Tally, context: &Context, chunk: WireChunk, verdict: &Verdict) {
    tally.damaged += verdict.damaged;
    tally.repaired += verdict.repaired;
    tally.surplus += verdict.surplus;
    for piece in verdict.stored.iter() {
        let len = len_of(chunk, piece);
        match piece.holder {
            Holder::Member(member) if context.view.listed.contains(&member) => {
                *tally.member_len.entry(member).or_default() += len;
                tally.shard_len += if piece.shape == Shape::COPY { 0 } else { len };
            }
            Holder::Vault(at) if context.view.vaults[usize::from(at)].is_listed => {
                let (pieces, total) = tally.vaults.entry(context.vault(at).name().to_owned()).or_default();
                (*pieces, *total) = (*pieces + 1, *total + len);
            }
            Holder::Member(_) | Holder::Vault(_) => {}
        }
    }
}

fn count_body(tally: &mut Tally, performer: &Performer<'_>, body: &Tracked, condition: Condition) {
    tally.bodies += 1;
    tally.len += body.placement.len();
    let names_all = matches!(performer.context.purpose, Purpose::Members(..) | Purpose::Without(_));
    for owner in body.owners.iter().filter(|_| condition != Condition::Healthy) {
        tally.add_object(short_id(owner.order), condition, owner.bucket.is_empty());
        if names_all || condition >= Condition::Unavailable {
            performer.findings.lock().name(owner, condition);
        }
    }
}

fn short_id(order: OrderKey) -> u64 {
    crate::blobs::records::hash(order.to_hex().as_bytes())
}
