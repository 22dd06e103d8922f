//! Removes this member's surplus copies. The holder decides, so no coordinator with a stale view can cause a loss.
//!
//! A member removes its copy only after `f + 1` members that rank *higher* for that body have verified theirs. The
//! ranking never changes, so the highest holders can never remove theirs, whatever happens concurrently. A membership
//! change first *fences* all members, because a higher-ranked holder may be about to leave.

use std::time::{Duration, Instant};

use bodies::chunk::WireChunk;
use store::external::Shape;
use tokio::sync::Mutex;
use types::{Epoch, Timestamp};

use super::topology::{copies, ranked};
use super::{Blobs, ChunkError};
use crate::host::clock;
use crate::net::repair::DiscardOrder;
use crate::net::requests::Request;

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
    pub(crate) async fn confirm(&self, chunk: WireChunk, epoch: Option<Epoch>) -> bool {
        self.vault.get_named(chunk.name(), chunk.chunk.len).await.is_ok()
            && (epoch.is_none() || self.vault.flush_chunk(chunk.name()).await.is_ok())
            && self.is_reliable(epoch).await
    }

    /// Whether others may rely on this member's copies and shards during an epoch.
    pub(super) async fn is_reliable(&self, epoch: Option<Epoch>) -> bool {
        let Some(epoch) = epoch else { return true };
        let fence = *self.fence.0.lock().await;
        self.membership().epoch == epoch && !is_fenced(fence, epoch)
    }

    /// Removes the local copy if enough higher-ranked members confirm theirs. Returns whether it did.
    pub(crate) async fn release(&self, chunk: WireChunk) -> Result<bool, ChunkError> {
        let membership = self.membership();
        if membership.logic < catalog::LOGIC_WITH_VAULTS || !membership.has(self.replica) {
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
