//! Transfers the large bodies that members delegate to this gateway. `s3wire::delegation` has the protocol.

mod download;

mod upload;

use std::sync::Arc;
use std::time::Duration;

use bodies::direct::DirectVaults;
use s3s::{S3Result, s3_error};
use s3wire::delegation::Offer;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use types::limits::CHUNK_LEN;

/// Chunks of one body that a gateway transfers at once.
const WINDOW: usize = 2;
/// Memory for a chunk, in multiples of its length: the chunk, its shards, and their encrypted form.
const COPIES: usize = 3;
/// Time that a job waits for memory before its request gets `SlowDown`.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(10);

/// What a gateway needs to carry out jobs.
pub(crate) struct Worker {
    /// `None` if only the members access the vaults.
    pub(crate) vaults: Option<Arc<DirectVaults>>,
    /// A permit for each byte.
    memory: Arc<Semaphore>,
}

impl Worker {
    pub(crate) fn new(vaults: Option<Arc<DirectVaults>>, memory_len: usize) -> Self {
        Self { vaults, memory: Arc::new(Semaphore::new(memory_len.min(Semaphore::MAX_PERMITS))) }
    }

    /// Offers to handle the body of one request. A gateway that is short of memory leaves bodies to the members.
    pub(crate) fn offer(&self) -> Option<Offer> {
        let mut id = [0; 16];
        aws_lc_rs::rand::fill(&mut id).ok()?;
        let has_memory = self.memory.available_permits() >= COPIES * (WINDOW + 1) * CHUNK_LEN;
        has_memory.then_some(Offer { id, has_vaults: self.vaults.is_some(), reports_signatures: true })
    }

    /// Reserves memory for a body of `len` bytes, of which `chunks` chunks are held at a time.
    async fn reserve(&self, len: u64, chunks: usize) -> S3Result<OwnedSemaphorePermit> {
        let held = u32::try_from(len.min((chunks * CHUNK_LEN) as u64) * COPIES as u64).unwrap_or(u32::MAX);
        let reserved = tokio::time::timeout(MEMORY_TIMEOUT, Arc::clone(&self.memory).acquire_many_owned(held)).await;
        reserved.ok().and_then(Result::ok).ok_or_else(|| s3_error!(SlowDown, "Please reduce your request rate."))
    }
}
