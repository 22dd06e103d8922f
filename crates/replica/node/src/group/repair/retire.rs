//! Deletes the pieces that a move between vaults, members, copies and shards has replaced, by the rules of [`placement::removal`].

use std::collections::BTreeMap;

use bodies::chunk::WireChunk;
use catalog::query;
use placement::piece::{Holder, Piece, Pieces};
use placement::removal::are_references_settled;
use types::{ReplicaId, Timestamp};

use super::perform::Performer;
use super::{PassError, peers};
use crate::host::clock;
use crate::net::repair::DiscardOrder;
use crate::net::requests::{Request, ShardRequest};

/// Pieces in one order to a member.
const ORDER_PIECES_MAX: usize = 256;

/// The replaced pieces of a chunk.
pub(super) struct Surplus {
    pub(super) chunk: WireChunk,
    pub(super) pieces: Pieces,
    /// Whether shards on members replace them. The order then depends on the members.
    pub(super) has_shards: bool,
}

/// The position of a surplus, its chunk, and one of its pieces.
type Doomed = (usize, WireChunk, Piece);

impl Performer<'_> {
    /// Adds the deleted pieces of each surplus to its entry in `removed`.
    pub(super) async fn delete(&self, surplus: &[Surplus], removed: &mut [Pieces]) -> Result<(), PassError> {
        let (group, context) = (self.group, self.context);
        let grace = group.host.config.storage.grace;
        let grace_ns = u64::try_from(grace.as_nanos()).unwrap_or(u64::MAX);
        let (stop, deadline) =
            (tokio::time::Instant::now() + grace / 2, Timestamp(clock::now().wall_ns).plus_ns(grace_ns / 2));
        group.reads.catch_up_everywhere().await?;
        let rows = group.state.view();
        if query::storage(&rows)?.generation != context.vaults.row.generation
            || group.members.current().epoch != context.membership.epoch
            || group.blobs.roster(&rows, &context.membership)? != context.roster
        {
            return Ok(());
        }
        let mut orders: BTreeMap<(Holder, bool), Vec<Doomed>> = BTreeMap::new();
        for (at, Surplus { chunk, pieces, has_shards }) in surplus.iter().enumerate() {
            let newest = query::newest_reference(&rows, chunk.placement)?.map(|order| order.timestamp);
            if are_references_settled(newest, context.taken_at, grace_ns) {
                for piece in pieces.iter() {
                    let is_coded = piece.member().is_some() && (*has_shards || piece.shape.data > 1);
                    orders.entry((piece.holder, is_coded)).or_default().push((at, *chunk, piece));
                }
            }
        }
        drop(rows);
        for ((holder, is_coded), doomed) in orders {
            let len_max = if let Holder::Member(_) = holder { ORDER_PIECES_MAX } else { doomed.len() };
            for order in doomed.chunks(len_max) {
                let is_done = match holder {
                    Holder::Member(member) => self.delete_at(member, order, is_coded, deadline).await,
                    Holder::Vault(vault) => self.delete_in(vault, order, stop).await,
                };
                for (at, _, piece) in order.iter().filter(|_| is_done) {
                    removed[*at].add(*piece);
                }
            }
        }
        Ok(())
    }

    async fn delete_at(&self, member: ReplicaId, order: &[Doomed], is_coded: bool, deadline: Timestamp) -> bool {
        let (epoch, generation) = (self.context.membership.epoch, self.context.vaults.row.generation);
        let request = if is_coded {
            let pieces = order.iter().map(|(_, chunk, piece)| (*chunk, piece.shape.into())).collect();
            ShardRequest::discard(DiscardOrder { pieces, epoch, generation, deadline })
        } else {
            Request::discard(order.iter().map(|(_, chunk, _)| *chunk).collect(), generation, deadline)
        };
        peers::ask(self.group, member, &request).await.unwrap_or(false)
    }

    async fn delete_in(&self, vault: u16, order: &[Doomed], stop: tokio::time::Instant) -> bool {
        if tokio::time::Instant::now() >= stop {
            return false;
        }
        self.group.blobs.doubt_records(order.iter().map(|(_, chunk, _)| chunk));
        let names: Vec<_> = order.iter().map(|(_, chunk, piece)| chunk.piece(piece.shape)).collect();
        match tokio::time::timeout_at(stop, self.context.vault(vault).delete(&names)).await {
            Ok(Ok(())) => {
                self.group.blobs.health.count(|counters| counters.removed_copies += names.len() as u64);
                true
            }
            Ok(Err(failure)) => {
                self.problem(&failure);
                false
            }
            Err(_) => false,
        }
    }
}
