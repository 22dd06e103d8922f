//! Receives a body. A small body stays in memory. A large one is written durably, chunk by chunk, to the disks of
//! several members or to the external vaults of its bucket.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bodies::chunk::{PlacedBody, WireChunk, content_digest, inline, inline_encrypted};
use bodies::grant::{ChunkGrant, KeyBytes, LateVault};
use bodies::keys::BodyKey;
use bodies::shards::allocated_len;
use bytes::Bytes;
use driver::admission::Flow;
use futures::future::{BoxFuture, FutureExt as _};
use store::vault::ChunkName;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::task::JoinHandle;
use types::Timestamp;
use types::limits::{BODY_CHUNKS_IN_FLIGHT_MAX, CHUNK_LEN, INLINE_BODY_LEN_MAX};
use types::object::{Body, Chunk, Placement, PlacementId};

use super::admission::{Admitted, LinkLimit};
use super::filling::Filling;
use super::handle::Blobs;
use super::in_flight::Offer;
use super::placed::InFlight;
use super::successor::Successor;
use super::topology::Stripe;
use crate::error::WriteError;
use crate::host::keys::random;
use crate::host::lifetime::blocking;
use crate::host::memory::{Reservation, Transfer};

/// For how long the vaults are watched after a gateway was granted a chunk.
const GATEWAY_WATCH: Duration = Duration::from_secs(10);

type Flying = BoxFuture<'static, Result<Chunk, WriteError>>;

/// Takes the bytes of one body. Short ones stay in memory and become inline bodies; longer ones go to the
/// vault as soon as a chunk is full, several chunks at once while more are being received: one chunk always, the
/// others as far as the node has room for chunks ahead.
pub struct BodyWriter {
    blobs: Arc<Blobs>,
    _permit: OwnedSemaphorePermit,
    id: PlacementId,
    placed_at: Timestamp,
    /// What the bytes are encrypted with before they leave this writer.
    key: Option<Arc<BodyKey>>,
    filling: Filling,
    /// Durable, in order.
    chunks: Vec<Chunk>,
    /// Those that follow, on their way to the disk, with their indexes.
    flying: VecDeque<(u32, Flying)>,
    /// Tells when a command may name the first chunk before it has all its copies.
    offer: Option<Offer>,
    /// Chunks sent on their way so far.
    launched: u32,
    /// Whether `finish` came; else what was placed is swept.
    finished: bool,
    /// The placement that takes over before this one is too old.
    successor: Option<Box<Successor>>,
    /// The bucket whose placement rule applies, and its vaults as of the first chunk.
    bucket: Arc<str>,
    stripe: Option<Arc<Stripe>>,
    /// The access key whose share of the links the chunks use.
    principal: String,
    /// A gateway cuts and encrypts the chunks.
    is_delegated: bool,
    /// The placement was begun before its first chunk, and the body is never inline.
    is_internal: bool,
    /// For each announced chunk that a gateway may store, the task that watches its vaults.
    watches: VecDeque<Option<JoinHandle<()>>>,
}

impl BodyWriter {
    pub(crate) fn new(blobs: Arc<Blobs>, is_encrypted: bool) -> Result<Self, WriteError> {
        blobs.host.running()?;
        blobs.host.admit_upload()?;
        let permit = blobs
            .bodies
            .clone()
            .try_acquire_owned()
            .map_err(|_| WriteError::SlowDown("too many bodies are being received"))?;
        let placed_at = blobs.host.cluster_clock.now();
        Ok(Self {
            blobs,
            _permit: permit,
            id: PlacementId(random()),
            placed_at,
            key: is_encrypted.then(|| Arc::new(BodyKey::draw())),
            filling: Filling::default(),
            chunks: Vec::new(),
            flying: VecDeque::new(),
            offer: None,
            launched: 0,
            finished: false,
            successor: None,
            bucket: Arc::default(),
            stripe: None,
            principal: String::new(),
            is_delegated: false,
            is_internal: false,
            watches: VecDeque::new(),
        })
    }

    /// A writer for a segment of the ledger's archive. Its time of placement is now, however late its bytes come.
    pub(crate) fn internal(blobs: Arc<Blobs>) -> Result<Self, WriteError> {
        let mut writer = Self::new(blobs, false)?;
        writer.is_internal = true;
        writer.begin()?;
        writer.blobs.placed.note_replacement(writer.id);
        Ok(writer)
    }

    /// Stores the body as the placement rule and the inline limit of this bucket say, instead of the default. Call it before the first byte.
    pub fn set_bucket(&mut self, bucket: &str) {
        self.bucket = bucket.into();
    }

    /// Names the access key that uploads. Keys share narrow links equally.
    pub fn set_principal(&mut self, principal: &str) {
        principal.clone_into(&mut self.principal);
    }

    /// Reserves the memory for receiving a body of this length.
    pub fn reserve(&self, len: u64) -> impl Future<Output = Result<Reservation, WriteError>> + use<> {
        let (blobs, bucket) = (self.blobs.clone(), self.bucket.clone());
        async move { blobs.reserve(&bucket, Transfer::Upload(len)).await }
    }

    /// Takes the next bytes. Waits while the disk is behind.
    pub async fn write(&mut self, mut bytes: Bytes) -> Result<(), WriteError> {
        if self.is_aging() {
            Box::pin(self.renew()).await?;
        }
        while !bytes.is_empty() {
            let room = CHUNK_LEN - self.filling.len();
            let piece = bytes.split_to(room.min(bytes.len()));
            self.filling.extend(&piece, self.launched == 0, self.blobs.vault.buffers());
            if self.filling.len() == CHUNK_LEN {
                self.launch().await?;
            }
        }
        Ok(())
    }

    /// Ends the body, and returns once all chunks are durable. A body of one chunk may be durable only here yet; the write that
    /// names it then waits for the other copies.
    #[boxed]
    pub async fn finish(mut self) -> Result<PlacedBody, WriteError> {
        let is_short = self.launched == 0 && !self.is_internal && self.filling.len() <= INLINE_BODY_LEN_MAX;
        if is_short && self.filling.len() <= self.blobs.inline_len_max(&self.bucket)? {
            let bytes = core::mem::take(&mut self.filling).freeze(self.blobs.vault.buffers());
            return Ok(match &self.key {
                None => inline(bytes),
                Some(key) => inline_encrypted(&self.blobs.host.keys.cluster, key, bytes),
            });
        }
        if !self.filling.is_empty() {
            self.launch().await?;
        }
        self.leave_in_flight().await?;
        while !self.flying.is_empty() {
            self.land().await?;
        }
        if self.chunks.len() != self.launched as usize {
            return Err(WriteError::Body("a chunk was not written".to_owned()));
        }
        // The client is waiting now, so the copy is only completed if the command might come too late without it.
        if self.age() > self.blobs.host.config.storage.placement_renewal * 11 / 6 {
            Box::pin(self.switch()).await?;
        }
        self.finished = true;
        let chunks = core::mem::take(&mut self.chunks);
        let digest = content_digest(&chunks);
        let sealed_key = self.key.as_ref().map(|key| self.blobs.host.keys.cluster.seal_body_key(key, &digest));
        let placement = Placement { id: self.id, placed_at: self.placed_at, chunks };
        Ok(PlacedBody { len: placement.len(), digest, body: Body::Placed(placement), sealed_key })
    }

    /// Leaves the body to a gateway, which calls [`BodyWriter::announce`] for each chunk instead of `write`. Returns the
    /// key that the gateway must encrypt with.
    pub fn delegate(&mut self) -> Option<KeyBytes> {
        self.is_delegated = true;
        self.key.as_ref().map(|key| KeyBytes(*key.bytes()))
    }

    /// Tells where a gateway may store the chunk that follows `pending` announced ones. Each announced chunk is then
    /// passed, in order, to [`BodyWriter::adopt`] or [`BodyWriter::store_for_gateway`].
    #[boxed]
    pub async fn announce(&mut self, chunk: Chunk, pending: usize) -> Result<Option<ChunkGrant>, WriteError> {
        let index = u32::try_from(self.launched as usize + pending).map_err(|_| too_many_chunks())?;
        if index == 0 {
            self.begin()?;
        }
        // A pending chunk is being written under the present placement ID, which a renewal may replace.
        if pending == 0 && self.is_aging() {
            Box::pin(self.renew()).await?;
        }
        let chunk = WireChunk::new(self.id, self.placed_at, index, chunk);
        let grant =
            self.stripe.as_ref().and_then(|stripe| stripe.grant_write(chunk, self.blobs.slow_margin().is_zero()));
        let watch = |stripe: Arc<Stripe>| async move {
            let (pieces, _) = stripe.assign(chunk.placement);
            let watches: Vec<_> = pieces.iter().map(|(vault, _)| vault.watch_gateway(stripe.borrowed())).collect();
            let _ = tokio::time::timeout(GATEWAY_WATCH, futures::future::join_all(watches)).await;
        };
        self.watches.push_back(self.stripe.clone().filter(|_| grant.is_some()).map(watch).map(tokio::spawn));
        Ok(grant)
    }

    /// Adds a chunk that a gateway has stored as granted.
    #[boxed]
    pub async fn adopt(&mut self, chunk: Chunk) -> Result<(), WriteError> {
        self.watches.pop_front().flatten().inspect(JoinHandle::abort);
        while !self.flying.is_empty() {
            self.land().await?;
        }
        self.launched = self.launched.checked_add(1).ok_or_else(too_many_chunks)?;
        self.chunks.push(chunk);
        Ok(())
    }

    /// Makes writes avoid a vault that was late for a gateway, until a probe is on time.
    pub fn note_late(&self, late: &LateVault) {
        if let Some(vault) =
            self.stripe.iter().flat_map(|stripe| &stripe.vaults).find(|vault| vault.name() == late.name)
        {
            vault.histories().writes.note_reported(late.len as usize, Duration::from_millis(late.usual_ms.into()));
        }
    }

    /// Stores a chunk that a gateway has encrypted already.
    #[boxed]
    pub async fn store_for_gateway(&mut self, bytes: Bytes) -> Result<(), WriteError> {
        // What the watch has found out stays with the vaults' connections.
        if let Some(watch) = self.watches.pop_front().flatten() {
            watch.abort();
            // The gateway had a grant, and has given up its own writes.
            self.stripe.iter().flat_map(|stripe| &stripe.vaults).for_each(|vault| vault.unconfirmed().note(self.id));
        }
        self.filling = bytes.into();
        self.launch().await
    }

    /// Whether the placement is due for renewal.
    #[must_use]
    pub fn is_aging(&self) -> bool {
        self.launched > 0 && self.age() > self.blobs.host.config.storage.placement_renewal
    }

    /// Fixes the time and the vaults of the placement, at its first chunk.
    fn begin(&mut self) -> Result<(), WriteError> {
        self.placed_at = self.blobs.host.cluster_clock.now();
        self.stripe = self.blobs.stripe(&self.bucket).map_err(|error| WriteError::Body(error.to_string()))?;
        self.blobs.placed.begin(self.id, self.blobs.membership().epoch, self.stripe.clone());
        Ok(())
    }

    fn age(&self) -> Duration {
        Duration::from_nanos(self.blobs.host.cluster_clock.now().0.saturating_sub(self.placed_at.0))
    }

    fn placement(&self) -> Placement {
        Placement { id: self.id, placed_at: self.placed_at, chunks: self.chunks.clone() }
    }

    /// Keeps the successor copying, and switches to it once it has nearly caught up.
    #[boxed]
    async fn renew(&mut self) -> Result<(), WriteError> {
        if self.successor.as_ref().is_some_and(|successor| successor.is_copying()) {
            return Ok(());
        }
        let old = self.placement();
        let successor = self.successor.get_or_insert_with(|| {
            Box::new(Successor::new(self.blobs.clone(), self.stripe.clone(), self.bucket.clone()))
        });
        if successor.lag(old.chunks.len()) > 1 { successor.copy(old).await } else { self.switch().await }
    }

    /// Copies the remaining chunks to the successor, and makes it the placement of this body.
    async fn switch(&mut self) -> Result<(), WriteError> {
        while !self.flying.is_empty() {
            self.land().await?;
        }
        let old = self.placement();
        let mut successor = self
            .successor
            .take()
            .unwrap_or_else(|| Box::new(Successor::new(self.blobs.clone(), self.stripe.clone(), self.bucket.clone())));
        successor.copy(old.clone()).await?;
        successor.wait().await?;
        (self.id, self.placed_at) = (successor.id, successor.placed_at);
        self.blobs.abandon(old.id);
        let shards = self.blobs.remove_abandoned_shards((old.id, old.placed_at), self.launched).await;
        if let Err(error) = self.blobs.vault.delete(&old).await.and(shards) {
            tracing::debug!(%error, "a replaced placement was not removed; garbage collection will remove it");
        }
        Ok(())
    }

    /// Sends the full chunk on its way, once there is room for it.
    #[boxed]
    async fn launch(&mut self) -> Result<(), WriteError> {
        let ahead = self.room().await?;
        let admitted = Box::pin(self.admit()).await?;
        self.blobs.host.admit_upload()?;
        let index = self.launched;
        if index == 0 && !self.is_delegated && !self.is_internal {
            self.begin()?;
        }
        let slot = match self.stripe.as_ref().map(|stripe| stripe.window.clone()) {
            Some(window) => {
                let slot = Box::pin(window.admit(Flow::new(&self.principal, index > 0), self.filling.len())).await;
                Some(slot.inspect_err(|_| self.blobs.host.metrics.shed())?)
            }
            None => None,
        };
        let bytes = core::mem::take(&mut self.filling);
        self.launched = index.checked_add(1).ok_or_else(too_many_chunks)?;
        let (blobs, id, placed_at) = (self.blobs.clone(), self.id, self.placed_at);
        let (key, stripe) = (self.key.clone().filter(|_| !self.is_delegated), self.stripe.clone());
        let bucket = self.bucket.clone();
        self.offer = (index == 0 && !self.is_internal).then(|| watch::Sender::new(None));
        let offer = self.offer.clone();
        let task = tokio::spawn(async move {
            let bytes = match key {
                None => bytes,
                Some(key) => encrypt_chunk(key, index, bytes).await?,
            };
            let bytes = bytes.freeze(blobs.vault.buffers());
            blobs.host.metrics.placed(bytes.len());
            let (rule, name) = ((stripe.as_deref(), &*bucket), (id, placed_at, index));
            let put = blobs.store_and_offer(rule, name, bytes.clone(), offer.clone()).await;
            // A command that was proposed may still take effect, and counts on the local copy.
            let is_offered = offer.is_some_and(|offer| offer.borrow().is_some());
            if stripe.is_none() && !is_offered && matches!(put, Err(WriteError::Copies(_))) {
                Box::pin(remove_refused(&blobs, name, bytes)).await;
            }
            slot.into_iter().for_each(|slot| slot.finish(put.is_ok()));
            admitted.into_iter().for_each(|admitted| admitted.finish(put.is_ok()));
            drop(ahead);
            put
        });
        let arrival = async move { task.await.unwrap_or_else(|error| Err(WriteError::Body(error.to_string()))) };
        self.flying.push_back((index, arrival.boxed()));
        Ok(())
    }

    /// Waits until the links to the other members can take the full chunk, unless it goes to external vaults.
    fn admit(&self) -> impl Future<Output = Result<Option<Admitted<LinkLimit>>, WriteError>> + use<> {
        let is_first = self.launched == 0;
        let has_rule = || self.blobs.stripe(&self.bucket).is_ok_and(|stripe| stripe.is_some());
        let is_external = if is_first { has_rule() } else { self.stripe.is_some() };
        let (blobs, len, flow) = (self.blobs.clone(), self.filling.len(), Flow::new(&self.principal, !is_first));
        let (bucket, id) = (self.bucket.clone(), self.id);
        async move { if is_external { Ok(None) } else { blobs.admit_chunk(flow, len, (&bucket, id)).await } }
    }

    /// Room for one more chunk on its way; waits for those before it where there is none. Gives the permit to be
    /// ahead, where the chunk is not the only one.
    async fn room(&mut self) -> Result<Option<OwnedSemaphorePermit>, WriteError> {
        let permits = u32::try_from(1 + self.shards_len().div_ceil(CHUNK_LEN as u64)).unwrap_or(u32::MAX);
        loop {
            if self.flying.is_empty() {
                return Ok(None);
            }
            if self.flying.len() < BODY_CHUNKS_IN_FLIGHT_MAX
                && let Ok(permit) = self.blobs.chunks_ahead.clone().try_acquire_many_owned(permits)
            {
                return Ok(Some(permit));
            }
            self.land().await?;
        }
    }

    /// The memory that a code adds to the full chunk while it is stored.
    fn shards_len(&self) -> u64 {
        match self.blobs.layout(&self.bucket) {
            Ok(Some(layout)) => allocated_len(self.filling.len(), layout.code) as u64,
            Ok(None) | Err(_) => 0,
        }
    }

    /// Waits until the only chunk is stored, or is offered before that. The write path then takes over the rest of the wait.
    async fn leave_in_flight(&mut self) -> Result<(), WriteError> {
        let Some(offer) = self.offer.take().filter(|_| self.launched == 1 && !self.is_aging()) else { return Ok(()) };
        let mut offers = offer.subscribe();
        let offered = async { offers.wait_for(Option::is_some).await.ok()?.clone() };
        let (chunk, holders) = tokio::select! {
            biased;
            landed = self.land() => return landed,
            Some(offered) = offered => offered,
        };
        if let Some((_, flying)) = self.flying.pop_front() {
            let stored = flying.map(|stored| stored.map(drop)).boxed().shared();
            self.blobs.placed.note_in_flight(self.id, InFlight { holders, stored });
            self.chunks.push(chunk);
        }
        Ok(())
    }

    /// Waits for the first chunk on its way.
    async fn land(&mut self) -> Result<(), WriteError> {
        // It stays here until it has arrived: if this future is dropped, the chunk is not forgotten.
        let Some((_, first)) = self.flying.front_mut() else { return Ok(()) };
        let chunk = first.await;
        self.flying.pop_front();
        self.chunks.push(chunk?);
        Ok(())
    }
}

impl Drop for BodyWriter {
    /// What an abandoned body left in the vault is removed right away; the collector would find it later.
    fn drop(&mut self) {
        if self.finished {
            return;
        }
        if self.launched == 0 {
            // The window may have refused the first chunk, or a gateway may have stored it without saying so.
            if self.stripe.is_some() && self.is_delegated {
                self.blobs.abandon(self.id);
            } else if self.stripe.is_some() || self.is_internal {
                self.blobs.placed.forget(self.id);
            }
            return;
        }
        let blobs = self.blobs.clone();
        let (id, placed_at, launched) = (self.id, self.placed_at, self.launched);
        blobs.abandon(id);
        let mut chunks: Vec<(u32, Chunk)> = (0..).zip(core::mem::take(&mut self.chunks)).collect();
        let flying = core::mem::take(&mut self.flying);
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                for (index, chunk) in flying {
                    chunks.extend(chunk.await.ok().map(|chunk| (index, chunk)));
                }
                let shards = blobs.remove_abandoned_shards((id, placed_at), launched).await;
                if let Err(error) = blobs.vault.delete_chunks(id, placed_at, chunks).await.and(shards) {
                    tracing::debug!(%error, "an abandoned body was not removed; garbage collection will remove it");
                }
                blobs.announce_abandoned(id).await;
            });
        }
    }
}

/// Removes the local copy of a chunk that got too few copies. Otherwise retries during an outage would fill the disk, and delay
/// erasures until the copies are collected.
async fn remove_refused(blobs: &Blobs, (placement, placed_at, index): (PlacementId, Timestamp, u32), bytes: Bytes) {
    let Ok(digest) = blocking(move || *blake3::hash(&bytes).as_bytes()).await else { return };
    if let Err(error) = blobs.vault.remove(vec![ChunkName { placement, placed_at, index, digest }]).await {
        tracing::debug!(%error, "a refused chunk was not removed; garbage collection will remove it");
    }
}

fn too_many_chunks() -> WriteError {
    WriteError::Body("it has too many chunks".to_owned())
}

/// Encrypts a chunk where it holds up no other task.
async fn encrypt_chunk(key: Arc<BodyKey>, index: u32, mut bytes: Filling) -> Result<Filling, WriteError> {
    let encrypted = tokio::task::spawn_blocking(move || {
        key.apply(u64::from(index) * CHUNK_LEN as u64, bytes.bytes_mut());
        bytes
    });
    encrypted.await.map_err(|error| WriteError::Body(error.to_string()))
}
