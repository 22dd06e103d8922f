//! Snapshot transfer, for a member whose peers have trimmed the journal records that it needs, and for a node that is
//! about to join.

mod effort;
pub(crate) mod fetch;
pub(crate) mod learner;
mod pieces;
mod pipeline;
pub(crate) mod progress;
mod rows;
mod seed;
pub(crate) mod serve;
mod source;
mod spans;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use store::log::LogFiles;
use store::state::State as _;

use crate::group::state::StateStore;
use crate::host::Host;
use crate::net::Links;
use fetch::Fetcher;
use learner::Learner;
use serve::Snapshots;

/// Both directions of snapshot transfer for one group.
pub(crate) struct Transfer {
    pub(crate) snapshots: Snapshots,
    pub(crate) fetcher: Arc<Fetcher>,
    pub(crate) learner: Arc<Learner>,
    state: Arc<StateStore>,
    state_len: AtomicU64,
}

impl Transfer {
    pub(crate) fn new(host: &Arc<Host>, state: &Arc<StateStore>, log: &Arc<LogFiles>, links: &Arc<Links>) -> Self {
        let fetcher = Arc::new(Fetcher::new(host.clone(), state.clone(), log.clone()));
        let learner = Arc::new(Learner::new(host.clone(), links.clone(), fetcher.clone()));
        let snapshots = Snapshots::new(state.clone(), log.clone());
        Self { snapshots, fetcher, learner, state: state.clone(), state_len: AtomicU64::new(u64::MAX) }
    }

    /// Measures the state, and drops a partial transfer that nobody continues. Blocks.
    pub(crate) fn upkeep(&self) {
        if let Ok(len) = self.state.stored().disk_len() {
            self.state_len.store(len, Ordering::Relaxed);
        }
        self.fetcher.expire();
    }

    /// The bytes of the stored state at the last [`Transfer::upkeep`], and `u64::MAX` before the first.
    pub(crate) fn state_len(&self) -> u64 {
        self.state_len.load(Ordering::Relaxed)
    }
}
