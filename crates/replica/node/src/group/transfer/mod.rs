//! Snapshot transfer, for a member whose peers have trimmed the journal records that it needs, and for a node that is
//! about to join.

mod effort;
pub(crate) mod fetch;
pub(crate) mod learner;
mod pieces;
mod pipeline;
pub(crate) mod serve;
mod source;

use std::sync::Arc;

use store::log::LogFiles;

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
}

impl Transfer {
    pub(crate) fn new(host: &Arc<Host>, state: &Arc<StateStore>, log: &Arc<LogFiles>, links: &Arc<Links>) -> Self {
        let fetcher = Arc::new(Fetcher::new(host.clone(), state.clone(), log.clone()));
        let learner = Arc::new(Learner::new(host.clone(), links.clone(), fetcher.clone()));
        Self { snapshots: Snapshots::new(state.clone(), log.clone()), fetcher, learner }
    }
}
