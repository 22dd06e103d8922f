//! Stores a chunk durably: as copies or shards on the members, or in the external vaults of its bucket.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bodies::chunk::WireChunk;
use bodies::hedge::{self, Availability, Holder, Plan, Put, Tolerance, Write};
use bodies::range::BlockHashes;
use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use placement::space::Class;

use store::external::{ExternalError, Shape, code};
use store::vault::{Contents, VaultError};
use tokio::sync::OnceCell;
use types::limits::PLACEMENT_AGE_NS_MAX;
use types::object::{Chunk, PlacementId};
use types::{ReplicaId, Timestamp};

use super::handle::Blobs;
use super::holders::{Candidate, MemberPlan};
use super::in_flight::Offer;
use super::topology::{Piece, Stripe};
use super::vaults::{Handle, VaultFailure};
use crate::error::WriteError;
use crate::host::lifetime::blocking;
use crate::net::requests::{AskError, Request};
use placement::layout::Layout;

/// After this time a push to a silent member has failed.
const PUSH_TIMEOUT: Duration = Duration::from_secs(120);

impl Blobs {
    /// Returns once the chunk is as safe as its placement requires. Without a `stripe`, the rule of `bucket` says whether
    /// the members store copies or shards.
    pub(super) async fn store(
        self: &Arc<Self>,
        rule: (Option<&Stripe>, &str),
        name: (PlacementId, Timestamp, u32),
        bytes: Bytes,
    ) -> Result<Chunk, WriteError> {
        self.store_and_offer(rule, name, bytes, None).await
    }

    /// The same for the first chunk of a new body, which `offer` may get before it is stored.
    pub(super) async fn store_and_offer(
        self: &Arc<Self>,
        (stripe, bucket): (Option<&Stripe>, &str),
        (id, placed_at, index): (PlacementId, Timestamp, u32),
        bytes: Bytes,
        offer: Option<Offer>,
    ) -> Result<Chunk, WriteError> {
        let layout = if stripe.is_some() { Ok(None) } else { self.layout(bucket) };
        let layout = layout.map_err(|error| WriteError::Body(error.to_string()))?;
        let is_copy = stripe.is_none() && layout.is_none();
        let wants_hashes = layout.is_some() || (is_copy && self.hashing_vault().stores_hashes_of(bytes.len()));
        let hashed = bytes.clone();
        let hash = move || BlockHashes::digest_with(&hashed, wants_hashes);
        let (digest, hashes) = blocking(hash).await.map_err(|_| WriteError::Stopping)?;
        let len = u32::try_from(bytes.len()).map_err(|error| WriteError::Body(error.to_string()))?;
        let chunk = WireChunk::new(id, placed_at, index, Chunk { len, digest });
        match (stripe, layout, hashes) {
            (Some(stripe), ..) => Box::pin(self.store_in_vaults(stripe, chunk, bytes)).await?,
            (None, Some(layout), Some(hashes)) if layout.is_single_node() => {
                Box::pin(self.store_on_disks(&layout, chunk, bytes, hashes)).await?;
            }
            (None, None, hashes) if self.is_single_node() => self.store_here(chunk, bytes, hashes).await?,
            (None, layout, hashes) => {
                Box::pin(self.store_on_members(bucket, chunk, (bytes, hashes), layout, offer)).await?;
            }
        }
        Ok(chunk.chunk)
    }

    async fn store_here(&self, chunk: WireChunk, bytes: Bytes, hashes: Option<BlockHashes>) -> Result<(), WriteError> {
        self.hashing_vault().put_hashed(chunk.name(), bytes, hashes).await.map_err(|error| match error {
            // With disks, the data directory's figures would mislead.
            VaultError::Full(_) if self.vault.disks().is_empty() => self.host.disk_full(),
            error @ (VaultError::Full(_) | VaultError::NoDisk(_)) => WriteError::Copies(error.to_string()),
            error => WriteError::Body(error.to_string()),
        })
    }

    /// Writes copies or shards. If too few members can take shards, they get full copies, which repair codes later.
    async fn store_on_members(
        self: &Arc<Self>,
        bucket: &str,
        chunk: WireChunk,
        (bytes, hashes): (Bytes, Option<BlockHashes>),
        layout: Option<Layout>,
        offer: Option<Offer>,
    ) -> Result<(), WriteError> {
        let is_fetched = self.membership().logic < catalog::LOGIC_WITH_VAULTS;
        if is_fetched {
            self.store_here(chunk, bytes.clone(), None).await?;
        }
        let len = bytes.len();
        let plan = self.member_plan((bucket, chunk.placement), len, layout.as_ref())?;
        let offer = offer.filter(|_| layout.is_none()).and_then(|offer| Some((offer, self.holders_in_flight(&plan)?)));
        // The write may be acknowledged, and the object erased, while a hedge is still on its way.
        let _pin = offer.as_ref().map(|_| self.hedging.writing.pin(chunk.placement));
        let upload = Arc::new(MemberUpload {
            offer,
            blobs: self.clone(),
            chunk,
            bytes,
            is_fetched,
            hashes,
            shards: OnceCell::new(),
            failures: Mutex::default(),
        });
        let holder =
            |one: &Candidate| Holder { history: self.hedging.of(one.member).writes, is_avoided: one.is_avoided };
        let availability = |at: usize| self.availability_for(&plan, plan.candidates[at].member);
        let put = |at: usize, shapes: Vec<Shape>| upload.clone().put(plan.candidates[at].member, shapes);
        let (holders, budget, margin) =
            (plan.candidates.iter().map(holder).collect(), &self.hedging.writes, self.slow_margin());
        let written =
            Write { holders, plan: &plan, availability: &availability, put: &put, budget, len, margin }.run().await;
        let (copies, mut shards) = plan.split(&written.stored);
        let is_finished = written.unfinished.is_none();
        self.finish_later(chunk.placement, written.unfinished);
        if !written.is_safe {
            return Err(upload.error(copies.len(), &plan));
        }
        if plan.is_degraded(&written.stored) {
            self.placed.note_degraded(chunk.placement);
        }
        // A shard that a hedge has put elsewhere costs no redundancy, and can wait for the next regular measurement.
        let is_incomplete = |layout: &Layout| {
            let mut holders = layout.assign(chunk.placement).into_iter().map(|(member, _)| member);
            shards.len() < layout.width() || holders.any(|member| self.availability(member) == Availability::Down)
        };
        if layout.as_ref().is_some_and(is_incomplete) {
            self.placed.note_inexact(chunk.placement);
        }
        if layout.as_ref().is_some_and(|layout| !layout.is_safe(&[], &shards)) {
            // A late shard may still complete the code.
            if is_finished {
                // An order to an unreachable member would delay the write until the order expires.
                shards.retain(|(member, _)| self.availability(*member) != Availability::Down);
                Box::pin(self.withdraw_shards(chunk, &shards)).await;
            }
            self.health.count(|counters| counters.uncoded_chunks += 1);
        }
        Ok(())
    }

    /// Writes the pieces of the rule. A spare takes the piece of a vault that fails or is late; without one, the other vaults
    /// get full copies. Repair restores the rule later.
    async fn store_in_vaults(&self, stripe: &Stripe, chunk: WireChunk, bytes: Bytes) -> Result<(), WriteError> {
        let (plan, len) = (VaultPlan::new(stripe, chunk.placement), bytes.len());
        let (whole, rule) = (bytes.clone(), (stripe.rule.data, stripe.rule.parity));
        let shards = blocking(move || code::encode(&whole, rule)).await.map_err(|_| WriteError::Stopping)?;
        let shards = shards.map_err(|error| WriteError::Body(error.to_string()))?;
        let upload = Arc::new(VaultUpload { stripe: stripe.clone(), chunk, bytes, shards, failures: Mutex::default() });
        let holder = |vault: &Arc<Handle>| {
            let history = vault.histories().writes.clone();
            Holder { is_avoided: history.is_lagging(), history }
        };
        let availability =
            |at: usize| if stripe.vaults[at].takes_writes() { Availability::Up } else { Availability::Down };
        let put = |at: usize, shapes: Vec<Shape>| upload.clone().put(at, shapes);
        let (holders, budget, margin) =
            (stripe.vaults.iter().map(holder).collect(), &self.hedging.writes, self.slow_margin());
        let written =
            Write { holders, plan: &plan, availability: &availability, put: &put, budget, len, margin }.run().await;
        if !written.is_safe {
            return Err(upload.error());
        }
        let is_exact = BTreeSet::from_iter(&written.stored) == BTreeSet::from_iter(&plan.wanted);
        if !is_exact || written.unfinished.is_some() || !upload.failures.lock().is_empty() {
            // A command may name the body for this long.
            self.health.survey.lock().distrust(Duration::from_nanos(PLACEMENT_AGE_NS_MAX) * 2);
        }
        self.finish_later(chunk.placement, written.unfinished);
        Ok(())
    }
}

/// What the transfers of one chunk to the members share.
struct MemberUpload {
    blobs: Arc<Blobs>,
    chunk: WireChunk,
    bytes: Bytes,
    /// An older build cannot take a push, and fetches the chunk from this node's disk.
    is_fetched: bool,
    /// Who is told of the local copy, and the planned holders.
    offer: Option<(Offer, Vec<ReplicaId>)>,
    hashes: Option<BlockHashes>,
    shards: OnceCell<Vec<Contents>>,
    failures: Mutex<Vec<(ReplicaId, WriteError)>>,
}

impl MemberUpload {
    fn put(self: Arc<Self>, member: ReplicaId, shapes: Vec<Shape>) -> Put {
        Box::pin(async move {
            let is_copy = shapes == [Shape::COPY];
            let stored = if is_copy { self.put_copy(member).await } else { self.put_shards(member, shapes).await };
            let Err(error) = stored else { return true };
            tracing::debug!(%member, %error, "a member did not store its part of a chunk");
            // Otherwise every upload would write shards and withdraw them again, or propose a command that waits for this member.
            if (!is_copy || self.offer.is_some()) && self.blobs.links.is_up(member) {
                self.blobs.hedging.of(member).writes.note_failure();
            }
            self.failures.lock().push((member, error));
            false
        })
    }

    async fn put_copy(&self, member: ReplicaId) -> Result<(), WriteError> {
        let (chunk, bytes) = (self.chunk, self.bytes.clone());
        if member == self.blobs.replica {
            if !self.is_fetched {
                self.blobs.store_here(chunk, bytes, self.hashes.clone()).await?;
            }
            if let Some((offer, holders)) = &self.offer {
                offer.send_replace(Some((chunk.chunk, holders.clone())));
            }
            return Ok(());
        }
        let link =
            self.blobs.links.link_to(member).ok_or_else(|| WriteError::Copies("it is unreachable".to_owned()))?;
        let request = if self.is_fetched { Request::keep(chunk) } else { Request::push(chunk, bytes) };
        // With arbiters a group can keep its quorum and have no other holder, and the client should learn that soon.
        let membership = self.blobs.membership();
        let gives_up = !membership.arbiters.is_empty() && membership.has(self.blobs.replica);
        let pushed = tokio::select! {
            pushed = request.send(link.as_ref(), PUSH_TIMEOUT) => pushed,
            () = self.blobs.links.lost(member), if gives_up => Err(AskError::Unreachable),
        };
        pushed.map(drop).map_err(|error| WriteError::Copies(error.to_string()))
    }

    async fn put_shards(&self, member: ReplicaId, shapes: Vec<Shape>) -> Result<(), WriteError> {
        let Some(code) = shapes.first().map(|shape| shape.code()) else { return Ok(()) };
        let encoded = self
            .shards
            .get_or_try_init(|| self.blobs.encode(self.chunk, self.bytes.clone(), self.hashes.clone(), code));
        let encoded = encoded.await?;
        let own = shapes.into_iter().map(|shape| (shape, encoded[usize::from(shape.shard)].clone())).collect();
        let (_, failure) = Box::pin(self.blobs.put_at(member, self.chunk, own, Class::Client)).await;
        failure.map_or(Ok(()), |reason| Err(WriteError::Copies(reason)))
    }

    /// The error of this member's own disks if there is one, since it tells a full disk from an outage.
    fn error(&self, stored: usize, plan: &MemberPlan<'_>) -> WriteError {
        let needed = plan.min_copies;
        let mut text = format!("{stored} members have stored it, and {needed} are required");
        for (member, error) in self.failures.lock().iter() {
            match error {
                WriteError::Copies(reason) => text.push_str(&format!("; member {member}: {reason}")),
                own => return own.clone(),
            }
        }
        let fewest = plan.sites.holders_after_faults().max(1);
        if fewest < needed && !self.blobs.placed.replaces_copies(self.chunk.placement) {
            text.push_str(&format!("; to accept fewer copies during an outage, set `entangle bucket placement --members --min-copies {fewest}`"));
        }
        WriteError::Copies(text)
    }
}

/// What the transfers of one chunk to the vaults share.
struct VaultUpload {
    stripe: Stripe,
    chunk: WireChunk,
    bytes: Bytes,
    shards: Vec<Bytes>,
    failures: Mutex<Vec<VaultFailure>>,
}

impl VaultUpload {
    fn put(self: Arc<Self>, vault: usize, shapes: Vec<Shape>) -> Put {
        Box::pin(async move {
            for shape in shapes {
                let plain = if shape == Shape::COPY { &self.bytes } else { &self.shards[usize::from(shape.shard)] };
                let stored =
                    self.stripe.vaults[vault].put(self.chunk, shape, plain.clone(), Some(self.stripe.borrowed())).await;
                if let Err(failure) = stored {
                    self.failures.lock().push(failure);
                    return false;
                }
            }
            true
        })
    }

    fn error(&self) -> WriteError {
        let mut failures = self.failures.lock().clone();
        if failures.iter().any(|failure| matches!(failure.source, ExternalError::Stalled(_))) {
            return WriteError::SlowDown("the link to a vault is too slow");
        }
        failures.extend(self.stripe.vaults.iter().filter_map(|vault| vault.write_outage()));
        let reasons: BTreeSet<String> = failures.iter().map(ToString::to_string).collect();
        WriteError::Vaults(reasons.into_iter().collect::<Vec<_>>().join("; "))
    }
}

/// The rule for one chunk in the vaults of a stripe.
struct VaultPlan<'a> {
    stripe: placement::stripe::Stripe<'a>,
    wanted: Vec<hedge::Piece>,
    spares: Vec<usize>,
}

impl<'a> VaultPlan<'a> {
    fn new(stripe: &'a Stripe, body: PlacementId) -> Self {
        let stripe = stripe.borrowed().model();
        let (wanted, spares) = stripe.assign(body);
        Self { stripe, wanted, spares }
    }
}

impl Plan for VaultPlan<'_> {
    fn assign(&self, usable: &[bool]) -> Vec<hedge::Piece> {
        let mut spares = self.spares.iter().filter(|at| usable[**at]);
        self.wanted
            .iter()
            .filter_map(|(at, shape)| Some((if usable[*at] { *at } else { *spares.next()? }, *shape)))
            .collect()
    }

    fn tolerance(&self, pieces: &[hedge::Piece]) -> Option<Tolerance> {
        let survival = self.stripe.survival(pieces).filter(|survival| self.stripe.is_safe(*survival))?;
        Some(Tolerance { holders: survival.holders, regions: survival.regions })
    }
}

/// Encodes a verified chunk and writes these pieces of it concurrently. Returns one result for each.
pub(crate) async fn put_pieces(
    chunk: WireChunk,
    pieces: &[Piece],
    bytes: &Bytes,
) -> Result<Vec<Result<(), VaultFailure>>, WriteError> {
    let (shapes, bytes): (Vec<Shape>, _) = (pieces.iter().map(|(_, shape)| *shape).collect(), bytes.clone());
    let cut = blocking(move || {
        let (mut coded, mut plain) = (std::collections::BTreeMap::new(), Vec::new());
        for shape in shapes {
            if let std::collections::btree_map::Entry::Vacant(entry) = coded.entry(shape.code()) {
                entry.insert(code::encode(&bytes, shape.code())?);
            }
            plain.push(coded[&shape.code()][usize::from(shape.shard)].clone());
        }
        Ok::<_, code::CodeError>(plain)
    });
    let plain = cut.await.map_err(|_| WriteError::Stopping)?.map_err(|error| WriteError::Body(error.to_string()))?;
    let puts: Vec<_> =
        pieces.iter().zip(plain).map(|((vault, shape), plain)| vault.put(chunk, *shape, plain, None)).collect();
    Ok(join_all(puts).await)
}
