//! Chunks in the local vault, as other members send and ask for them.

use std::ops::Range;

use bodies::chunk::WireChunk;
use bodies::range;
use bytes::Bytes;
use placement::space::Class;
use store::vault::{ChunkName, Vault, VaultError};
use tokio::sync::SemaphorePermit;
use types::limits::CHUNK_LEN;
use types::state::ReadError;
use types::versions::LOGIC_WITH_BLOCK_HASHES;

use super::handle::Blobs;
use crate::error::WriteError;
use crate::host::lifetime::Stopping;
use crate::net::requests::{AskError, Raw, Request};
use crate::net::{Link, RequestFailed};

/// Why a chunk could not be read, fetched or stored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChunkError {
    #[error(transparent)]
    NoSpace(#[from] WriteError),
    #[error(transparent)]
    Vault(#[from] VaultError),
    #[error(transparent)]
    Request(#[from] AskError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Stopping(#[from] Stopping),
    #[error("the bytes do not match the chunk")]
    Mismatch,
    #[error("its body was erased")]
    Erased,
}

impl Blobs {
    /// Writes a verified chunk to the local vault.
    pub(crate) async fn put_chunk(&self, chunk: WireChunk, bytes: Bytes, class: Class) -> Result<(), ChunkError> {
        self.host.metrics.placed(bytes.len());
        let vault = self.hashing_vault().for_class(class);
        let stored = vault.put_chunk(chunk.placement, chunk.placed_at, chunk.index, bytes).await?;
        if stored == chunk.chunk { Ok(()) } else { Err(ChunkError::Mismatch) }
    }

    /// Stores a chunk that another member pushed.
    pub(crate) async fn take_chunk(&self, chunk: WireChunk, bytes: Bytes) -> Result<(), ChunkError> {
        self.host.admit_upload()?;
        let _writing = self.permit_push(chunk)?;
        self.put_chunk(chunk, bytes, Class::Client).await
    }

    /// The bytes of a chunk, for another member.
    pub(crate) async fn give_chunk(&self, chunk: WireChunk) -> Result<Bytes, ChunkError> {
        let found = self.vault.get_tagged(chunk.name(), chunk.chunk.len).await;
        if matches!(found, Err(VaultError::Damaged(_))) {
            self.health.suspect(chunk);
        }
        found.map_err(ChunkError::from)
    }

    /// Whole blocks of a chunk with their proof, for another member.
    pub(crate) async fn give_range(&self, chunk: WireChunk, start: u64, end: u64) -> Result<Bytes, ChunkError> {
        let blocks = usize::try_from(start).ok().zip(usize::try_from(end).ok()).ok_or(ChunkError::Mismatch)?;
        let _permit = self.permit_range_read(chunk).await;
        let found = self.hashing_vault().get_blocks(chunk.name(), chunk.chunk.len, blocks.0..blocks.1).await;
        if matches!(found, Err(VaultError::Damaged(_))) {
            self.health.suspect(chunk);
        }
        found.map(|excerpt| range::prove(&excerpt.hashes, &excerpt.bytes)).map_err(ChunkError::from)
    }

    /// The local vault, which stores the block hashes of full copies if the cluster version allows. A single node runs the newest.
    pub(super) fn hashing_vault(&self) -> Vault {
        let is_allowed = self.is_single_node() || self.membership().logic >= LOGIC_WITH_BLOCK_HASHES;
        self.vault.clone().with_block_hashes(is_allowed)
    }

    /// The local copy of a chunk, or these whole blocks of it.
    pub(super) async fn own_copy(&self, chunk: WireChunk, blocks: Option<Range<usize>>) -> Result<Bytes, VaultError> {
        let (name, len) = (chunk.name(), chunk.chunk.len);
        match blocks {
            Some(blocks) => Ok(Box::pin(self.hashing_vault().get_blocks(name, len, blocks)).await?.bytes),
            None => self.vault.get_tagged(name, len).await,
        }
    }

    /// Waits until a range may be read for another member. Without stored block hashes, that takes the whole chunk.
    pub(super) async fn permit_range_read(&self, chunk: WireChunk) -> Option<SemaphorePermit<'_>> {
        self.range_reads.acquire_many(chunk.chunk.len.min(CHUNK_LEN as u32)).await.ok()
    }

    /// Fetches a chunk from the asker and places it, durably.
    pub(crate) async fn keep_chunk(&self, link: &dyn Link, chunk: WireChunk) -> Result<(), ChunkError> {
        self.host.admit_upload()?;
        let bytes = fetch(link, chunk).await?;
        self.put_chunk(chunk, bytes, Class::Client).await
    }

    /// What a read says of a file. A file that could not be read may be intact, so that is an error: `false` can make a scrub
    /// report a loss, which the operator may then accept for good.
    pub(crate) async fn is_intact(&self, read: Result<Bytes, VaultError>) -> Result<bool, VaultError> {
        match read {
            Ok(_) => Ok(true),
            Err(VaultError::Damaged(_)) => Ok(false),
            Err(VaultError::Missing(_)) => Box::pin(self.vault.check_in_service()).await.map(|()| false),
            Err(error) => Err(error),
        }
    }

    /// On a single node, rewrites a bad copy of a pair from the good one. Returns a result for each bad copy.
    pub(crate) async fn repair_pair(&self, name: ChunkName) -> Vec<Result<(), VaultError>> {
        if !self.is_single_node() {
            return Vec::new();
        }
        let results = Box::pin(self.vault.repair_pair(name)).await;
        for result in &results {
            self.health.count(|counters| counters.damaged_copies += 1);
            match result {
                Ok(()) => {
                    self.health.count(|counters| counters.repaired_copies += 1);
                    tracing::warn!("a damaged copy was replaced by the copy on another disk; check the disks");
                }
                Err(error) => tracing::error!(%error, "a damaged copy cannot be replaced by the copy on another disk"),
            }
        }
        results
    }

    /// Makes sure that the local vault has a good copy. Returns `false` if no source has one, or the body was erased.
    pub(crate) async fn acquire(&self, chunk: WireChunk, class: Class) -> Result<bool, ChunkError> {
        let class = match self.vault.get_named(chunk.name(), chunk.chunk.len).await {
            Ok(_) => return Ok(true),
            // The good copy replaces a file, so it need not stop where repair does.
            Err(VaultError::Damaged(_)) => class.min(Class::Client),
            Err(_) => class,
        };
        self.admit(class, chunk.chunk.len.into())?;
        let Some(bytes) = self.fetch_from_any(chunk).await else { return Ok(false) };
        self.rewrite_chunk(chunk, bytes, class).await
    }
}

/// A chunk as one other member has it, compared with its digest.
pub(super) async fn fetch(link: &dyn Link, chunk: WireChunk) -> Result<Bytes, AskError> {
    let Raw(bytes) = Request::give(chunk).send_untimed(link).await?;
    let (len, expected) = (bytes.len(), chunk.chunk);
    let hashed = bytes.clone();
    let digest = tokio::task::spawn_blocking(move || *blake3::hash(&hashed).as_bytes()).await;
    if len != expected.len as usize || digest.ok() != Some(expected.digest) {
        return Err(RequestFailed("received a different chunk than was requested".to_owned()).into());
    }
    Ok(bytes)
}
