//! Reads a chunk from wherever it is: the local vault, the cache, the bucket's vaults, copies or shards on the members,
//! any vault that lists it, or the repository of an unfinished restore. Every byte is verified, and a slow source is hedged with the next one.

use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bodies::chunk::WireChunk;
use bodies::hedge::{History, LATE_MIN, Source, first_of, hedged, unless_late};
use bodies::keys::pieces::whole_blocks;
use bodies::range;
use bytes::Bytes;
use catalog::query;
use futures::future::{BoxFuture, FutureExt as _, TryFutureExt as _};
use futures::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::Mutex;
use placement::space::Class;
use store::external::{ExternalError, Listing, Shape, code};
use store::vault::VaultError;
use types::ReplicaId;
use types::object::PlacementId;

use super::chunks;
use super::failures::Failures;
use super::handle::Blobs;
use super::shards::Shard;
use super::topology::{Piece, Stripe, by_code, tolerance};
use super::vaults::{Handle, Vaults};
use crate::error::BodyError;
use crate::host::lifetime::blocking;
use crate::net::requests::Request;
use placement::layout::Layout;

/// A search of the likelier place gets this long before the next place is searched too.
const HEAD_START: Duration = Duration::from_millis(500);
/// What the first read from a vault is expected to take.
const VAULT_READ_TIME: Duration = Duration::from_millis(150);
/// The longest that a member may take to send a chunk.
const PEER_TIMEOUT: Duration = Duration::from_secs(60);

/// Where one body is expected, and where its last chunk was found.
#[derive(Default)]
pub struct Whereabouts {
    pieces: Mutex<Vec<Piece>>,
    shards: Mutex<Vec<Shard>>,
    /// The member that probably wrote it, and so chose the holders of its copies.
    writer: Option<ReplicaId>,
}

impl Whereabouts {
    pub(crate) fn of(stripe: Option<&Stripe>, body: PlacementId) -> Self {
        Self::at(stripe.map(|stripe| stripe.assign(body).0).unwrap_or_default())
    }

    pub(crate) fn at(pieces: Vec<Piece>) -> Self {
        Self { pieces: Mutex::new(pieces), shards: Mutex::default(), writer: None }
    }

    /// Whether full copies on the members are expected, and neither shards nor pieces in vaults.
    fn expects_copy(&self) -> bool {
        self.shards.lock().is_empty() && self.pieces.lock().is_empty()
    }

    pub(crate) fn with_writer(self, writer: Option<ReplicaId>) -> Self {
        Self { writer, ..self }
    }

    pub(crate) fn with_layout(self, layout: Option<&Layout>, body: PlacementId) -> Self {
        self.with_shards(layout.map(|layout| layout.assign(body)).unwrap_or_default())
    }

    pub(crate) fn with_shards(self, shards: Vec<Shard>) -> Self {
        Self { shards: Mutex::new(shards), ..self }
    }
}

impl Blobs {
    /// Like [`Blobs::read`], but in consecutive parts. A single node that expects shards reads its data shards first, and
    /// returns a slice of each. It looks elsewhere only if one is missing, damaged or slow.
    pub(crate) async fn read_parts(
        self: &Arc<Self>,
        chunk: WireChunk,
        wanted: Range<usize>,
        whereabouts: &Whereabouts,
    ) -> Result<Vec<Bytes>, BodyError> {
        let anywhere = pin!(self.read(chunk, wanted.clone(), whereabouts).map_ok(|bytes| vec![bytes]));
        let code = whereabouts.shards.lock().first().map(|(_, shape)| shape.code());
        let Some(code) = code.filter(|_| self.is_single_node()) else { return anywhere.await };
        let mut own = pin!(self.read_own_shards(chunk, code, wanted));
        let early = tokio::time::timeout(LATE_MIN, &mut own).await;
        match early {
            Ok(Some(parts)) => Ok(parts),
            Ok(None) => anywhere.await,
            Err(_) => tokio::select! {
                biased;
                Some(parts) = own => Ok(parts),
                read = anywhere => read,
            },
        }
    }

    /// A range of a chunk, for a client. What comes from elsewhere is cached.
    pub(crate) async fn read(
        self: &Arc<Self>,
        chunk: WireChunk,
        wanted: Range<usize>,
        whereabouts: &Whereabouts,
    ) -> Result<Bytes, BodyError> {
        let len = chunk.chunk.len as usize;
        // A tag is twice as fast to check as block hashes, so most of a chunk is better read whole.
        let is_short = |blocks: &Range<usize>| blocks.len() <= len / 2 && self.hashing_vault().stores_hashes_of(len);
        let short = Some(whole_blocks(&wanted, len)).filter(is_short);
        let start = short.as_ref().map_or(0, |blocks| blocks.start);
        let local = match self.read_local(chunk, short, whereabouts).await {
            Ok(bytes) => return Ok(bytes.slice(wanted.start - start..wanted.end - start)),
            Err(error) => error,
        };
        let is_missing = matches!(local, VaultError::Missing(_));
        let (blobs, range, round) = (self.clone(), wanted.clone(), self.cache.round());
        if is_missing
            && let Ok(Some(bytes)) = blocking(move || blobs.cache.get(chunk.placement, chunk.index, &range)).await
        {
            self.health.count(|counters| counters.cache_hits += 1);
            return Ok(bytes);
        }
        // Most of a coded chunk is better read whole, from the nearest shards. A copy serves any range.
        let range_len_max = if whereabouts.expects_copy() { len.saturating_sub(1) } else { len / 2 };
        let blocks = Some(whole_blocks(&wanted, len)).filter(|blocks| is_missing && blocks.len() <= range_len_max);
        let fetched = self.fetch(chunk, blocks.clone(), whereabouts).await.map_err(|error| {
            self.health.suspect(chunk);
            self.health.count(|counters| counters.read_failures += 1);
            match error {
                BodyError::Damaged(others) => BodyError::Damaged(format!("{local}{others}")),
                other => other,
            }
        })?;
        let (start, blobs, bytes) = (blocks.map_or(0, |blocks| blocks.start), self.clone(), fetched.clone());
        // A single node has read the shards from its own disks.
        let is_local = self.is_single_node() && !whereabouts.shards.lock().is_empty();
        if !is_missing {
            self.replace_damaged(chunk, bytes, &local).await;
        } else if let Some(round) = round.filter(|_| !is_local && self.may_cache()) {
            let insert = move || {
                // A download can outlast the erasure of its object, which has cleared the cache already. An erasure that
                // removes the reference after this check also ends the round.
                if blobs.with_rows(|rows| query::body_referenced(rows, chunk.placement)).unwrap_or(false) {
                    blobs.cache.insert(round, (chunk.placement, chunk.index, start), &bytes);
                }
            };
            let _ = blocking(insert).await;
        }
        Ok(fetched.slice(wanted.start - start..wanted.end - start))
    }

    /// The local copy, or these blocks of it. Finding that there is none takes a response from every disk, so where shards or pieces are expected,
    /// those are read too if a disk is slow.
    async fn read_local(
        &self,
        chunk: WireChunk,
        blocks: Option<Range<usize>>,
        whereabouts: &Whereabouts,
    ) -> Result<Bytes, VaultError> {
        let expects_copy = whereabouts.expects_copy();
        if expects_copy && !self.is_single_node() {
            return self.read_own_copy(chunk, blocks, whereabouts).await;
        }
        let local = self.own_copy(chunk, blocks.clone());
        if expects_copy {
            return local.await;
        }
        let elsewhere = async {
            tokio::time::sleep(LATE_MIN).await;
            self.fetch(chunk, blocks, whereabouts).await
        };
        tokio::select! {
            local = local => local,
            Ok(bytes) = elsewhere => Ok(bytes),
        }
    }

    /// The result of the local read or, if that is late, the copy of another member.
    async fn read_own_copy(
        &self,
        chunk: WireChunk,
        blocks: Option<Range<usize>>,
        whereabouts: &Whereabouts,
    ) -> Result<Bytes, VaultError> {
        let len = blocks.as_ref().map_or(chunk.chunk.len as usize, ExactSizeIterator::len);
        let (history, failure) = (self.hedging.of(self.replica).reads, Mutex::new(None));
        let local = async {
            let read = self.own_copy(chunk, blocks.clone()).await;
            read.map_err(|error| *failure.lock() = Some(error)).ok()
        };
        let elsewhere = async {
            // After an error the caller continues with the cache and with the repair of a damaged copy.
            let has_failed = failure.lock().is_some();
            if has_failed { None } else { self.fetch(chunk, blocks.clone(), whereabouts).await.ok() }
        };
        let mut local = Source::new(history, len, Duration::ZERO, local.boxed());
        local.late_after += self.slow_margin();
        let sources = vec![local, Source::new(History::default(), len, PEER_TIMEOUT, elsewhere.boxed())];
        let read = hedged(&self.hedging.reads, sources, 1, |_, _| false).await.and_then(|mut read| read.pop());
        let failure = failure.lock().take();
        if read.is_some() && matches!(failure, Some(VaultError::Damaged(_))) {
            self.health.suspect(chunk);
        }
        read.ok_or_else(|| failure.unwrap_or_else(|| VaultError::Missing("the chunk".to_owned())))
    }

    /// A whole chunk, bypassing the cache.
    pub(crate) async fn read_whole(&self, chunk: WireChunk, whereabouts: &Whereabouts) -> Result<Bytes, BodyError> {
        match self.vault.get_named(chunk.name(), chunk.chunk.len).await {
            Ok(bytes) => Ok(bytes),
            Err(local) => self.fetch(chunk, None, whereabouts).await.map_err(|error| match error {
                BodyError::Damaged(others) => BodyError::Damaged(format!("{local}{others}")),
                other => other,
            }),
        }
    }

    /// A chunk that is not in the local vault, from whichever member or external vault has it.
    pub(crate) async fn fetch_from_any(&self, chunk: WireChunk) -> Option<Bytes> {
        self.fetch(chunk, None, &Whereabouts::default()).await.ok()
    }

    pub(crate) async fn replace_damaged(&self, chunk: WireChunk, bytes: Bytes, found: &VaultError) {
        self.health.count(|counters| counters.damaged_copies += 1);
        // The good copy replaces a file, so it need not stop where repair does.
        match self.rewrite_chunk(chunk, bytes, Class::Client).await {
            Ok(false) => {}
            Ok(true) => tracing::warn!("{found}: it was replaced by the copy of another member; check the disk"),
            Err(error) => {
                self.health.suspect(chunk);
                tracing::error!(%error, "{found}, and it cannot be replaced with a good copy");
            }
        }
    }

    fn fetch<'a>(
        &'a self,
        chunk: WireChunk,
        blocks: Option<Range<usize>>,
        whereabouts: &'a Whereabouts,
    ) -> BoxFuture<'a, Result<Bytes, BodyError>> {
        async move {
            let mut reasons = Vec::new();
            // A move may pass the first search: the new place is not written yet, and then the old one is gone.
            for _ in 0..2 {
                let failures = Failures::default();
                if let Some(bytes) = self.search(chunk, &blocks, whereabouts, &failures).await? {
                    self.health.count(|counters| {
                        counters.fetches += 1;
                        counters.fetched_bytes += bytes.len() as u64;
                    });
                    return Ok(bytes);
                }
                failures.outages.lock().extend(self.vault.outage());
                if !failures.outages.lock().is_empty() {
                    let mut outages = failures.outages.into_inner();
                    outages.sort();
                    outages.dedup();
                    return Err(BodyError::Unavailable(outages.join("; ")));
                }
                reasons = failures.reasons.into_inner();
            }
            Err(BodyError::Damaged(reasons.iter().map(|reason| format!("; {reason}")).collect()))
        }
        .boxed()
    }

    async fn search(
        &self,
        chunk: WireChunk,
        blocks: &Option<Range<usize>>,
        whereabouts: &Whereabouts,
        failures: &Failures,
    ) -> Result<Option<Bytes>, BodyError> {
        let expected = whereabouts.pieces.lock().clone();
        if let Some(bytes) = self.read_pieces(chunk, blocks, &expected, failures).await {
            return Ok(Some(bytes));
        }
        let on_members = self.read_members(chunk, blocks, whereabouts, failures).boxed();
        let vaults = match self.vaults() {
            Ok(vaults) => vaults,
            Err(error) => return Ok(Some(on_members.await.ok_or(error)?)),
        };
        // A body that belongs in vaults is rarely on the members, so a silent member must not delay it.
        let head_start = if expected.is_empty() { PEER_TIMEOUT } else { HEAD_START + self.slow_margin() };
        let outside = self.search_outside(&vaults, chunk, blocks, whereabouts, failures).boxed();
        Ok(first_of(on_members, head_start, outside).await)
    }

    /// Reads from the repository of a restore, or from any vaults that list the chunk.
    async fn search_outside(
        &self,
        vaults: &Vaults,
        chunk: WireChunk,
        blocks: &Option<Range<usize>>,
        whereabouts: &Whereabouts,
        failures: &Failures,
    ) -> Option<Bytes> {
        if let Some(backup) = &vaults.backup {
            match Box::pin(backup.read(chunk)).await {
                Ok(Some(bytes)) => {
                    self.health.count(|counters| counters.restored_bytes += bytes.len() as u64);
                    return Some(bytes.slice(blocks.clone().unwrap_or(0..bytes.len())));
                }
                Ok(None) => {}
                Err(error) => failures.outages.lock().push(format!("the backup repository: {error}")),
            }
        }
        // Vaults that are down or slow would delay every read of a body that was written without them.
        for asks_all in [false, true] {
            let mut listings = FuturesUnordered::new();
            for vault in &vaults.handles {
                if asks_all || (vault.trouble().is_none() && !vault.histories().is_lagging()) {
                    listings.push(listed(vault.clone(), chunk, failures));
                }
            }
            let (mut found, mut responses) = (Vec::<Piece>::new(), 0);
            while !listings.is_empty() {
                match tokio::time::timeout(LATE_MIN, listings.next()).await {
                    Ok(pieces) => {
                        found.extend(pieces.unwrap_or_default());
                        responses += 1;
                    }
                    Err(_) if !asks_all && tolerance(&found).is_some() => break,
                    Err(_) => {}
                }
            }
            drop(listings);
            if let Some(bytes) = self.read_pieces(chunk, blocks, &found, failures).await {
                *whereabouts.pieces.lock() = found;
                return Some(bytes);
            }
            if responses == vaults.handles.len() && vaults.handles.iter().all(|vault| vault.trouble().is_none()) {
                break;
            }
        }
        None
    }

    /// Reads the expected shards, or else a full copy or any other shards.
    async fn read_members(
        &self,
        chunk: WireChunk,
        blocks: &Option<Range<usize>>,
        whereabouts: &Whereabouts,
        failures: &Failures,
    ) -> Option<Bytes> {
        let expected = whereabouts.shards.lock().clone();
        // A silent member delays the search for a copy, so the search for shards does not wait for its end.
        let head_start = if expected.is_empty() { HEAD_START } else { Duration::ZERO };
        if let Some(bytes) = self.read_expected_shards(chunk, blocks, expected, failures).await {
            return Some(bytes);
        }
        let copy = async { Some((self.read_copies(chunk, blocks, whereabouts.writer, failures).await?, Vec::new())) };
        let (bytes, shards) =
            first_of(copy.boxed(), head_start, self.search_shards(chunk, blocks, failures).boxed()).await?;
        *whereabouts.shards.lock() = shards;
        Some(bytes)
    }

    async fn read_copies(
        &self,
        chunk: WireChunk,
        blocks: &Option<Range<usize>>,
        writer: Option<ReplicaId>,
        failures: &Failures,
    ) -> Option<Bytes> {
        let membership = self.membership();
        for member in membership.members.iter().filter(|member| **member != self.replica && !self.links.is_up(**member))
        {
            failures.outages.lock().push(format!("member {member} is unreachable"));
        }
        let has_ranges = membership.logic >= catalog::LOGIC_WITH_VAULTS;
        let len = blocks.as_ref().map_or(chunk.chunk.len as usize, ExactSizeIterator::len);
        let (mut sources, mut peers) = (Vec::new(), self.links.peers());
        let hit_rates = &self.hedging.hit_rates;
        peers.sort_by_cached_key(|peer| {
            let (availability, rank) = self.source_rank(*peer);
            // A member that has just become an arbiter may still have a copy.
            (membership.is_arbiter(*peer), availability, hit_rates.cost(Instant::now(), writer, *peer, rank))
        });
        for peer in peers {
            let Some(link) = self.links.link_to(peer) else { continue };
            let (expected, blocks) = (link.round_trip().unwrap_or_default() * 2, blocks.clone());
            let read = async move {
                let Some(blocks) = blocks.clone().filter(|_| has_ranges) else {
                    let whole = chunks::fetch(link.as_ref(), chunk).await.ok()?;
                    return Some(whole.slice(blocks.unwrap_or(0..whole.len())));
                };
                let request = Request::give_range(chunk, blocks.start as u64, blocks.end as u64);
                range::verify(chunk.chunk, &blocks, &request.send_untimed(link.as_ref()).await.ok()?.0)
            };
            let timed = async move {
                let read = tokio::time::timeout(PEER_TIMEOUT, read).await;
                let read =
                    read.map_err(|_| failures.outages.lock().push("a member did not respond".to_owned())).ok()?;
                hit_rates.note(Instant::now(), writer, peer, read.is_some());
                read
            };
            sources.push(Source::new(self.hedging.of(peer).reads, len, expected, timed.boxed()));
        }
        hedged(&self.hedging.reads, sources, 1, |_, _| false).await?.pop()
    }

    async fn read_pieces(
        &self,
        chunk: WireChunk,
        blocks: &Option<Range<usize>>,
        pieces: &[Piece],
        failures: &Failures,
    ) -> Option<Bytes> {
        let len = chunk.chunk.len as usize;
        for (code, mut pieces) in by_code(pieces) {
            pieces.sort_by_cached_key(|(vault, _)| vault.distance());
            if let Some(blocks) = blocks
                && let Some(bytes) = self.read_slices(chunk, blocks, code.0, &pieces, failures).await
            {
                return Some(bytes);
            }
            let sources = pieces.into_iter().map(|piece| self.source(chunk, piece, None, failures)).collect();
            let Some(shards) = hedged(&self.hedging.reads, sources, code.0.into(), |one, other| one.0 == other.0).await
            else {
                continue;
            };
            let decoded = blocking(move || {
                code::decode(&shards, code, len).ok().filter(|bytes| blake3::hash(bytes) == chunk.chunk.digest)
            });
            if let Ok(Some(bytes)) = decoded.await {
                return Some(bytes.slice(blocks.clone().unwrap_or(0..len)));
            }
        }
        None
    }

    /// Reads a range from the copies, or from the data shards that hold it.
    async fn read_slices(
        &self,
        chunk: WireChunk,
        range: &Range<usize>,
        data: u8,
        pieces: &[Piece],
        failures: &Failures,
    ) -> Option<Bytes> {
        let shard_len = code::shard_len(chunk.chunk.len as usize, data);
        let mut bytes = Vec::with_capacity(range.len());
        for shard in range.start / shard_len..range.end.div_ceil(shard_len) {
            let offset = shard * shard_len;
            let wanted = range.start.saturating_sub(offset)..(range.end - offset).min(shard_len);
            let blocks = whole_blocks(&wanted, shard_len);
            // The other shards stand in for a slow data shard.
            let holds = |(vault, shape): &&Piece| {
                let is_replaced = data > 1 && vault.histories().reads.is_lagging();
                usize::from(shape.shard) == shard && vault.trouble().is_none() && !is_replaced
            };
            let source = |piece: &Piece| self.source(chunk, piece.clone(), Some(blocks.clone()), failures);
            let mut sources: Vec<_> = pieces.iter().filter(holds).map(source).collect();
            let (_, read) = if data > 1 && sources.len() == 1 {
                sources[0].late_after += self.slow_margin();
                unless_late(&self.hedging.reads, sources.pop()?, chunk.chunk.len as usize).await?
            } else {
                hedged(&self.hedging.reads, sources, 1, |_, _| false).await?.pop()?
            };
            bytes.extend_from_slice(read.get(wanted.start - blocks.start..wanted.end - blocks.start)?);
        }
        Some(bytes.into())
    }

    fn source<'a>(
        &'a self,
        chunk: WireChunk,
        (vault, shape): Piece,
        blocks: Option<Range<usize>>,
        failures: &'a Failures,
    ) -> Source<'a, (Shape, Bytes)> {
        let len = blocks.as_ref().map_or(code::shard_len(chunk.chunk.len as usize, shape.data), ExactSizeIterator::len);
        let history = vault.histories().reads.clone();
        let read = async move {
            let _timer = Timer(&vault, Instant::now());
            let failure = match vault.get(chunk, shape, blocks).await {
                Ok(bytes) => return Some((shape, bytes)),
                Err(failure) => failure,
            };
            match failure.source {
                ExternalError::Missing => {}
                ExternalError::Damaged => {
                    self.health.suspect(chunk);
                    failures.reasons.lock().push(failure.to_string());
                }
                ExternalError::Archived(_) => {
                    self.health.suspect(chunk);
                    failures.outages.lock().push(failure.to_string());
                }
                _ => failures.outages.lock().push(failure.to_string()),
            }
            None
        };
        Source::new(history, len, VAULT_READ_TIME, read.boxed())
    }
}

/// The pieces of a chunk that a vault lists.
async fn listed(vault: Arc<Handle>, chunk: WireChunk, failures: &Failures) -> Vec<Piece> {
    let mut found = Vec::new();
    let plan = [Listing::Body(chunk.placement)];
    let listing = vault.list(&plan, |name, len| {
        if name.index == chunk.index && len.is_some() {
            found.push((vault.clone(), name.shape));
        }
    });
    if let Err(failure) = listing.await {
        failures.outages.lock().push(failure.to_string());
    }
    found
}

/// Records the latency of a read, also of one that lost against its hedge.
struct Timer<'a>(&'a Handle, Instant);

impl Drop for Timer<'_> {
    fn drop(&mut self) {
        self.0.note_latency(self.1.elapsed());
    }
}
