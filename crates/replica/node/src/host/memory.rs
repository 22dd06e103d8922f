//! The memory budget: its division among caches, queues and connections, and the pool that transfers reserve from.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use types::limits::{CHUNK_LEN, CHUNKS_AHEAD_MAX, INLINE_BODY_LEN_MAX, OVERLAY_LEN_MAX};

use crate::config::NodeConfig;
use crate::error::WriteError;

pub use bodies::chunk::holding;

const MIB: u64 = 1 << 20;
/// The smallest budget.
pub const BUDGET_LEN_MIN: u64 = 256 * MIB;
/// A body up to this length is received into a buffer of this length, instead of one for a whole chunk.
pub(crate) const MEDIUM_BODY_LEN_MAX: usize = 512 * 1024;
/// Set aside for the program, the write buffers of the state, the queues of the journal, and executed commands.
const BASE_LEN: u64 = 96 * MIB;
/// The part of [`BASE_LEN`] that is for executed commands.
const BASE_COMMANDS_LEN: u64 = 16 * MIB;
/// The most that is set aside for executed commands.
const COMMANDS_LEN_MAX: u64 = 512 * MIB;
/// Set aside for each connection: its buffers and a short request or response.
const CONNECTION_LEN: u64 = 96 * 1024;
/// More connections than this are never planned for.
const CONNECTIONS_MAX: u64 = 4096;
/// Garbage collection and repair each track one large body for this much of the budget, which takes up to 300 bytes.
const LEN_PER_TRACKED_BODY: u64 = 4096;
const TRACKED_BODIES_MAX: u64 = 200_000;
/// A rewrite of the state tracks one changed row for this much of the budget, which takes about 100 bytes.
const LEN_PER_CHANGED_ROW: u64 = 512;
const CHANGED_ROWS_MAX: u64 = 1 << 20;
/// The smallest pool. One copy of a large object must fit into the share of uploads.
const POOL_LEN_MIN: u64 = 32 * MIB;
/// How long a request waits for memory before it gets `SlowDown`.
const WAIT_MAX: Duration = Duration::from_secs(10);
const EXHAUSTED: WriteError = WriteError::SlowDown("its memory budget is exhausted");

/// How a budget is divided.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemoryPlan {
    /// Bytes of executed changes that are not sealed yet.
    pub overlay_len: usize,
    /// Bytes of commands between two checkpoints. A member keeps an executed command in memory, for the members that may lack
    /// it, until a quorum has made a checkpoint after it. Twice this is set aside, for the commands that arrive meanwhile.
    pub checkpoint_len: u64,
    /// Client connections.
    pub connections: usize,
    /// Bytes of request documents, such as XML bodies.
    pub documents_len: usize,
    /// Bytes of each cache of decoded bucket configurations.
    pub rules_len: usize,
    /// Chunks that uploads may write ahead, in addition to those that they reserve.
    pub chunks_ahead: usize,
    /// Large bodies that garbage collection remembers, and chunks and owners in one inventory of repair.
    pub tracked_bodies: usize,
    /// Rows that may change while the state is copied.
    pub changed_rows: usize,
    /// Bytes of the pool for uploads and downloads: all that is left.
    pub pool_len: usize,
    /// Whether the caches leave enough for the pool. If not, the pool has its minimum size and the budget is exceeded.
    pub fits: bool,
}

impl MemoryPlan {
    /// Divides `budget_len` bytes, of which the state and object caches take `caches_len`.
    #[must_use]
    pub fn new(budget_len: u64, caches_len: u64) -> Self {
        let overlay = (budget_len / 16).min(OVERLAY_LEN_MAX as u64);
        let commands = (budget_len / 16).clamp(BASE_COMMANDS_LEN, COMMANDS_LEN_MAX);
        let connections = (budget_len / 4 / CONNECTION_LEN).clamp(1, CONNECTIONS_MAX);
        let documents = (budget_len / 32).clamp(12 * MIB, 128 * MIB);
        let rules = (budget_len / 256).min(64 * MIB);
        let chunks_ahead = (budget_len / 64 / CHUNK_LEN as u64).min(CHUNKS_AHEAD_MAX as u64);
        let fixed = BASE_LEN + overlay + connections * CONNECTION_LEN + documents;
        let pool =
            budget_len.saturating_sub(fixed + 2 * rules + chunks_ahead * CHUNK_LEN as u64).saturating_sub(caches_len);
        let size = |len: u64| usize::try_from(len).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS);
        Self {
            overlay_len: size(overlay),
            checkpoint_len: commands / 2,
            connections: size(connections),
            documents_len: size(documents),
            rules_len: size(rules),
            chunks_ahead: size(chunks_ahead),
            tracked_bodies: size((budget_len.max(BUDGET_LEN_MIN) / LEN_PER_TRACKED_BODY).min(TRACKED_BODIES_MAX)),
            changed_rows: size((budget_len.max(BUDGET_LEN_MIN) / LEN_PER_CHANGED_ROW).min(CHANGED_ROWS_MAX)),
            pool_len: size(pool.saturating_sub(commands - BASE_COMMANDS_LEN).max(POOL_LEN_MIN)),
            // Without the commands, so that the cache sizes that earlier releases accepted stay valid.
            fits: pool >= POOL_LEN_MIN,
        }
    }

    /// The default size of the state cache within a budget. It has no upper limit, because the filters and indexes that every
    /// write reads grow with the number of objects.
    #[must_use]
    pub fn state_cache_len(budget_len: u64) -> u64 {
        budget_len / 32
    }

    /// The default size of the object cache within a budget.
    #[must_use]
    pub fn cache_len(budget_len: u64) -> u64 {
        (budget_len / 32).min(64 * MIB)
    }

    /// The part of the pool that large uploads may hold, and likewise large downloads, so that stalled clients of one
    /// kind do not block the other.
    #[must_use]
    pub fn share_len(&self) -> usize {
        self.pool_len / 8 * 5
    }

    /// The part that the sources of copies to other groups may hold: what a whole share leaves of the memory for large transfers.
    /// With more, the sources at two nodes could each hold the memory that the other's copies wait for.
    fn copy_sources_len(&self) -> usize {
        self.large_len() - self.share_len()
    }

    fn large_len(&self) -> usize {
        self.pool_len / 8 * 7
    }
}

/// What memory is reserved for, with the length of the body.
#[derive(Clone, Copy, Debug)]
pub enum Transfer {
    /// Receiving a body.
    Upload(u64),
    /// Sending a body.
    Download(u64),
    /// Reading a stored body and storing it again.
    Copy(u64),
    /// Sending a body to a copy in another group, which reserves its own memory only afterwards.
    CopySource(u64),
}

impl Transfer {
    /// The most bytes that the transfer holds at a time.
    #[must_use]
    pub fn held_len(self) -> u32 {
        let chunk = CHUNK_LEN as u64;
        let len = match self {
            // The body, its command and its journal record.
            Self::Upload(len) | Self::Copy(len) if len <= INLINE_BODY_LEN_MAX as u64 => 3 * len,
            // Its buffer, and the bytes that wait to be hashed.
            Self::Upload(len) if len <= MEDIUM_BODY_LEN_MAX as u64 => MEDIUM_BODY_LEN_MAX as u64 + len,
            // The chunk that is being filled, the one being written, and the bytes that wait to be hashed.
            Self::Upload(len) => chunk + len.min(MIB) + if len > chunk { chunk } else { 0 },
            // The chunk that is being sent, and the next one.
            Self::Download(len) | Self::CopySource(len) => len.min(2 * chunk),
            Self::Copy(len) => u64::from(Self::Upload(len).held_len() + Self::Download(len).held_len()),
        };
        u32::try_from(len).unwrap_or(u32::MAX)
    }

    pub(crate) fn is_large(self) -> bool {
        let (Self::Upload(len) | Self::Download(len) | Self::Copy(len) | Self::CopySource(len)) = self;
        len > INLINE_BODY_LEN_MAX as u64
    }

    /// What an erasure code adds to [`Transfer::held_len`].
    pub(crate) fn shards_len(self, code @ (data, parity): (u8, u8)) -> u64 {
        let chunk = CHUNK_LEN as u64;
        match self {
            // The shards of the chunk that is being written.
            Self::Upload(len) => len.min(chunk) * (u64::from(data) + u64::from(parity)) / u64::from(data.max(1)),
            // The shards of the chunks that are being decoded.
            Self::Download(len) | Self::CopySource(len) => len.min(2 * chunk),
            Self::Copy(len) => Self::Upload(len).shards_len(code) + Self::Download(len).shards_len(code),
        }
    }
}

/// The pool that transfers reserve their buffers from.
pub struct Memory {
    plan: MemoryPlan,
    pool: Arc<Semaphore>,
    /// Large transfers leave an eighth of the pool to small objects.
    large: Arc<Semaphore>,
    uploads: Arc<Semaphore>,
    downloads: Arc<Semaphore>,
    copy_sources: Arc<Semaphore>,
    refusals: AtomicU64,
}

/// Reserved memory, returned to the pool when this is dropped.
#[derive(Debug)]
pub struct Reservation {
    _permits: [Option<OwnedSemaphorePermit>; 3],
}

impl Memory {
    pub(crate) fn new(config: &NodeConfig) -> Self {
        let plan = MemoryPlan::new(config.memory_len, config.state_cache_len.saturating_add(config.object_cache_len));
        let [pool, large, uploads, downloads, copy_sources] =
            [plan.pool_len, plan.large_len(), plan.share_len(), plan.share_len(), plan.copy_sources_len()]
                .map(|len| Arc::new(Semaphore::new(len)));
        Self { plan, pool, large, uploads, downloads, copy_sources, refusals: AtomicU64::new(0) }
    }

    /// How the budget is divided.
    #[must_use]
    pub fn plan(&self) -> &MemoryPlan {
        &self.plan
    }

    /// Reserves memory for a transfer. Requests wait in order of arrival, and get `SlowDown` after ten seconds.
    pub async fn reserve(&self, transfer: Transfer) -> Result<Reservation, WriteError> {
        self.reserve_coded(transfer, None).await
    }

    /// The same for a body that is stored as shards. A transfer that needs more than its share gets all of that.
    pub(crate) async fn reserve_coded(
        &self,
        transfer: Transfer,
        code: Option<(u8, u8)>,
    ) -> Result<Reservation, WriteError> {
        let (share, share_len) = match transfer {
            Transfer::Upload(_) | Transfer::Copy(_) => (&self.uploads, self.plan.share_len()),
            Transfer::Download(_) => (&self.downloads, self.plan.share_len()),
            Transfer::CopySource(_) => (&self.copy_sources, self.plan.copy_sources_len()),
        };
        let (is_large, mut held) = (transfer.is_large(), transfer.held_len());
        if let Some(code) = code {
            let len = (u64::from(held) + transfer.shards_len(code)).min(share_len as u64);
            held = u32::try_from(len).unwrap_or(held);
        }
        if !is_large && let Ok(permit) = Arc::clone(&self.pool).try_acquire_many_owned(held) {
            return Ok(Reservation { _permits: [Some(permit), None, None] });
        }
        let take = |from: &Arc<Semaphore>| Arc::clone(from).acquire_many_owned(held);
        let reserved = async {
            let (share, large) =
                if is_large { (take(share).await.ok(), take(&self.large).await.ok()) } else { (None, None) };
            Reservation { _permits: [take(&self.pool).await.ok(), large, share] }
        };
        Box::pin(tokio::time::timeout(WAIT_MAX, reserved)).await.map_err(|_| self.refuse())
    }

    /// Reserves memory for a download to read further ahead, unless half of the downloads' share would then be taken.
    pub(crate) fn try_reserve_ahead(&self, len: usize) -> Option<Reservation> {
        if self.downloads.available_permits() < self.plan.share_len() / 2 + len {
            return None;
        }
        let take = |from: &Arc<Semaphore>| Arc::clone(from).try_acquire_many_owned(len.try_into().ok()?).ok();
        Some(Reservation { _permits: [take(&self.pool)?, take(&self.large)?, take(&self.downloads)?].map(Some) })
    }

    /// Accounts for a buffer that exists already, so waiting would not help.
    pub fn charge(&self, bytes: Bytes) -> Result<Bytes, WriteError> {
        let len = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let permit = Arc::clone(&self.pool).try_acquire_many_owned(len).map_err(|_| self.refuse())?;
        Ok(holding(bytes, permit))
    }

    /// Bytes of the pool that are reserved now.
    #[must_use]
    pub fn reserved_len(&self) -> u64 {
        (self.plan.pool_len - self.pool.available_permits()) as u64
    }

    /// Requests that were refused for lack of memory since the start.
    #[must_use]
    pub fn refusals(&self) -> u64 {
        self.refusals.load(Ordering::Relaxed)
    }

    fn refuse(&self) -> WriteError {
        self.refusals.fetch_add(1, Ordering::Relaxed);
        EXHAUSTED
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn the_sources_of_copies_leave_memory_for_any_copy() {
        for memory_len in [0, BUDGET_LEN_MIN, 512 * MIB, 2048 * MIB] {
            for (len, code) in [(MIB, None), (64 * MIB, None), (64 * MIB, Some((2, 6)))] {
                let memory = Memory::new(&NodeConfig { memory_len, ..NodeConfig::new("unused") });
                let reserve =
                    |transfer| tokio::task::unconstrained(memory.reserve_coded(transfer, code)).now_or_never();
                let sources: Vec<_> = std::iter::from_fn(|| reserve(Transfer::CopySource(len))).collect();
                assert!(!sources.is_empty(), "{memory_len} {len} {code:?}");
                assert!(matches!(reserve(Transfer::Copy(64 * MIB)), Some(Ok(_))), "{memory_len} {len} {code:?}");
            }
        }
    }
}
