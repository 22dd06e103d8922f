//! Shares a node's watches and listening calls among principals. Each keeps a connection open for as long as its client likes.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use s3s::{S3Result, s3_error};
use types::limits::WATCHERS_MAX;

use crate::principal::Principal;

/// One in this many watches is reserved for administrators.
const RESERVED_DIVISOR: usize = 16;

/// Counts one watch until it is dropped.
pub struct WatcherPermit {
    shares: Arc<WatcherShares>,
    identity: String,
}

pub(crate) struct WatcherShares {
    total_max: usize,
    open: Mutex<OpenWatches>,
}

#[derive(Default)]
struct OpenWatches {
    total: usize,
    /// By access key or role, so a new session brings no new share. Anonymous clients have the empty name.
    by_identity: HashMap<String, usize>,
}

impl WatcherShares {
    /// Watches leave a quarter of the connections to other requests.
    pub(crate) fn new(connections_max: usize) -> Self {
        Self { total_max: WATCHERS_MAX.min(connections_max - connections_max / 4), open: Mutex::default() }
    }

    /// A principal that is not an administrator gets another watch only while it has fewer than are free.
    pub(crate) fn admit(self: &Arc<Self>, principal: &Principal) -> S3Result<WatcherPermit> {
        let identity = principal.identity.as_ref().map(|identity| identity.name.clone()).unwrap_or_default();
        let (mut open, max) = (self.open.lock(), self.total_max);
        let (own, free) = (open.by_identity.get(&identity).copied().unwrap_or(0), max - open.total);
        if free == 0 {
            return Err(s3_error!(SlowDown, "Watcher limit ({max}) reached; try another node."));
        }
        if !principal.is_administrator() && own >= free.saturating_sub(max / RESERVED_DIVISOR) {
            return Err(s3_error!(
                SlowDown,
                "The caller has {own} watches, and the rest of this node's {max} are in use or kept for others; try another node."
            ));
        }
        open.total += 1;
        open.by_identity.insert(identity.clone(), own + 1);
        Ok(WatcherPermit { shares: Arc::clone(self), identity })
    }
}

impl Drop for WatcherPermit {
    fn drop(&mut self) {
        let mut open = self.shares.open.lock();
        open.total -= 1;
        if let Some((identity, own @ 2..)) = open.by_identity.remove_entry(&self.identity) {
            open.by_identity.insert(identity, own - 1);
        }
    }
}
