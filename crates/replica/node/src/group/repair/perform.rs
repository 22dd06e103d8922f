//! Performs the steps that [`Repair::step`] names. `write.rs` has the writes, and `retire.rs` the deletions.

use std::fmt::Display;

use bodies::chunk::WireChunk;
use bodies::keys::pieces;
use bodies::shards;
use catalog::query;
use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{self, StreamExt as _};
use parking_lot::Mutex;
use placement::pace::Lane;
use placement::piece::{Holder, Piece, Pieces};
use placement::queue::Urgency;
use placement::removal::are_references_settled;
use placement::repair::{Condition, Doubts, Facts, Goal, Observation, Outcome, Repair, Step, View};
use store::external::{ExternalError, Shape};
use types::versions::{LOGIC_WITH_REPAIR_QUEUES, LOGIC_WITH_SITES};
use types::{Epoch, ReplicaId};

use super::inventory::{Context, Tracked, is_referenced};
use super::lanes::{Lanes, Turn};
use super::retire::Surplus;
use super::{Findings, moved, peers, reports};
use crate::blobs::vaults::Handle;
use crate::group::handle::Group;
use crate::host::progress;
use crate::net::requests::{AskError, RepairRequest, Request, ShardRequest};

/// Chunks in a batch. Their replaced pieces are deleted together.
pub(super) const BATCH_CHUNKS: usize = 256;

/// After so many lost chunks, a background pass searches no more vaults. They charge for it, in every round, and health is
/// certain by then.
const FUTILE_SEARCHES_MAX: usize = 16;

/// A body, with a repair for each chunk.
pub(super) struct BodyRepair {
    pub(super) body: Tracked,
    pub(super) chunks: Vec<Repair>,
}

/// How far the repairs go.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Until {
    /// They stop before the first step that writes or removes.
    Transfer,
    End,
}

pub(super) struct Performer<'a> {
    pub(super) group: &'a Group,
    pub(super) context: &'a Context,
    pub(super) view: View,
    pub(super) findings: &'a Mutex<Findings>,
    pub(super) lanes: &'a Lanes,
    /// Asked before each transfer.
    pub(super) turn: &'a (dyn Fn() -> Turn + Sync),
    /// The damaged and the repaired copies that a single node had on a second disk, which no listing shows.
    pub(super) pairs: Mutex<(u64, u64)>,
}

impl BodyRepair {
    pub(super) fn new(mut body: Tracked, context: &Context) -> Self {
        let begin = |(listed, chunk): (Pieces, WireChunk)| {
            // The damaged files of an accepted loss are still listed, and must not pass for good copies.
            let is_suspect =
                [&context.suspects, &context.accepted].iter().any(|set| set.contains(&(chunk.placement, chunk.index)));
            let is_in_backup = context.vaults.backup.as_ref().is_some_and(|backup| backup.has(chunk));
            Repair::new(listed, Doubts { is_suspect, is_in_backup })
        };
        let chunks =
            std::mem::take(&mut body.listed).into_iter().zip(WireChunk::all_of(&body.placement)).map(begin).collect();
        Self { body, chunks }
    }

    /// The next batch of bodies; empty if there are no more.
    pub(super) fn batch(bodies: &mut impl Iterator<Item = Self>) -> Vec<Self> {
        let (mut batch, mut chunks) = (Vec::new(), 0);
        while chunks < BATCH_CHUNKS
            && let Some(body) = bodies.next()
        {
            chunks += body.chunks.len();
            batch.push(body);
        }
        batch
    }
}

impl<'a> Performer<'a> {
    pub(super) fn new(group: &'a Group, context: &'a Context, findings: &'a Mutex<Findings>, lanes: &'a Lanes) -> Self {
        let view = context.present_view(group);
        Self { group, context, view, findings, lanes, turn: &|| Turn::Go, pairs: Mutex::default() }
    }

    pub(super) fn facts<'b>(&'b self, goal: &'b Goal) -> Facts<'b> {
        Facts { view: &self.view, goal, options: &self.context.options }
    }

    /// Advances the repairs of a batch, so many chunks at once.
    pub(super) async fn run(&self, batch: &mut [BodyRepair], until: Until, at_once: usize) {
        let mut work = Vec::new();
        for BodyRepair { body, chunks } in batch.iter_mut() {
            for (chunk, repair) in WireChunk::all_of(&body.placement).zip(chunks) {
                work.push(self.advance(chunk, &body.goal, repair, until));
            }
        }
        stream::iter(work).buffer_unordered(at_once).for_each(async |()| progress::advance()).await;
        if until == Until::End && (self.turn)() != Turn::Stop {
            Box::pin(self.delete_replaced(batch)).await;
        }
        // Most batches await nothing, and would keep this thread for the whole inventory.
        tokio::task::yield_now().await;
    }

    /// The most urgent of the transfers at which the chunks of a body have stopped.
    pub(super) fn urgency(&self, BodyRepair { body, chunks }: &mut BodyRepair) -> Option<Urgency> {
        let facts = self.facts(&body.goal);
        let urgency = |repair: &mut Repair| {
            let step = repair.step(facts);
            repair.urgency(facts, &step)
        };
        chunks.iter_mut().filter_map(urgency).min()
    }

    pub(super) fn problem(&self, problem: &dyn Display) {
        self.findings.lock().problem(problem);
    }

    fn advance<'b>(
        &'b self,
        chunk: WireChunk,
        goal: &'b Goal,
        repair: &'b mut Repair,
        until: Until,
    ) -> BoxFuture<'b, ()> {
        async move {
            let (facts, damaged) = (self.facts(goal), repair.damaged());
            loop {
                let step = repair.step(facts);
                let is_transfer = repair.urgency(facts, &step).is_some();
                // The inventory may be old. A body that was deleted or erased since must not be written again.
                let outcome = if is_transfer && !is_referenced(self.group, chunk.placement) {
                    Some(Outcome::Deleted)
                } else if matches!(step, Step::Report | Step::Delete(_)) || (is_transfer && until == Until::Transfer) {
                    None
                } else {
                    Box::pin(self.perform(chunk, goal, repair, &step)).await
                };
                let Some(outcome) = outcome else { break };
                repair.observe(facts, &step, outcome);
            }
            if repair.damaged() > damaged {
                self.group.blobs.health.count(|counters| counters.damaged_copies += repair.damaged() - damaged);
            }
        }
        .boxed()
    }

    /// `None` if the step is no longer wanted.
    async fn perform(&self, chunk: WireChunk, goal: &Goal, repair: &Repair, step: &Step) -> Option<Outcome> {
        Some(match step {
            Step::Read(piece) => {
                let _permit = self.enter_reads(chunk, [*piece].into_iter()).await?;
                Outcome::Read(Box::pin(self.read(chunk, *piece)).await)
            }
            Step::Search => Box::pin(self.search(chunk, repair.good())).await,
            Step::ReadBackup => {
                let backup = self.context.vaults.backup.as_ref()?;
                // Only the outcome matters, which the repository remembers.
                let _ = Box::pin(backup.read(chunk)).await;
                Outcome::Done(backup.has(chunk))
            }
            Step::Write(write) => Box::pin(self.write(chunk, goal, repair.good(), write)).await?,
            Step::Confirm(condition) => {
                // The other members collect deleted bodies without waiting for one that has stopped following them.
                let is_current = *condition != Condition::Lost || self.group.reads.catch_up_everywhere().await.is_ok();
                if is_referenced(self.group, chunk.placement) { Outcome::Done(is_current) } else { Outcome::Deleted }
            }
            Step::Release(member, keepers) => {
                let _permit = self.enter_reads(chunk, keepers.iter().copied().map(Piece::copy)).await?;
                let Context { membership, vaults, taken_at, .. } = self.context;
                let newest =
                    self.group.state.read(|rows| query::newest_reference(rows, chunk.placement)).ok().flatten();
                if !are_references_settled(newest.map(|order| order.timestamp), *taken_at, 0) {
                    return Some(Outcome::Done(false));
                }
                let request = if membership.logic >= LOGIC_WITH_SITES {
                    Request::release_copy(chunk, keepers.clone(), membership.epoch, vaults.row.generation)
                } else {
                    Request::release_chunk(chunk)
                };
                Outcome::Done(peers::ask(self.group, *member, &request).await.unwrap_or(false))
            }
            Step::ReadBack(kept) => {
                let _permit = self.enter_reads(chunk, kept.iter()).await?;
                Box::pin(self.read_back(chunk, kept)).await
            }
            Step::Delete(_) | Step::Report => return None,
        })
    }

    /// Charges the reads of pieces to their holders, and those in vaults to the members that read them.
    async fn enter_reads(&self, chunk: WireChunk, pieces: impl Iterator<Item = Piece>) -> Option<impl Sized> {
        let costs: Vec<_> = pieces.map(|piece| (self.reader(piece), len_of(chunk, piece))).collect();
        let first = costs.first().map_or(self.group.identity.replica, |(member, _)| *member);
        let costs: Vec<_> = costs.into_iter().map(|(member, len)| (Lane::Read(member), len)).collect();
        self.lanes.enter(first, &costs, self.turn).await
    }

    fn reader(&self, piece: Piece) -> ReplicaId {
        let own = self.group.identity.replica;
        match piece.holder {
            Holder::Member(member) => member,
            Holder::Vault(at) => {
                self.context.reports.reader(self.context.vault(at).name(), own).map_or(own, |(reader, _)| reader)
            }
        }
    }

    async fn read(&self, chunk: WireChunk, piece: Piece) -> Observation {
        let member = match piece.holder {
            Holder::Member(member) => member,
            Holder::Vault(at) => return self.read_in_vault(chunk, self.context.vault(at), piece).await,
        };
        let observation = self.examine(chunk, (member, piece.shape)).await.unwrap_or_else(|error| {
            self.problem(&format_args!("member {member}: {error}"));
            Observation::Unknown
        });
        let name = chunk.piece(piece.shape);
        match observation {
            Observation::Good if piece.shape == Shape::COPY => Box::pin(self.repair_pair(chunk)).await,
            Observation::Damaged => tracing::warn!(%member, piece = %name, "found a damaged piece"),
            Observation::Invalid => tracing::warn!(%member, piece = %name, "a listed piece is damaged or gone"),
            _ => {}
        }
        observation
    }

    /// Another pass or a deletion may have removed a piece since the listing, which is no damage.
    async fn examine(&self, chunk: WireChunk, (member, shape): (ReplicaId, Shape)) -> Result<Observation, AskError> {
        if self.context.membership.logic < LOGIC_WITH_REPAIR_QUEUES {
            let is_good = self.confirm(chunk, (member, shape), None).await?;
            return Ok(if is_good { Observation::Good } else { Observation::Invalid });
        }
        let request = RepairRequest::examine(chunk, (shape != Shape::COPY).then(|| shape.into()));
        Ok(match peers::ask(self.group, member, &request).await? {
            Some(true) => Observation::Good,
            Some(false) => Observation::Damaged,
            None => Observation::Absent,
        })
    }

    async fn read_in_vault(&self, chunk: WireChunk, vault: &Handle, piece: Piece) -> Observation {
        let was_working = vault.trouble().is_none();
        let read = reports::verify_at(self.group, self.reader(piece), chunk, (vault, &piece.shape)).await;
        let Err(failure) = read else { return Observation::Good };
        // The condition of the chunk says whether these two remain a problem.
        if !matches!(failure.source, ExternalError::Missing | ExternalError::Damaged) {
            self.problem(&failure);
        }
        match failure.source {
            ExternalError::Missing => Observation::Absent,
            ExternalError::Damaged => {
                tracing::warn!(%failure, piece = %chunk.piece(piece.shape), "found a damaged piece");
                Observation::Damaged
            }
            // The provider can restore it.
            ExternalError::Archived(_) => Observation::Withheld,
            // The failure has marked the vault as down. If only this piece fails, that would prevent its repair.
            ExternalError::Denied(_) | ExternalError::Failed(_)
                if was_working && vault.is_own() && Box::pin(works(vault)).await =>
            {
                Observation::Withheld
            }
            _ => Observation::Unknown,
        }
    }

    /// A member confirms a chunk if any of its disks has a good copy, which would hide a damaged second copy.
    async fn repair_pair(&self, chunk: WireChunk) {
        for rewritten in self.group.blobs.repair_pair(chunk.name()).await {
            let mut pairs = self.pairs.lock();
            *pairs = (pairs.0 + 1, pairs.1 + u64::from(rewritten.is_ok()));
            rewritten.unwrap_or_else(|error| self.problem(&error));
        }
    }

    async fn search(&self, chunk: WireChunk, known: &Pieces) -> Outcome {
        let (group, Context { membership, vaults, purpose, .. }) = (self.group, self.context);
        let mut found = Pieces::default();
        let mut searched = moved::search_members(group, chunk, known, &mut found).await;
        let is_futile = purpose.is_background() && self.findings.lock().lost_chunks.len() >= FUTILE_SEARCHES_MAX;
        if searched.is_ok() && !is_futile {
            searched = moved::search_vaults(group, vaults, chunk, known, &mut found).await;
        }
        let is_outdated = group.members.current().epoch != membership.epoch
            || group.blobs.vaults().is_ok_and(|present| present.row.generation != vaults.row.generation);
        Outcome::Searched { found, is_complete: searched.map_err(|error| self.problem(&error)).is_ok(), is_outdated }
    }

    async fn read_back(&self, chunk: WireChunk, kept: &Pieces) -> Outcome {
        let epoch = Some(self.context.membership.epoch);
        for (member, shape) in kept.on_members().collect::<Vec<_>>() {
            let confirmed = match self.confirm(chunk, (member, shape), epoch).await {
                Ok(true) => continue,
                // A member also refuses a good piece during a change of members, and for minutes after its start.
                Ok(false) => self.confirm(chunk, (member, shape), None).await,
                Err(error) => Err(error),
            };
            return match confirmed {
                Ok(true) | Err(AskError::Unreachable) => Outcome::Declined,
                Ok(false) | Err(_) => Outcome::Done(false),
            };
        }
        for (vault, shape) in kept.in_vaults().collect::<Vec<_>>() {
            if self.context.vault(vault).get(chunk, shape, None).await.is_err() {
                return Outcome::Done(false);
            }
        }
        Outcome::Done(true)
    }

    /// Whether a member's piece is good. With an epoch: and whether the member promises to keep it.
    async fn confirm(
        &self,
        chunk: WireChunk,
        (member, shape): (ReplicaId, Shape),
        epoch: Option<Epoch>,
    ) -> Result<bool, AskError> {
        let request = if shape == Shape::COPY {
            Request::confirm(chunk, epoch)
        } else {
            ShardRequest::confirm(chunk, shape.into(), epoch)
        };
        peers::ask(self.group, member, &request).await
    }

    /// Performs the deletions at which the repairs of a batch have stopped.
    async fn delete_replaced(&self, batch: &mut [BodyRepair]) {
        let (mut surplus, mut waiting) = (Vec::new(), Vec::new());
        for BodyRepair { body, chunks } in batch {
            let (facts, has_shards) = (self.facts(&body.goal), !body.goal.layouts.is_empty());
            for (chunk, repair) in WireChunk::all_of(&body.placement).zip(chunks) {
                if let Step::Delete(pieces) = repair.step(facts) {
                    surplus.push(Surplus { chunk, pieces, has_shards });
                    waiting.push((facts, repair));
                }
            }
        }
        if surplus.is_empty() {
            return;
        }
        let mut removed = vec![Pieces::default(); surplus.len()];
        if let Err(error) = self.delete(&surplus, &mut removed).await {
            self.problem(&error);
        }
        for (((facts, repair), surplus), removed) in waiting.into_iter().zip(surplus).zip(removed) {
            repair.observe(facts, &Step::Delete(surplus.pieces), Outcome::Removed(removed));
        }
    }
}

/// The bytes that a piece takes at its holder.
pub(super) fn len_of(chunk: WireChunk, piece: Piece) -> u64 {
    match piece.holder {
        Holder::Vault(_) => pieces::stored_len(chunk, piece.shape) as u64,
        Holder::Member(_) if piece.shape == Shape::COPY => chunk.chunk.len.into(),
        Holder::Member(_) => shards::stored_len(chunk.chunk, piece.shape) as u64,
    }
}

/// Puts a failing vault back into service if it has its marker and passes a probe.
async fn works(vault: &Handle) -> bool {
    vault.recognise().await.is_ok() && vault.probe(None).await.is_ok()
}
