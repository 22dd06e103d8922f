//! Reads a chunk, or whole blocks of it, from shards on the members. Every byte is verified against the chunk's digest,
//! or against a tag that this node made after it had verified the digest.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bodies::chunk::WireChunk;
use bodies::hedge::{Availability, LATE_MIN, Source, hedged, unless_late};
use bodies::{range, shards};
use bytes::Bytes;
use futures::future::{FutureExt as _, join_all, try_join_all};
use futures::stream::{FuturesUnordered, StreamExt as _};
use store::external::Shape;
use store::vault::VaultError;
use types::ReplicaId;

use super::Shard;
use crate::blobs::failures::Failures;
use crate::blobs::handle::Blobs;
use crate::host::lifetime::blocking;
use crate::net::requests::{AskError, Raw, ShardRequest};
use placement::layout::are_enough;

/// The ranks of members count in steps of this length. Within a step, data shards come first, because they need no decoding.
const DISTANCE_STEP_MS: u128 = 10;

impl Blobs {
    /// Reads a range from the data shards of a single node, without joining them. `None` if one is missing or damaged.
    pub(in crate::blobs) async fn read_own_shards(
        &self,
        chunk: WireChunk,
        code: (u8, u8),
        wanted: Range<usize>,
    ) -> Option<Vec<Bytes>> {
        match shards::read_data_shards(&self.vault, chunk, code, wanted, self.tags_shards()).await {
            Ok(parts) => Some(parts),
            Err(VaultError::Missing(_) | VaultError::Offline(_)) => None,
            Err(_) => {
                self.health.suspect(chunk);
                None
            }
        }
    }

    /// Reads from the shards of these that are on reachable members.
    pub(in crate::blobs) async fn read_expected_shards(
        &self,
        chunk: WireChunk,
        blocks: &Option<Range<usize>>,
        mut shards: Vec<Shard>,
        failures: &Failures,
    ) -> Option<Bytes> {
        shards.retain(|(member, _)| self.is_up(*member));
        self.read_shards(chunk, blocks, &shards, failures).await
    }

    /// Asks every node for its shards of a chunk, and reads them. Also returns the shards.
    pub(in crate::blobs) async fn search_shards(
        &self,
        chunk: WireChunk,
        blocks: &Option<Range<usize>>,
        failures: &Failures,
    ) -> Option<(Bytes, Vec<Shard>)> {
        let (codes, membership) = (self.codes(), self.membership());
        // A node that is joining does not know the codes yet.
        if codes.is_empty() && membership.logic < catalog::LOGIC_WITH_MEMBER_CODES && membership.has(self.replica) {
            return None;
        }
        let locate = |node: ReplicaId| {
            let asked = self.ask_holder(node, ShardRequest::locate(chunk, codes.clone()));
            async move { (node, asked.await) }
        };
        let mut asked: FuturesUnordered<_> = self.links.peers().into_iter().chain([self.replica]).map(locate).collect();
        let (mut found, mut tried) = (Vec::new(), 0);
        loop {
            // With enough shards, a silent member is not waited for, unless they turn out to be unreadable.
            let is_ready = found.len() > tried && are_enough(&found);
            let wait = if is_ready { LATE_MIN } else { super::REQUEST_TIMEOUT };
            match tokio::time::timeout(wait, asked.next()).await {
                Ok(Some((node, Ok(located)))) => {
                    found.extend(located.shapes.iter().filter_map(|shape| Some((node, shape.shard()?))));
                    failures.outages.lock().extend(located.outage.map(|outage| format!("member {node}: {outage}")));
                }
                Ok(Some((node, Err(error)))) if membership.has(node) => note_outage(failures, node, &error),
                Ok(Some(_)) => {}
                _ if is_ready => match self.read_shards(chunk, blocks, &found, failures).await {
                    Some(bytes) => return Some((bytes, found)),
                    None => tried = found.len(),
                },
                Err(_) => {}
                Ok(None) => break,
            }
        }
        if !found.is_empty() {
            failures.reasons.lock().push("too few good shards are left".to_owned());
        }
        None
    }

    async fn read_shards(
        &self,
        chunk: WireChunk,
        blocks: &Option<Range<usize>>,
        shards: &[Shard],
        failures: &Failures,
    ) -> Option<Bytes> {
        let mut codes: BTreeMap<(u8, u8), Vec<Shard>> = BTreeMap::new();
        shards.iter().for_each(|shard| codes.entry(shard.1.code()).or_default().push(*shard));
        for mut shards in codes.into_values().filter(|shards| are_enough(shards)) {
            shards.sort_by_cached_key(|(member, shape)| {
                let (availability, rank) = self.source_rank(*member);
                (availability, rank.as_millis() / DISTANCE_STEP_MS, shape.shard >= shape.data, *member != self.replica)
            });
            if let Some(blocks) = blocks
                && let Some(bytes) = self.read_blocks(chunk, blocks, &shards, failures).await
            {
                return Some(bytes);
            }
            if let Some(bytes) = self.decode_shards(chunk, &shards, failures).await {
                return Some(bytes.slice(blocks.clone().unwrap_or(0..bytes.len())));
            }
        }
        None
    }

    /// The whole chunk, from the first shards of one code that arrive.
    async fn decode_shards(&self, chunk: WireChunk, shards: &[Shard], failures: &Failures) -> Option<Bytes> {
        let sources = || shards.iter().map(|shard| self.shard_source(chunk, *shard, None, failures));
        let needed = shards.first()?.1.data.into();
        let first = hedged(&self.hedging.reads, sources().collect(), needed, |one, other| one.0 == other.0).await?;
        let uses_parity = first.iter().any(|(shape, _)| shape.shard >= shape.data);
        self.health.count(|counters| counters.decoded_chunks += u64::from(uses_parity));
        if let Some(bytes) = blocking(move || shards::decode(chunk.chunk, &first)).await.ok()? {
            return Some(bytes);
        }
        tracing::warn!(shard = %chunk.piece(shards[0].1), "shards with valid checksums do not give their chunk");
        let mut all: Vec<_> = join_all(sources().map(|source| source.read)).await.into_iter().flatten().collect();
        let mut seen = BTreeSet::new();
        all.retain(|(shape, _)| seen.insert(*shape));
        blocking(move || shards::decode(chunk.chunk, &all)).await.ok()?
    }

    /// Whole blocks, from the data shards that hold them.
    async fn read_blocks(
        &self,
        chunk: WireChunk,
        blocks: &Range<usize>,
        shards: &[Shard],
        failures: &Failures,
    ) -> Option<Bytes> {
        let ranges = shards::data_ranges(chunk.chunk, shards.first()?.1.code(), blocks);
        let read_part = |(shape, wanted): (Shape, Range<usize>)| async move {
            let holder = shards.iter().find(|shard| shard.1 == shape).ok_or(())?;
            // The other shards stand in for a slow data shard, if enough of them are quick.
            let is_quick = |member: ReplicaId| self.source_rank(member).0 == Availability::Up;
            if !is_quick(holder.0)
                && shards.iter().filter(|shard| is_quick(shard.0)).count() >= usize::from(holder.1.data)
            {
                return Err(());
            }
            let mut source = self.shard_source(chunk, *holder, Some(wanted.clone()), failures);
            source.late_after += self.slow_margin();
            let (_, mut bytes) = unless_late(&self.hedging.reads, source, chunk.chunk.len as usize).await.ok_or(())?;
            Ok::<_, ()>((bytes.split_to(wanted.len()), bytes))
        };
        let parts = try_join_all(ranges.into_iter().map(read_part)).await.ok()?;
        let proof: Vec<&[u8]> =
            [&parts.first()?.1[..]].into_iter().chain(parts.iter().map(|part| &part.0[..])).collect();
        let verified = range::verify(chunk.chunk, blocks, &proof.concat().into());
        if verified.is_none() {
            // The holders have not compared their shards with the checksums, so only this node knows of the damage.
            self.health.suspect(chunk);
        }
        verified
    }

    /// A shard, or a range of it. Either is followed by the block hashes, and has the right length.
    fn shard_source<'a>(
        &'a self,
        chunk: WireChunk,
        (member, shape): Shard,
        range: Option<Range<usize>>,
        failures: &'a Failures,
    ) -> Source<'a, (Shape, Bytes)> {
        let whole_len = shards::stored_len(chunk.chunk, shape);
        let len = range.as_ref().map_or(whole_len, |range| range.len() + range::hashes_len(chunk.chunk));
        let request =
            ShardRequest::give(chunk, shape.into(), range.map(|range| (range.start as u32, range.end as u32)));
        let read = async move {
            let read = self.ask_holder(member, request).await;
            let Raw(bytes) = read.map_err(|error| note_outage(failures, member, &error)).ok()?;
            (bytes.len() == len).then_some((shape, bytes))
        };
        Source::new(
            self.hedging.of(member).reads,
            len,
            self.response_time(member).unwrap_or_default() * 2,
            read.boxed(),
        )
    }
}

fn note_outage(failures: &Failures, member: ReplicaId, error: &AskError) {
    failures.outages.lock().push(format!("member {member}: {error}"));
}
