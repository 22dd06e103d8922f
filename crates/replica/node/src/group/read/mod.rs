//! The read path.
//!
//! A group of one is its own quorum, so its reads are linearizable without a message: a write becomes visible before
//! it is acknowledged. In a larger group, another member may have acknowledged a write that was not executed here
//! yet. `driver::leases` shows that no such write exists while a lease is held; otherwise `barrier` waits for it.

pub(crate) mod barrier;
pub(crate) mod body;
pub(crate) mod buckets;
pub(crate) mod cache;
mod history;
pub(crate) mod local;
pub(crate) mod stale;

use core::fmt;
use std::sync::Arc;

use autopilot::Observer;
use bytes::Bytes;
use catalog::rows::BucketRow;
use types::limits::BUCKETS_KEPT_LEN_MAX;
use types::state::{ReadError, StateRead, Table, Visit};

use crate::group::inbox::Inbox;
use crate::group::ledger::Ledger;
use crate::group::readiness::PublishedReadiness;
use crate::group::state::StateStore;
use crate::host::Host;
use crate::replica::overlay::View;
use cache::ObjectCache;
use driver::leases::Leases;
use stale::FreshSince;

pub use body::BodyStream;
pub use buckets::{BucketCache, Kept};
pub use cache::{CachedObject, Detail, Needs};
pub use stale::{AsOf, Position};

/// The read path of one group, with its caches and leases.
pub(crate) struct Reads {
    host: Arc<Host>,
    readiness: Arc<PublishedReadiness>,
    state: Arc<StateStore>,
    ledger: Arc<Ledger>,
    inbox: Arc<Inbox>,
    /// Leases and pending writes, as the loop publishes them.
    pub(crate) leased: Arc<Leases>,
    observer: Arc<Observer>,
    pub(crate) cache: ObjectCache,
    pub(crate) buckets: BucketCache<BucketRow>,
    fresh_since: FreshSince,
    /// Set if the engine has a leader. Linearizable reads then ask the leader instead of the loop.
    #[cfg(feature = "raft")]
    pub(crate) leader: std::sync::OnceLock<Arc<dyn barrier::ReadIndex>>,
}

impl Reads {
    pub(crate) fn new(
        host: Arc<Host>,
        readiness: Arc<PublishedReadiness>,
        state: Arc<StateStore>,
        ledger: Arc<Ledger>,
        inbox: Arc<Inbox>,
        leased: Arc<Leases>,
        observer: Arc<Observer>,
    ) -> Self {
        Self {
            cache: ObjectCache::new(host.config.object_cache_len),
            buckets: BucketCache::new(BUCKETS_KEPT_LEN_MAX),
            fresh_since: FreshSince::default(),
            #[cfg(feature = "raft")]
            leader: std::sync::OnceLock::new(),
            host,
            readiness,
            state,
            ledger,
            inbox,
            leased,
            observer,
        }
    }
}

/// A view of the whole state at one instant, for `catalog::query`.
pub struct ReadView(View);

impl ReadView {
    pub(crate) fn new(view: View) -> Self {
        Self(view)
    }
}

impl fmt::Debug for ReadView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReadView")
    }
}

impl StateRead for ReadView {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.0.get(table, key)
    }

    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), ReadError> {
        self.0.scan(table, start, end, visit)
    }
}
