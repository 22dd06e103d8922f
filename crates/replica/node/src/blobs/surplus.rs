//! Removes this member's surplus pieces, by the rules of [`placement::removal`].
//!
//! Below cluster version 8 there are no marks, and the keepers of a full copy are `f + 1` members that rank higher for the body.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bodies::chunk::WireChunk;
use placement::removal::{Holder, Order, are_confirmations_current, can_replace, may_confirm};
use placement::sites::{copies, ranked};
use store::external::Shape;
use types::versions::LOGIC_WITH_SITES;
use types::{Epoch, ReplicaId, Timestamp};

use super::chunks::ChunkError;
use super::fence::FENCE_FOR;
use super::handle::Blobs;
use crate::error::WriteError;
use crate::host::clock;
use crate::net::repair::DiscardOrder;
use crate::net::requests::Request;

const CONFIRM_TIMEOUT: Duration = Duration::from_secs(30);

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
        Ok((epoch.is_none() || may_confirm(self.releasing.has((chunk.placement, chunk.index))))
            && self.is_intact(self.vault.get_named(chunk.name(), chunk.chunk.len).await).await?
            && (epoch.is_none() || self.vault.flush_chunk(chunk.name()).await.is_ok())
            && self.is_reliable(epoch).await)
    }

    /// Call this before pieces are removed. A record may count them, if it is newer than the pass that orders the removal.
    pub(crate) fn doubt_records<'a>(&self, chunks: impl IntoIterator<Item = &'a WireChunk>) {
        for chunk in chunks {
            self.health.doubts.raise(chunk.placement.0[0], self.host.config.write_timeout);
        }
    }

    /// Whether others may rely on this member's copies and shards during an epoch.
    pub(super) async fn is_reliable(&self, epoch: Option<Epoch>) -> bool {
        let Some(epoch) = epoch else { return true };
        let fence = *self.fence.0.lock().await;
        self.holder(fence).is_ok_and(|holder| holder.is_reliable(epoch))
    }

    fn holder(&self, (fenced, until): (Option<Epoch>, Instant)) -> Result<Holder, ChunkError> {
        let epoch = self.membership().epoch;
        let is_fenced = fenced.is_none_or(|fenced| fenced >= epoch) && Instant::now() < until;
        Ok(Holder { epoch, generation: self.vaults()?.row.generation, is_fenced, now: Timestamp(clock::now().wall_ns) })
    }

    /// Removes the local copy if all keepers confirm theirs, unless the order is stale. Returns whether it did.
    ///
    /// `newest_reference` is awaited after the confirmations, and must be a linearizable read.
    pub(crate) async fn release_copy(
        self: &Arc<Self>,
        chunk: WireChunk,
        keepers: &[ReplicaId],
        (epoch, generation): (Epoch, u64),
        newest_reference: impl Future<Output = Option<Timestamp>>,
    ) -> Result<bool, ChunkError> {
        let began = self.host.cluster_clock.now();
        let Some(mark) = self.releasing.mark((chunk.placement, chunk.index)) else { return Ok(false) };
        let request = Request::confirm(chunk, Some(epoch));
        for keeper in keepers {
            let Some(link) = self.links.link_to(*keeper) else { return Ok(false) };
            if !request.send(link.as_ref(), CONFIRM_TIMEOUT).await.unwrap_or(false) {
                return Ok(false);
            }
        }
        if !can_replace(&self.sites()?, keepers, self.replica)
            || !are_confirmations_current(newest_reference.await, began)
        {
            return Ok(false);
        }
        // A task keeps the mark and the fence until the file is gone, even if the request is cancelled.
        let blobs = self.clone();
        let removal = tokio::spawn(async move {
            let fence = blobs.fence.0.lock().await;
            if !blobs.holder(*fence)?.obeys(Order { epoch: Some(epoch), generation, deadline: None }) {
                return Ok(false);
            }
            blobs.doubt_records([&chunk]);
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
        if missing > 0 || !self.holder(*fence)?.is_reliable(membership.epoch) {
            return Ok(false);
        }
        self.doubt_records([&chunk]);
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
        let fence = *self.fence.0.lock().await;
        if !self.holder(fence)?.obeys(Order { epoch: None, generation, deadline: Some(deadline) }) {
            return Ok(false);
        }
        self.doubt_records(chunks);
        self.vault.remove(chunks.iter().map(WireChunk::name).collect()).await?;
        self.health.count(|counters| counters.removed_copies += chunks.len() as u64);
        Ok(true)
    }

    /// Removes local shards, and copies that shards have replaced. A membership change may be counting on them, so a fence
    /// stops this too.
    pub(super) async fn discard_coded(&self, order: &DiscardOrder) -> Result<bool, ChunkError> {
        let fence = self.fence.0.lock().await;
        let DiscardOrder { epoch, generation, deadline, .. } = *order;
        if !self.holder(*fence)?.obeys(Order { epoch: Some(epoch), generation, deadline: Some(deadline) }) {
            return Ok(false);
        }
        self.doubt_records(order.pieces.iter().map(|(chunk, _)| chunk));
        let copies = order.pieces.iter().filter(|(_, shape)| *shape == Shape::COPY.into());
        self.vault.remove(copies.map(|(chunk, _)| chunk.name()).collect()).await?;
        let shards = order.pieces.iter().filter_map(|(chunk, shape)| Some(chunk.piece(shape.shard()?)));
        self.vault.remove_shards(shards.collect()).await?;
        self.health.count(|counters| counters.removed_copies += order.pieces.len() as u64);
        Ok(true)
    }
}
