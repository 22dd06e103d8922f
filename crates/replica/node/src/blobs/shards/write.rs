//! Writes the shards of a chunk to their members, for an upload or for repair.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bodies::chunk::WireChunk;
use bodies::range::BlockHashes;
use bodies::shards;
use bytes::Bytes;
use futures::future::join_all;
use placement::space::Class;
use store::external::Shape;
use store::vault::Contents;
use tokio::time::Instant;
use types::{ReplicaId, Timestamp};

use super::Shard;
use crate::blobs::handle::Blobs;
use crate::error::WriteError;
use crate::host::clock;
use crate::host::lifetime::blocking;
use crate::net::repair::DiscardOrder;
use crate::net::requests::ShardRequest;
use placement::layout::Layout;

/// An order to remove the shards of an incomplete write expires after this time.
const WITHDRAW_WITHIN_NS: u64 = 5_000_000_000;

/// The shards that were stored, and why some members did not store theirs.
#[derive(Default)]
pub(crate) struct Written {
    pub(crate) stored: Vec<Shard>,
    pub(crate) failures: BTreeMap<ReplicaId, String>,
}

impl Blobs {
    /// Stores a new chunk as shards on the disks of a single node or, if too few of them work, as two copies.
    pub(in crate::blobs) async fn store_on_disks(
        &self,
        layout: &Layout,
        chunk: WireChunk,
        bytes: Bytes,
        hashes: BlockHashes,
    ) -> Result<(), WriteError> {
        let (mut shards, mut stored) = (layout.assign(chunk.placement), Vec::new());
        shards.truncate(self.vault.disks_with_space());
        if layout.is_safe(&[], &shards) {
            let encoded = self.encode(chunk, bytes.clone(), Some(hashes), layout.code).await?;
            stored = self.put_shards(chunk, &shards, &encoded, Class::Client).await.stored;
        }
        if stored.len() < layout.width() {
            self.placed.note_inexact(chunk.placement);
        }
        if !layout.is_safe(&[], &stored) {
            // Repair codes the chunk once all disks work.
            let pair = Box::pin(self.vault.put_pair(chunk.name(), bytes)).await;
            pair.map_err(|error| WriteError::Copies(error.to_string()))?;
            Box::pin(self.withdraw_shards(chunk, &stored)).await;
            self.health.count(|counters| counters.uncoded_chunks += 1);
        }
        Ok(())
    }

    /// Removes the shards of an incomplete write, after full copies have replaced them. A fenced member keeps its shard.
    pub(in crate::blobs) async fn withdraw_shards(&self, chunk: WireChunk, shards: &[Shard]) {
        // Once the catalog refers to the body, repair may complete these shards and remove the copies.
        let is_referenced = self.with_rows(|rows| catalog::query::body_referenced(rows, chunk.placement));
        let (Ok(false), Ok(vaults)) = (is_referenced, self.vaults()) else { return };
        let (epoch, generation) = (self.membership().epoch, vaults.row.generation);
        let deadline = Timestamp(clock::now().wall_ns).plus_ns(WITHDRAW_WITHIN_NS);
        let expiry = Instant::now() + Duration::from_nanos(WITHDRAW_WITHIN_NS);
        let withdraw = |(member, shape): Shard| async move {
            if member == self.replica {
                // A shard that stays only takes space.
                let _ = self.vault.remove_shards(vec![chunk.piece(shape)]).await;
                return;
            }
            let order = DiscardOrder { pieces: vec![(chunk, shape.into())], epoch, generation, deadline };
            let asked = tokio::time::timeout_at(expiry, self.ask_holder(member, ShardRequest::discard(order)));
            if !matches!(asked.await, Ok(Ok(_))) {
                // The order may still arrive, so it must expire before the write is committed.
                tokio::time::sleep_until(expiry).await;
            }
        };
        let withdrawals: Vec<_> = shards.iter().copied().map(withdraw).collect();
        join_all(withdrawals).await;
    }

    /// A holder of these shards that says that it lacks the space or the disks for them.
    pub(crate) async fn full_holder(
        &self,
        layout: &Layout,
        chunk: WireChunk,
        shards: &[Shard],
        class: Class,
    ) -> Option<ReplicaId> {
        let needed = if layout.is_single_node() { layout.width() as u64 } else { 1 };
        let ask = |member: ReplicaId| async move {
            if member == self.replica {
                return (self.disks_with_space(class) < needed).then_some(member);
            }
            if self.is_closed_to_moves(member, class) {
                return Some(member);
            }
            let response = self.ask_holder(member, ShardRequest::locate(chunk, Vec::new())).await;
            (response.ok()?.disks_with_space? < needed).then_some(member)
        };
        let members: BTreeSet<ReplicaId> = shards.iter().map(|(member, _)| *member).collect();
        let asked: Vec<_> = members.into_iter().map(ask).collect();
        join_all(asked).await.into_iter().flatten().next()
    }

    /// Whether this is a move to another member that has reported no space for moves. That member would admit it as repair.
    fn is_closed_to_moves(&self, member: ReplicaId, class: Class) -> bool {
        class == Class::Move
            && self
                .health
                .observed
                .members
                .lock()
                .get(&member)
                .is_some_and(|(_, pulse)| pulse.reports_space() && pulse.free_for(class) == 0)
    }

    /// Encodes a verified chunk again, and writes these shards of one code unless its body was erased. `class` is
    /// [`Class::Repair`] or [`Class::Move`].
    pub(crate) async fn rewrite_shards(
        &self,
        chunk: WireChunk,
        shards: &[Shard],
        bytes: Bytes,
        class: Class,
    ) -> Result<Written, WriteError> {
        let Some((_, shape)) = shards.first() else { return Ok(Written::default()) };
        let encoded = self.encode(chunk, bytes, None, shape.code()).await?;
        Ok(self.put_shards(chunk, shards, &encoded, class).await)
    }

    /// All shards of a chunk whose digest this node has computed or verified.
    pub(in crate::blobs) async fn encode(
        &self,
        chunk: WireChunk,
        bytes: Bytes,
        hashes: Option<BlockHashes>,
        code: (u8, u8),
    ) -> Result<Vec<Contents>, WriteError> {
        let buffers = self.vault.buffers().clone();
        let encode = move || shards::encode(&bytes, &hashes.unwrap_or_else(|| BlockHashes::of(&bytes)), code, &buffers);
        let encoded = blocking(encode).await.map_err(|_| WriteError::Stopping)?;
        let mut encoded = encoded.map_err(|error| WriteError::Body(error.to_string()))?;
        if self.tags_shards() {
            for shard in encoded.iter_mut().take(usize::from(code.0)) {
                shard.chunk_digest = Some(chunk.chunk.digest);
            }
        }
        Ok(encoded)
    }

    async fn put_shards(&self, chunk: WireChunk, shards: &[Shard], encoded: &[Contents], class: Class) -> Written {
        let mut by_member: BTreeMap<ReplicaId, Vec<(Shape, Contents)>> = BTreeMap::new();
        for (member, shape) in shards {
            by_member.entry(*member).or_default().push((*shape, encoded[usize::from(shape.shard)].clone()));
        }
        let put = |(member, own)| async move { (member, self.put_at(member, chunk, own, class).await) };
        let puts: Vec<_> = by_member.into_iter().map(put).collect();
        let mut written = Written::default();
        for (member, (shapes, failure)) in join_all(puts).await {
            written.stored.extend(shapes.into_iter().map(|shape| (member, shape)));
            written.failures.extend(failure.map(|failure| (member, failure)));
        }
        written
    }

    /// Returns the shards that a member has stored, and why it did not store the others.
    pub(in crate::blobs) async fn put_at(
        &self,
        member: ReplicaId,
        chunk: WireChunk,
        shards: Vec<(Shape, Contents)>,
        class: Class,
    ) -> (Vec<Shape>, Option<String>) {
        let (mut stored, mut failure) = (Vec::new(), None);
        if member == self.replica {
            let shapes: Vec<Shape> = shards.iter().map(|(shape, _)| *shape).collect();
            let results = match self.keep_shards(chunk, shards, class).await {
                Ok(results) => results,
                Err(error) => return (stored, Some(error.to_string())),
            };
            for (shape, result) in shapes.into_iter().zip(results) {
                match result {
                    Ok(()) => stored.push(shape),
                    Err(error) => failure = Some(error.to_string()),
                }
            }
            return (stored, failure);
        }
        if self.is_closed_to_moves(member, class) {
            return (stored, Some("the rest of its space is kept for clients and repair".to_owned()));
        }
        // One after the other, so that the member sees which disks have a shard already.
        for (shape, shard) in shards {
            let request = ShardRequest::put(chunk, shape.into(), shard, class > Class::Client);
            match self.ask_holder(member, request).await {
                Ok(_) => stored.push(shape),
                Err(error) => return (stored, Some(error.to_string())),
            }
        }
        (stored, None)
    }
}
