//! Serves the requests for this member's own shards.

use std::collections::BTreeSet;

use bodies::chunk::WireChunk;
use bodies::shards::{shapes, stored_len};
use bytes::Bytes;
use placement::space::Class;
use store::external::{PieceName, Shape};
use store::vault::{Contents, VaultError};
use types::Timestamp;
use types::object::PlacementId;
use types::versions::LOGIC_WITH_ABANDONED_BODIES;

use crate::blobs::chunks::ChunkError;
use crate::blobs::handle::Blobs;
use crate::net::repair::{Located, WireShape};
use crate::net::requests::{Raw, ShardRequest, respond};

impl Blobs {
    pub(crate) async fn serve_shards(&self, request: ShardRequest) -> Result<Bytes, ChunkError> {
        let checked = |shape: WireShape| shape.shard().ok_or(ChunkError::Mismatch);
        Ok(match request {
            ShardRequest::Put(chunk, shape, shard, is_repair, _) => {
                let _writing = self.permit_push(chunk)?;
                let class = if is_repair { Class::Repair } else { Class::Client };
                let stored = self.keep_shards(chunk, vec![(checked(shape)?, shard)], class).await?;
                stored.into_iter().collect::<Result<(), _>>().map(|()| Bytes::new())?
            }
            ShardRequest::Give(chunk, shape, range, reply) => {
                respond(reply, Raw(self.give_shard(chunk, checked(shape)?, range).await?))
            }
            ShardRequest::Locate(chunk, codes, reply) => respond(reply, self.locate_shards(chunk, codes).await),
            ShardRequest::Confirm(chunk, shape, epoch, reply) => {
                let shape = checked(shape)?;
                let is_good = self.is_intact(self.own_shard(chunk, shape).await).await?
                    && (epoch.is_none() || self.vault.flush_shard(chunk.piece(shape)).await.is_ok());
                respond(reply, is_good && self.is_reliable(epoch).await)
            }
            ShardRequest::Discard(order, reply) => respond(reply, self.discard_coded(&order).await?),
            ShardRequest::Abandon(body, _) => {
                self.released.insert(body, Some(std::time::Instant::now()));
                Bytes::new()
            }
        })
    }

    /// Stores shards of one chunk durably, and returns a result for each. Only a client's shards are new: the others may have been erased.
    pub(super) async fn keep_shards(
        &self,
        chunk: WireChunk,
        shards: Vec<(Shape, Contents)>,
        class: Class,
    ) -> Result<Vec<Result<(), VaultError>>, ChunkError> {
        self.host.admit_upload()?;
        if shards.iter().any(|(shape, shard)| shard.total_len() != stored_len(chunk.chunk, *shape)) {
            return Err(ChunkError::Mismatch);
        }
        let _permit = if class > Class::Client {
            Some(self.permit_rewrite(chunk).await?.ok_or(ChunkError::Erased)?)
        } else {
            None
        };
        // In a cluster the failure domain is the member, so two of its shards may share a disk.
        let may_share = !self.is_single_node();
        let named: Vec<_> = shards.into_iter().map(|(shape, shard)| (chunk.piece(shape), shard)).collect();
        Ok(self.vault.for_class(class).put_shards(named, may_share).await)
    }

    /// Tells the members that no command will name a body. One that misses this keeps its pieces for two hours.
    pub(in crate::blobs) async fn announce_abandoned(&self, body: PlacementId) {
        let membership = self.membership();
        if membership.logic >= LOGIC_WITH_ABANDONED_BODIES {
            let others = membership.holders().into_iter().filter(|member| *member != self.replica);
            let asked: Vec<_> = others.map(|member| self.ask_holder(member, ShardRequest::abandon(body))).collect();
            futures::future::join_all(asked).await;
        }
    }

    /// Removes this member's shards of the first `chunks` chunks of a body that no command will name.
    pub(in crate::blobs) async fn remove_abandoned_shards(
        &self,
        (placement, placed_at): (PlacementId, Timestamp),
        chunks: u32,
    ) -> Result<(), VaultError> {
        let codes = self.codes();
        for index in (0..chunks).filter(|_| !codes.is_empty()) {
            let name = |shape| PieceName { placement, placed_at, index, shape };
            self.vault.remove_shards(codes.iter().copied().flat_map(shapes).map(name).collect()).await?;
        }
        Ok(())
    }

    /// Every code that shards on the members may have.
    pub(crate) fn codes(&self) -> Vec<(u8, u8)> {
        self.vaults().map(|vaults| vaults.row.codes().to_vec()).unwrap_or_default()
    }

    /// The shard, or a range of it with the block hashes. Empty if this member has no good one. The asker verifies a range.
    async fn give_shard(&self, chunk: WireChunk, shape: Shape, range: Option<(u32, u32)>) -> Result<Bytes, ChunkError> {
        let read = match range {
            None => self.own_shard(chunk, shape).await,
            Some((start, end)) => {
                let _permit = self.permit_range_read(chunk).await;
                let (shard, range) = ((chunk.piece(shape), chunk.chunk), start as usize..end as usize);
                let read = Box::pin(self.vault.get_shard_range(shard, range, self.is_single_node())).await;
                read.map(|excerpt| [&excerpt.bytes[..], excerpt.hashes.as_bytes()].concat().into())
            }
        };
        match read {
            Ok(bytes) => Ok(bytes),
            Err(VaultError::Missing(_)) => Ok(Bytes::new()),
            Err(error @ VaultError::Range(_)) => Err(error.into()),
            Err(error) => {
                self.health.suspect(chunk);
                if matches!(error, VaultError::Damaged(_)) { Ok(Bytes::new()) } else { Err(error.into()) }
            }
        }
    }

    pub(crate) async fn own_shard(&self, chunk: WireChunk, shape: Shape) -> Result<Bytes, VaultError> {
        let bytes = self.vault.get_shard(chunk.piece(shape)).await?;
        if bytes.len() != stored_len(chunk.chunk, shape) {
            return Err(VaultError::Damaged(format!("shard {}", chunk.piece(shape))));
        }
        Ok(bytes)
    }

    /// The disks of this member that can take a shard of this class now.
    pub(super) fn disks_with_space(&self, class: Class) -> u64 {
        if self.host.admit_upload().is_ok() { self.vault.for_class(class).disks_with_space() as u64 } else { 0 }
    }

    /// The asker or this member may lag and not know the newest code, so the codes of both count.
    async fn locate_shards(&self, chunk: WireChunk, asked: Vec<(u8, u8)>) -> Located {
        let codes: BTreeSet<(u8, u8)> = asked.into_iter().chain(self.codes()).collect();
        let mut shapes_found = Vec::new();
        for code in codes.into_iter().filter(|(data, parity)| WireShape(*data, *parity, 0).shard().is_some()) {
            let found = self.vault.find_shards(shapes(code).map(|shape| chunk.piece(shape)).collect()).await;
            shapes_found.extend(found.into_iter().map(|name| WireShape::from(name.shape)));
        }
        let disks = self.disks_with_space(Class::Repair);
        Located { shapes: shapes_found, outage: self.vault.outage(), disks_with_space: Some(disks) }
    }
}
