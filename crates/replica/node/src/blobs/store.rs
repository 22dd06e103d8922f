//! Stores a chunk durably: on the disks of `f + 1` members, as shards on the members, or in the external vaults of its bucket.

use std::sync::Arc;
use std::time::Duration;

use bodies::chunk::WireChunk;
use bodies::range::BlockHashes;
use bytes::Bytes;
use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt as _};
use store::external::{ExternalError, Shape, code};
use store::vault::VaultError;
use types::Timestamp;
use types::limits::PLACEMENT_AGE_NS_MAX;
use types::object::{Chunk, PlacementId};

use super::Blobs;
use super::topology::{Piece, Stripe, copies, has};
use super::vaults::{Handle, VaultFailure};
use crate::error::WriteError;
use crate::host::lifetime::blocking;
use crate::net::requests::{Request, encode};
use crate::net::{Link, RequestFailed};

/// After this time a silent member is passed over for the next one.
const PUSH_TIMEOUT: Duration = Duration::from_secs(120);

impl Blobs {
    /// Returns once the chunk is as safe as its placement requires. Without a `stripe`, the rule of `bucket` says whether
    /// the members store copies or shards.
    pub(super) async fn store(
        &self,
        (stripe, bucket): (Option<&Stripe>, &str),
        (id, placed_at, index): (PlacementId, Timestamp, u32),
        bytes: Bytes,
    ) -> Result<Chunk, WriteError> {
        let layout = if stripe.is_some() { Ok(None) } else { self.layout(bucket) };
        let layout = layout.map_err(|error| WriteError::Body(error.to_string()))?;
        let (hashed, is_coded) = (bytes.clone(), layout.is_some());
        let hash = move || match is_coded.then(|| BlockHashes::of(&hashed)) {
            Some(hashes) => (hashes.digest(&hashed), Some(hashes)),
            None => (*blake3::hash(&hashed).as_bytes(), None),
        };
        let (digest, hashes) = blocking(hash).await.map_err(|_| WriteError::Stopping)?;
        let len = u32::try_from(bytes.len()).map_err(|error| WriteError::Body(error.to_string()))?;
        let chunk = WireChunk::new(id, placed_at, index, Chunk { len, digest });
        match (stripe, layout.zip(hashes)) {
            (Some(stripe), _) => {
                if !Box::pin(store_in_vaults(stripe, chunk, bytes)).await? {
                    // A command may name the body for this long.
                    self.health.survey.lock().distrust(Duration::from_nanos(PLACEMENT_AGE_NS_MAX) * 2);
                }
            }
            (None, Some((layout, hashes))) => {
                let stored = Box::pin(self.store_shards(&layout, chunk, &bytes, hashes)).await?;
                if !layout.is_safe(&[], &stored) {
                    // Repair codes the chunk once all its members and disks work.
                    if layout.is_single_node() {
                        let pair = Box::pin(self.vault.put_pair(chunk.name(), bytes)).await;
                        pair.map_err(|error| WriteError::Copies(error.to_string()))?;
                    } else {
                        self.store_on_members(chunk, bytes).await?;
                    }
                    Box::pin(self.withdraw_shards(chunk, &stored)).await;
                    self.health.count(|counters| counters.uncoded_chunks += 1);
                }
            }
            (None, None) => self.store_on_members(chunk, bytes).await?,
        }
        Ok(chunk.chunk)
    }

    async fn store_on_members(&self, chunk: WireChunk, bytes: Bytes) -> Result<(), WriteError> {
        let local = async {
            self.vault.put_named(chunk.name(), bytes.clone()).await.map_err(|error| match error {
                // With disks, the data directory's figures would mislead.
                VaultError::Full(_) if self.vault.disks().is_empty() => self.host.disk_full(),
                error @ (VaultError::Full(_) | VaultError::NoDisk(_)) => WriteError::Copies(error.to_string()),
                error => WriteError::Body(error.to_string()),
            })
        };
        let membership = self.membership();
        let needed = copies(membership.f, membership.members.len());
        if needed == 1 {
            return local.await;
        }
        let mut others = self.links.links_to(&membership.members).into_iter();
        if membership.logic < catalog::LOGIC_WITH_VAULTS {
            // An older build cannot take a push, and fetches the chunk from this node's disk.
            local.await?;
            return replicate(&mut others, &encode(&Request::keep(chunk).request), needed - 1).await;
        }
        let request = encode(&Request::push(chunk, bytes.clone()).request);
        let (local, pushed) = tokio::join!(local, replicate(&mut others, &request, needed - 1));
        let Err(error) = local else { return pushed };
        // This member's disks may all be out of service while it serves, so one more member takes its copy.
        if pushed.is_ok() && replicate(&mut others, &request, 1).await.is_ok() { Ok(()) } else { Err(error) }
    }
}

/// Sends a request to the first `needed` members, and to the next ones where one fails. They share one encoded copy of it.
async fn replicate(
    others: &mut std::vec::IntoIter<Arc<dyn Link>>,
    request: &Bytes,
    needed: usize,
) -> Result<(), WriteError> {
    let ask = |link: Arc<dyn Link>| {
        let request = request.clone();
        async move {
            let sent = tokio::time::timeout(PUSH_TIMEOUT, link.request(request, 0)).await;
            sent.unwrap_or_else(|_| Err(RequestFailed("no response".to_owned())))
        }
    };
    let mut asked: FuturesUnordered<_> = others.by_ref().take(needed).map(ask).collect();
    let mut kept = 0;
    let mut reason = "no other member can be reached".to_owned();
    while let Some(answer) = asked.next().await {
        match answer {
            Ok(_) => kept += 1,
            Err(error) => {
                reason = error.to_string();
                asked.extend(others.next().map(ask));
            }
        }
        if kept == needed {
            return Ok(());
        }
    }
    Err(WriteError::Copies(format!("{kept} other members have stored it, and {needed} are required: {reason}")))
}

/// Writes the pieces of the rule. Where a vault fails, a spare takes its piece; if the result would still not survive
/// another failure, the working vaults get full copies. Repair restores the rule later. A vault that is only slow has not
/// failed, and one that has failed is not tried again. Returns whether the chunk is stored just as the rule says.
async fn store_in_vaults(stripe: &Stripe, chunk: WireChunk, bytes: Bytes) -> Result<bool, WriteError> {
    let (wanted, spares) = stripe.assign(chunk.placement);
    let mut attempt = Attempt { stripe, wanted, spares, stored: Vec::new(), failures: Vec::new() };
    // A vault that is marked as down may be back, so it is tried before the write is refused.
    while let Some(round) = attempt.next_round(false).or_else(|| attempt.next_round(true)) {
        let failures_before = attempt.failures.len();
        for (piece, result) in round.iter().zip(put_pieces(chunk, &round, &bytes, Some(stripe)).await?) {
            match result {
                Ok(()) => attempt.stored.push(piece.clone()),
                Err(failure) => attempt.failures.push(failure),
            }
        }
        if attempt.failures.len() == failures_before {
            let Attempt { wanted, stored, failures, .. } = &attempt;
            return Ok(failures.is_empty() && wanted.iter().all(|piece| has(stored, piece)));
        }
    }
    if attempt.failures.iter().any(|failure| matches!(failure.source, ExternalError::Stalled(_))) {
        return Err(WriteError::SlowDown("the link to a vault is too slow"));
    }
    attempt.failures.extend(stripe.vaults.iter().filter_map(|vault| vault.outage()));
    let reasons: std::collections::BTreeSet<String> = attempt.failures.iter().map(ToString::to_string).collect();
    Err(WriteError::Vaults(reasons.into_iter().collect::<Vec<_>>().join("; ")))
}

struct Attempt<'a> {
    stripe: &'a Stripe,
    wanted: Vec<Piece>,
    spares: Vec<Arc<Handle>>,
    stored: Vec<Piece>,
    failures: Vec<VaultFailure>,
}

impl Attempt<'_> {
    /// Pieces that make the chunk safe together with the stored ones; `None` if the usable vaults do not suffice.
    fn next_round(&self, tries_down: bool) -> Option<Vec<Piece>> {
        let is_usable = |vault: &Arc<Handle>| {
            (tries_down || vault.trouble().is_none())
                && self.failures.iter().all(|failure| failure.vault != vault.name())
        };
        let is_safe = |round: &[Piece]| self.stripe.is_safe(&[&self.stored[..], round].concat());
        let is_unused = |vault: &&Arc<Handle>| !self.stored.iter().any(|(used, _)| Arc::ptr_eq(used, vault));
        let mut spares = self.spares.iter().filter(is_unused).filter(|vault| is_usable(vault));
        let is_stored = |(vault, shape): &&Piece| {
            self.stored.iter().any(|(used, done)| done == shape && (shape.data > 1 || Arc::ptr_eq(used, vault)))
        };
        let place =
            |(vault, shape): &Piece| Some((if is_usable(vault) { vault } else { spares.next()? }.clone(), *shape));
        let round: Vec<Piece> = self.wanted.iter().filter(|piece| !is_stored(piece)).filter_map(place).collect();
        if is_safe(&round) {
            return Some(round);
        }
        let mut copies = Vec::new();
        let usable = self.stripe.vaults.iter().filter(|vault| is_usable(vault));
        for copy in usable.map(|vault| (vault.clone(), Shape::COPY)).filter(|copy| !has(&self.stored, copy)) {
            copies.push(copy);
            if is_safe(&copies) {
                return Some(copies);
            }
        }
        None
    }
}

/// Encodes a verified chunk and writes these pieces of it concurrently. Returns one result for each. With a `stripe`, does
/// not wait for a hung vault that the stripe can do without.
pub(crate) async fn put_pieces(
    chunk: WireChunk,
    pieces: &[Piece],
    bytes: &Bytes,
    stripe: Option<&Stripe>,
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
        pieces.iter().zip(plain).map(|((vault, shape), plain)| vault.put(chunk, *shape, plain, stripe)).collect();
    Ok(join_all(puts).await)
}
