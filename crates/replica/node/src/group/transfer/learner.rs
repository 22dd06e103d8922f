//! A joining node fetches most of the state before it becomes a member. It can then serve soon after the change, and
//! the group does not lack its vote for long.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;
use types::limits::SNAPSHOT_PIECE_LEN_MAX;

use super::fetch::{FetchError, Fetcher};
use crate::host::Host;
use crate::net::Links;
use crate::net::responses::Learned;

/// A pass that took no longer leaves little to fetch.
const SHORT_PASS: Duration = Duration::from_secs(2);
/// Passes at a time: under a load that outruns the link none is short.
const PASSES_MAX: u32 = 5;
/// What was fetched is old after so long, and brought up to date when it is asked for.
const FRESH_FOR: Duration = Duration::from_secs(5);
/// How long one answer may take to come: the asker is told how far it is then.
const ANSWER_AFTER: Duration = Duration::from_secs(1);

/// Prefetches a snapshot on a node that is about to become a member.
pub(crate) struct Learner {
    host: Arc<Host>,
    links: Arc<Links>,
    fetcher: Arc<Fetcher>,
    state: Mutex<LearnerState>,
    finished: Notify,
}

#[derive(Default)]
struct LearnerState {
    is_running: bool,
    /// When it was done last.
    done: Option<Instant>,
    trouble: Option<String>,
}

impl Learner {
    pub(crate) fn new(host: Arc<Host>, links: Arc<Links>, fetcher: Arc<Fetcher>) -> Self {
        Self { host, links, fetcher, state: Mutex::default(), finished: Notify::new() }
    }

    /// Starts or continues the prefetch and reports its progress. A member needs none: it has the state, or its core asks for it.
    pub(crate) async fn learn(self: &Arc<Self>, is_member: bool) -> Learned {
        let is_fresh = |state: &LearnerState| state.done.is_some_and(|done| done.elapsed() < FRESH_FOR);
        let finished = self.finished.notified();
        let begins = {
            let mut state = self.state.lock();
            let begins = !is_member && !state.is_running && !is_fresh(&state);
            state.is_running |= begins;
            begins
        };
        if begins {
            let learner = self.clone();
            tokio::spawn(async move {
                let outcome = learner.passes().await;
                let mut state = learner.state.lock();
                state.is_running = false;
                state.done = outcome.is_ok().then(Instant::now);
                state.trouble = outcome.err().map(|error| error.to_string());
                drop(state);
                learner.finished.notify_waiters();
            });
        }
        let is_running = self.state.lock().is_running;
        if is_running {
            // Elapsed: it goes on.
            let _ = tokio::time::timeout(ANSWER_AFTER, finished).await;
        }
        let state = self.state.lock();
        let is_done = is_member || (!state.is_running && is_fresh(&state));
        Learned {
            is_done,
            fetched: self.host.metrics.fetched_state_bytes(),
            trouble: state.trouble.clone(),
            checked: Some(self.fetcher.effort.checked()),
            setbacks: Some(self.fetcher.effort.setbacks()),
        }
    }

    /// Fetches the state, and then what has changed meanwhile.
    async fn passes(&self) -> Result<(), FetchError> {
        for _ in 0..PASSES_MAX {
            let (began, before) = (Instant::now(), self.host.metrics.fetched_state_bytes());
            self.fetcher.fetch_ahead(self.links.nearest_first()).await?;
            // Comparing a large state takes long even if nothing has changed, and another pass would be no shorter.
            let is_small = self.host.metrics.fetched_state_bytes() - before <= SNAPSHOT_PIECE_LEN_MAX as u64;
            if is_small || began.elapsed() <= SHORT_PASS {
                break;
            }
        }
        Ok(())
    }
}
