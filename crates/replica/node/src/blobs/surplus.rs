//! Removes this member's surplus copies. The holder decides, so no coordinator with a stale view can cause a loss.
//!
//! A repair pass names the *keepers* of a chunk. A member marks its own copy, has every keeper verify its copy, and only then
//! removes its own. A marked copy is confirmed to nobody. So the keepers of the removal that began last all still have their
//! copies, even if members disagree on regions or rules, which change without an epoch.
//!
//! Below cluster version 8 there are no marks, and the keepers are `f + 1` members that rank higher for the body.
//!
//! A membership change first *fences* all members, because a keeper may be about to leave.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bodies::chunk::WireChunk;
use store::external::Shape;
use tokio::sync::Mutex;
use types::object::PlacementId;
use types::versions::LOGIC_WITH_SITES;
use types::{Epoch, ReplicaId, Timestamp};

use super::{Blobs, ChunkError};
use crate::error::WriteError;
use crate::host::clock;
use crate::net::repair::DiscardOrder;
use crate::net::requests::Request;
use placement::sites::Sites;
use placement::sites::{copies, ranked};

/// A fence lasts this long unless it is renewed or the epoch ends. A change is proposed well within this time.
const FENCE_FOR: Duration = Duration::from_secs(180);
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(30);

/// Until when no copy is removed, and in which epoch; `None` stands for every epoch. Locked during a removal.
pub(super) struct Fence(Mutex<(Option<Epoch>, Instant)>);

impl Fence {
    /// A restart forgets a fence, so a node starts fenced.
    pub(super) fn new(grace: Duration) -> Self {
        Self(Mutex::new((None, Instant::now() + FENCE_FOR.min(grace))))
    }
}

/// The chunks whose local copies are being removed.
#[derive(Clone, Default)]
pub(super) struct Releasing(Arc<parking_lot::Mutex<BTreeSet<(PlacementId, u32)>>>);

struct Mark(Releasing, (PlacementId, u32));

impl Releasing {
    /// `None` if the chunk is marked already.
    fn mark(&self, chunk: (PlacementId, u32)) -> Option<Mark> {
        let is_new = self.0.lock().insert(chunk);
        is_new.then(|| Mark(self.clone(), chunk))
    }

    fn has(&self, chunk: (PlacementId, u32)) -> bool {
        self.0.lock().contains(&chunk)
    }
}

impl Drop for Mark {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}

/// Whether the keepers are other full members in as many regions as possible. Only the pass knows how many the rule wants.
fn can_replace(sites: &Sites, keepers: &[ReplicaId], own: ReplicaId) -> bool {
    let fewest = sites.holders().len().clamp(1, 2);
    !keepers.contains(&own) && sites.spread(keepers).covers(sites.wanted(keepers.len().max(fewest)))
}

fn is_fenced((epoch, until): (Option<Epoch>, Instant), present: Epoch) -> bool {
    epoch.is_none_or(|epoch| epoch >= present) && Instant::now() < until
}

impl Blobs {
    /// Waits for a removal in progress; with an epoch, also stops further ones while that epoch lasts.
    pub(crate) async fn fence(&self, epoch: Option<Epoch>) {
        let mut fence = self.fence.0.lock().await;
        if epoch.is_some() && epoch >= fence.0 {
            *fence = (epoch, Instant::now() + FENCE_FOR);
        }
    }

    /// Whether the local copy is good. With an epoch: and whether it is durable, and others may rely on it to remove theirs.
    pub(crate) async fn confirm(&self, chunk: WireChunk, epoch: Option<Epoch>) -> Result<bool, ChunkError> {
        // The mark is checked first: a removal could otherwise end between the read and the check.
        Ok((epoch.is_none() || !self.releasing.has((chunk.placement, chunk.index)))
            && self.is_intact(self.vault.get_named(chunk.name(), chunk.chunk.len).await).await?
            && (epoch.is_none() || self.vault.flush_chunk(chunk.name()).await.is_ok())
            && self.is_reliable(epoch).await)
    }

    /// Whether others may rely on this member's copies and shards during an epoch.
    pub(super) async fn is_reliable(&self, epoch: Option<Epoch>) -> bool {
        let Some(epoch) = epoch else { return true };
        let fence = *self.fence.0.lock().await;
        self.membership().epoch == epoch && !is_fenced(fence, epoch)
    }

    /// Removes the local copy if all keepers confirm theirs, unless the order is stale. Returns whether it did.
    pub(crate) async fn release_copy(
        self: &Arc<Self>,
        chunk: WireChunk,
        keepers: &[ReplicaId],
        (epoch, generation): (Epoch, u64),
    ) -> Result<bool, ChunkError> {
        let Some(mark) = self.releasing.mark((chunk.placement, chunk.index)) else { return Ok(false) };
        let request = Request::confirm(chunk, Some(epoch));
        for keeper in keepers {
            let Some(link) = self.links.link_to(*keeper) else { return Ok(false) };
            if !request.send(link.as_ref(), CONFIRM_TIMEOUT).await.unwrap_or(false) {
                return Ok(false);
            }
        }
        if self.vaults()?.row.generation != generation || !can_replace(&self.sites()?, keepers, self.replica) {
            return Ok(false);
        }
        // A task keeps the mark and the fence until the file is gone, even if the request is cancelled.
        let blobs = self.clone();
        let removal = tokio::spawn(async move {
            let fence = blobs.fence.0.lock().await;
            if blobs.membership().epoch != epoch || is_fenced(*fence, epoch) {
                return Ok(false);
            }
            blobs.vault.remove(vec![chunk.name()]).await?;
            drop(mark);
            blobs.health.count(|counters| counters.removed_copies += 1);
            Ok::<bool, ChunkError>(true)
        });
        removal.await.map_err(|_| WriteError::Stopping)?
    }

    /// Below cluster version 8: removes the local copy if enough higher-ranked members confirm theirs. Returns whether it did.
    pub(crate) async fn release(&self, chunk: WireChunk) -> Result<bool, ChunkError> {
        let membership = self.membership();
        if !(catalog::LOGIC_WITH_VAULTS..LOGIC_WITH_SITES).contains(&membership.logic) || !membership.has(self.replica)
        {
            return Ok(false);
        }
        let mut missing = copies(membership.f, membership.members.len());
        let request = Request::confirm(chunk, Some(membership.epoch));
        for member in ranked(&membership.members, chunk.placement) {
            if member == self.replica || missing == 0 {
                break;
            }
            let Some(link) = self.links.link_to(member) else { continue };
            missing -= usize::from(request.send(link.as_ref(), CONFIRM_TIMEOUT).await.unwrap_or(false));
        }
        let fence = self.fence.0.lock().await;
        if missing > 0 || self.membership().epoch != membership.epoch || is_fenced(*fence, membership.epoch) {
            return Ok(false);
        }
        self.vault.remove(vec![chunk.name()]).await?;
        self.health.count(|counters| counters.removed_copies += 1);
        Ok(true)
    }

    /// Removes local copies of chunks that were verified in external vaults, unless the order is stale.
    pub(crate) async fn discard(
        &self,
        chunks: &[WireChunk],
        generation: u64,
        deadline: Timestamp,
    ) -> Result<bool, ChunkError> {
        if self.vaults()?.row.generation != generation || Timestamp(clock::now().wall_ns) > deadline {
            return Ok(false);
        }
        self.vault.remove(chunks.iter().map(WireChunk::name).collect()).await?;
        self.health.count(|counters| counters.removed_copies += chunks.len() as u64);
        Ok(true)
    }

    /// Removes local shards, and copies that shards have replaced. A membership change may be counting on them, so a fence
    /// stops this too.
    pub(super) async fn discard_coded(&self, order: &DiscardOrder) -> Result<bool, ChunkError> {
        let fence = self.fence.0.lock().await;
        if self.membership().epoch != order.epoch
            || is_fenced(*fence, order.epoch)
            || self.vaults()?.row.generation != order.generation
            || Timestamp(clock::now().wall_ns) > order.deadline
        {
            return Ok(false);
        }
        let copies = order.pieces.iter().filter(|(_, shape)| *shape == Shape::COPY.into());
        self.vault.remove(copies.map(|(chunk, _)| chunk.name()).collect()).await?;
        let shards = order.pieces.iter().filter_map(|(chunk, shape)| Some(chunk.piece(shape.shard()?)));
        self.vault.remove_shards(shards.collect()).await?;
        self.health.count(|counters| counters.removed_copies += order.pieces.len() as u64);
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Interleaves the steps of removals on five members. Each pass has any listing, and each pass and holder any of the `views`.
    /// Returns the members that still have a copy.
    fn survivors(seed: u32, views: &[Sites], heeds_marks: bool) -> Vec<ReplicaId> {
        let mut random = blake3::Hasher::new().update(&seed.to_be_bytes()).finalize_xof();
        let mut draw = |below: usize| {
            let mut byte = [0];
            random.fill(&mut byte);
            usize::from(byte[0]) % below
        };
        let (chunk, all): (_, Vec<ReplicaId>) = ((PlacementId([seed as u8; 16]), 0), (1..=5).map(ReplicaId).collect());
        let (mut held, marks) = (all.clone(), <[Releasing; 5]>::default());
        let mut running = [const { None::<(Mark, Vec<ReplicaId>, usize)> }; 5];
        for _ in 0..200 {
            let (at, view) = (draw(5), &views[draw(views.len())]);
            running[at] = match running[at].take() {
                None => {
                    let listed: Vec<ReplicaId> =
                        all.iter().copied().filter(|id| *id != all[at] && draw(4) > 0).collect();
                    let keepers = view.choose(&ranked(&listed, chunk.0), 2 + draw(2));
                    marks[at].mark(chunk).map(|mark| (mark, keepers, 0))
                }
                Some((mark, keepers, confirmed)) if confirmed < keepers.len() => {
                    let is_marked = heeds_marks && marks[keepers[confirmed].0 as usize - 1].has(chunk);
                    (!is_marked && held.contains(&keepers[confirmed])).then_some((mark, keepers, confirmed + 1))
                }
                Some((_mark, keepers, _)) => {
                    held.retain(|id| *id != all[at] || !can_replace(view, &keepers, all[at]));
                    None
                }
            };
        }
        held
    }

    #[test]
    fn concurrent_removals_leave_two_regions_even_if_members_disagree_on_them() {
        for layouts in [&["aaaab"][..], &["aabbC"][..], &["aabbC", "abbbC", "ababC"][..]] {
            let views: Vec<Sites> = layouts.iter().map(|regions| Sites::of_letters(regions, 2)).collect();
            let is_safe = |held: &[ReplicaId]| views.iter().any(|view| view.spread(held).covers(view.wanted(2)));
            for seed in 0..300 {
                assert!(is_safe(&survivors(seed, &views, true)), "{layouts:?}, seed {seed}");
            }
            assert!((0..300).any(|seed| survivors(seed, &views, true).len() == 2), "too little was removed");
            assert!((0..300).any(|seed| !is_safe(&survivors(seed, &views, false))), "the marks were not needed");
        }
    }
}
