//! Makes the pieces that repair has ordered from this member.

use std::time::Duration;

use bodies::chunk::WireChunk;
use placement::layout::Shard;
use placement::space::Class;
use types::ReplicaId;

use super::chunks::{self, ChunkError};
use super::fetch::Whereabouts;
use super::handle::Blobs;
use crate::net::repair::Rebuilt;

/// How long the chosen source may take before the others are asked.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(20);

impl Blobs {
    /// Stores a full copy, from `source` if that member gives it. Returns `false` if nobody has one, or the body was erased.
    pub(crate) async fn copy_from(
        &self,
        chunk: WireChunk,
        source: Option<ReplicaId>,
        class: Class,
    ) -> Result<bool, ChunkError> {
        let link = source.filter(|source| self.links.is_up(*source)).and_then(|source| self.links.link_to(source));
        // A full member must refuse before the chunk crosses the network.
        if let Some(link) = link.filter(|_| self.admit(class, chunk.chunk.len.into()).is_ok())
            && let Ok(Ok(bytes)) = tokio::time::timeout(SOURCE_TIMEOUT, chunks::fetch(link.as_ref(), chunk)).await
        {
            self.health.count(|counters| {
                counters.fetches += 1;
                counters.fetched_bytes += bytes.len() as u64;
            });
            return self.rewrite_chunk(chunk, bytes, class).await;
        }
        self.acquire(chunk, class).await
    }

    /// Reads a chunk, and writes these shards of one code to their members.
    pub(crate) async fn rebuild_shards(
        &self,
        chunk: WireChunk,
        shards: &[Shard],
        whereabouts: &Whereabouts,
        class: Class,
    ) -> Rebuilt {
        let mut rebuilt = Rebuilt { is_readable: true, stored: Vec::new(), failures: Vec::new() };
        if shards.iter().any(|(_, shape)| shape.code() != shards[0].1.code()) {
            rebuilt.failures.push((self.replica, "the shards have different codes".to_owned()));
            return rebuilt;
        }
        let Ok(bytes) = self.read_whole(chunk, whereabouts).await else {
            return Rebuilt { is_readable: false, ..rebuilt };
        };
        match self.rewrite_shards(chunk, shards, bytes, class).await {
            Ok(written) => {
                rebuilt.stored = written.stored.into_iter().map(|(member, shape)| (member, shape.into())).collect();
                rebuilt.failures = written.failures.into_iter().collect();
            }
            Err(error) => rebuilt.failures.push((self.replica, error.to_string())),
        }
        rebuilt
    }
}
