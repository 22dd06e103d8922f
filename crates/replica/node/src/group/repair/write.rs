//! Performs a [`Write`] of a repair. A member that gets a piece makes it itself, so the member on duty only sends the order.

use bodies::chunk::WireChunk;
use placement::layout::Shard;
use placement::pace::Lane;
use placement::piece::{Holder, Piece, Pieces};
use placement::repair::{Goal, Outcome, Write};
use placement::sites::ranked;
use placement::space::Class;
use store::external::Shape;
use types::ReplicaId;
use types::versions::LOGIC_WITH_REPAIR_QUEUES;

use super::inventory::is_referenced;
use super::peers;
use super::perform::{Performer, len_of};
use crate::blobs::fetch::Whereabouts;
use crate::blobs::store::put_pieces;
use crate::net::repair::Rebuilt;
use crate::net::requests::{RepairRequest, Request};

impl Performer<'_> {
    /// `None` if the write is no longer wanted.
    pub(super) async fn write(&self, chunk: WireChunk, goal: &Goal, good: &Pieces, write: &Write) -> Option<Outcome> {
        let first = *write.pieces.first()?;
        // A write that cannot succeed must not use up the rate of others.
        let is_full = |piece: &Piece| piece.member().is_some_and(|member| self.is_full(member, write.class));
        if self.context.purpose.is_background() && write.pieces.iter().all(is_full) {
            return Some(self.failed(&"a member has too little free space"));
        }
        let maker = self.maker(chunk, good, write);
        let sources = self.sources(chunk, good, maker);
        let _permit = self.lanes.enter(maker, &self.costs(chunk, &sources, maker, write), self.turn).await?;
        // The wait may have been long.
        if !is_referenced(self.group, chunk.placement) {
            return Some(Outcome::Deleted);
        }
        let outcome = match first.holder {
            Holder::Vault(_) => Box::pin(self.write_to_vaults(chunk, good, write)).await,
            Holder::Member(_) if first.shape == Shape::COPY => {
                let source = sources.iter().find(|piece| piece.shape == Shape::COPY).and_then(|piece| piece.member());
                self.write_copy(chunk, source, maker, write).await
            }
            Holder::Member(_) => Box::pin(self.write_shards(chunk, goal, good, maker, write)).await,
        };
        if let Outcome::Written(written) = &outcome {
            self.group.blobs.health.count(|counters| counters.repaired_copies += written.len() as u64);
        }
        Some(outcome)
    }

    /// The member that reads the chunk and makes the pieces. For shards, that is one of their holders if possible.
    fn maker(&self, chunk: WireChunk, good: &Pieces, write: &Write) -> ReplicaId {
        let is_copy = write.pieces.iter().all(|piece| piece.shape == Shape::COPY);
        // A node that is about to join cannot read from the members yet, and only this member knows the pieces in vaults.
        let can_delegate = self.has_queues() && !self.context.options.is_change && good.is_readable_on_members();
        let targets: Vec<ReplicaId> = write.pieces.iter().filter_map(|piece| piece.member()).collect();
        let maker = ranked(&targets, chunk.placement).into_iter().min_by_key(|member| !good.has(Piece::copy(*member)));
        maker.filter(|_| is_copy || can_delegate).unwrap_or(self.group.identity.replica)
    }

    /// The pieces from which the maker is expected to read: a full copy, if possible in its own region, or else enough shards.
    fn sources(&self, chunk: WireChunk, good: &Pieces, maker: ReplicaId) -> Vec<Piece> {
        let is_remote = |piece: &Piece| self.region(piece.holder) != self.region(Holder::Member(maker));
        // Another order than that of the targets, so that all holders share the reads.
        let copies = ranked(&good.copies(), chunk.placement).into_iter().rev().map(Piece::copy);
        if let Some(copy) = copies.min_by_key(|piece| (*piece != Piece::copy(maker), is_remote(piece))) {
            return vec![copy];
        }
        let on_members = good.is_readable_on_members();
        let mut pieces: Vec<Piece> = good.iter().filter(|piece| piece.member().is_some() == on_members).collect();
        pieces.sort_by_key(|piece| (is_remote(piece), piece.shape.shard));
        pieces.truncate(pieces.first().map_or(0, |piece| piece.shape.data.into()));
        pieces
    }

    fn costs(&self, chunk: WireChunk, sources: &[Piece], maker: ReplicaId, write: &Write) -> Vec<(Lane, u64)> {
        let (here, mut costs) = (self.region(Holder::Member(maker)), Vec::new());
        let reads = sources.iter().map(|piece| (*piece, true));
        for (piece, is_read) in reads.chain(write.pieces.iter().map(|piece| (*piece, false))) {
            let (member, there, len) =
                (piece.member().unwrap_or(maker), self.region(piece.holder), len_of(chunk, piece));
            costs.push((if is_read { Lane::Read(member) } else { Lane::Write(member) }, len));
            if there != here {
                let (from, to) = if is_read { (there, here) } else { (here, there) };
                costs.push((Lane::Link(from.to_owned(), to.to_owned()), len));
            }
        }
        costs
    }

    async fn write_copy(
        &self,
        chunk: WireChunk,
        source: Option<ReplicaId>,
        member: ReplicaId,
        write: &Write,
    ) -> Outcome {
        let request =
            if self.has_queues() { RepairRequest::copy(chunk, source, write.class) } else { Request::fetch(chunk) };
        match peers::ask(self.group, member, &request).await {
            Ok(true) => Outcome::Written(write.pieces.clone()),
            Ok(false) => Outcome::Unreadable,
            Err(error) => self.failed(&format_args!("member {member}: {error}")),
        }
    }

    async fn write_shards(
        &self,
        chunk: WireChunk,
        goal: &Goal,
        good: &Pieces,
        maker: ReplicaId,
        write: &Write,
    ) -> Outcome {
        let blobs = &self.group.blobs;
        let missing: Vec<Shard> =
            write.pieces.iter().filter_map(|piece| Some((piece.member()?, piece.shape))).collect();
        let layout = goal.layouts.iter().find(|layout| missing.iter().all(|(_, shape)| shape.code() == layout.code));
        if let Some(layout) = layout.filter(|_| write.is_all_or_nothing)
            && let Some(member) = blobs.full_holder(layout, chunk, &missing, write.class).await
        {
            return self.failed(&format_args!("member {member}: too few disks have space for shards"));
        }
        let rebuilt = if maker == self.group.identity.replica {
            Ok(blobs.rebuild_shards(chunk, &missing, &self.whereabouts(good), write.class).await)
        } else {
            let wire = |shards: &[Shard]| shards.iter().map(|(member, shape)| (*member, (*shape).into())).collect();
            let request = RepairRequest::shards(chunk, wire(&missing), wire(&good.shards()), write.class);
            peers::ask(self.group, maker, &request).await
        };
        match rebuilt {
            Ok(Rebuilt { is_readable: false, .. }) => Outcome::Unreadable,
            Ok(Rebuilt { stored, failures, .. }) => {
                failures.iter().for_each(|(member, failure)| self.problem(&format_args!("member {member}: {failure}")));
                let is_stored = |(member, shape): &Shard| stored.contains(&(*member, (*shape).into()));
                Outcome::Written(missing.into_iter().filter(is_stored).map(Piece::on).collect())
            }
            Err(error) => self.failed(&format_args!("member {maker}: {error}")),
        }
    }

    async fn write_to_vaults(&self, chunk: WireChunk, good: &Pieces, write: &Write) -> Outcome {
        let blobs = &self.group.blobs;
        // A vault that has failed since the batch began would delay each of its chunks.
        let is_usable = |piece: &Piece| piece.vault().is_some_and(|at| self.context.vault(at).takes_writes());
        let missing: Pieces = write.pieces.iter().copied().filter(is_usable).collect();
        if missing.is_empty() {
            return Outcome::Written(Vec::new());
        }
        let Ok(bytes) = blobs.read_whole(chunk, &self.whereabouts(good)).await else { return Outcome::Unreadable };
        let Ok(Some(_permit)) = blobs.permit_rewrite(chunk).await else { return Outcome::Written(Vec::new()) };
        let results = match put_pieces(chunk, &self.in_vaults(&missing), &bytes).await {
            Ok(results) => results,
            Err(error) => return self.failed(&error),
        };
        let stored = missing
            .iter()
            .zip(results)
            .filter(|(_, put)| put.as_ref().map_err(|failure| self.problem(failure)).is_ok());
        Outcome::Written(stored.map(|(piece, _)| piece).collect())
    }

    fn whereabouts(&self, good: &Pieces) -> Whereabouts {
        Whereabouts::at(self.in_vaults(good)).with_shards(good.shards())
    }

    fn in_vaults(&self, pieces: &Pieces) -> Vec<crate::blobs::topology::Piece> {
        pieces.in_vaults().map(|(at, shape)| (self.context.vault(at).clone(), shape)).collect()
    }

    fn region(&self, holder: Holder) -> &str {
        match holder {
            Holder::Member(member) if self.context.membership.has(member) => self.view.present.region(member),
            Holder::Member(member) => self.view.sites.region(member),
            Holder::Vault(at) => self.context.vault(at).region(),
        }
    }

    /// By the member's last report.
    fn is_full(&self, member: ReplicaId, class: Class) -> bool {
        let blobs = &self.group.blobs;
        if member == self.group.identity.replica {
            return blobs.admit(class, 0).is_err();
        }
        blobs
            .health
            .observed
            .members
            .lock()
            .get(&member)
            .is_some_and(|(_, pulse)| pulse.space.is_some() && pulse.free_for(class) == 0)
    }

    fn has_queues(&self) -> bool {
        self.context.membership.logic >= LOGIC_WITH_REPAIR_QUEUES
    }

    fn failed(&self, problem: &dyn std::fmt::Display) -> Outcome {
        self.problem(problem);
        Outcome::Written(Vec::new())
    }
}
