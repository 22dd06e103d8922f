//! Whether the disk of the data directory has stalled (`docs/internals/slow-members.md`). `jobs::stall` decides that outside the engine's
//! loop, which such a disk can block. Requests read the decision without a lock.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use store::disk::Outstanding;
use tokio::time::Instant;

use crate::error::WriteError;

/// How often a request that waits for the engine checks for a stall.
const CHECK_EVERY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Stall {
    /// The sealer's writes to the state and the ledger.
    pub(crate) sealing: Outstanding,
    /// The test write of an idle node.
    pub(crate) probing: Outstanding,
    decision: Mutex<Decision>,
    // Copies of the decision, for the paths of requests and of the loop.
    is_refusing: AtomicBool,
    is_paused: AtomicBool,
    is_group_full: AtomicBool,
}

/// What a node does about the state of its disk.
#[derive(Clone, Default)]
pub(crate) struct Decision {
    /// An operation is overdue, or the node still refuses requests after one.
    pub(crate) is_stalled: bool,
    /// Why the node refuses requests, if it does.
    pub(crate) refusal: Option<String>,
    /// The node reads no journal of a peer, because it could not store what it reads.
    pub(crate) is_paused: bool,
    /// So many peers are full that further writes would leave the group without a quorum.
    pub(crate) is_group_full: bool,
    /// The node has been slower than its peers for a long time.
    pub(crate) is_lagging: bool,
}

impl Stall {
    pub(crate) fn publish(&self, decision: Decision) {
        let mut published = self.decision.lock();
        self.is_refusing.store(decision.refusal.is_some(), Ordering::Relaxed);
        self.is_paused.store(decision.is_paused, Ordering::Relaxed);
        self.is_group_full.store(decision.is_group_full, Ordering::Relaxed);
        *published = decision;
    }

    pub(crate) fn decision(&self) -> Decision {
        self.decision.lock().clone()
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused.load(Ordering::Relaxed)
    }

    /// Fails while the node refuses requests because of its disk.
    pub(crate) fn check(&self) -> Result<(), WriteError> {
        if !self.is_refusing.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.decision().refusal.map_or(Ok(()), |reason| Err(WriteError::NotReady(reason)))
    }

    /// Fails while too few members have space for a write that frees none.
    pub(crate) fn check_group_space(&self) -> Result<(), WriteError> {
        if self.is_group_full.load(Ordering::Relaxed) {
            return Err(WriteError::Copies(
                "the disk is full on other members; delete objects or add space".to_owned(),
            ));
        }
        Ok(())
    }

    /// Waits for a response of the engine. Returns `None` after `timeout`, or earlier if the disk stalls.
    pub(crate) async fn wait<F: Future + Unpin>(&self, timeout: Duration, mut response: F) -> Option<F::Output> {
        let (began, mut left) = (Instant::now(), timeout);
        loop {
            if let Ok(response) = tokio::time::timeout(left.min(CHECK_EVERY), &mut response).await {
                return Some(response);
            }
            left = timeout.saturating_sub(began.elapsed());
            if left.is_zero() || self.is_refusing.load(Ordering::Relaxed) {
                return None;
            }
        }
    }
}
