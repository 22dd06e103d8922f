//! Forms the handovers that this node lacks, or fetches them from other members.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ledger::handover::Handover;
use types::Epoch;

use super::background::AtWork;
use super::job::{Job, JobError, Next, Schedule, Step};
use super::runner;
use crate::group::handle::Group;
use crate::group::ledger::Ledger;
use crate::host::lifetime::{Stopping, blocking};
use crate::host::pacing::Backoff;
use crate::host::progress;
use crate::net::requests::{Raw, Request};

/// What is missing is looked for this soon after a start or a change, and then ever more rarely.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const FORM_RETRY: Backoff = Backoff::new(PAUSE_MIN, Duration::from_secs(3));
const FETCH_RETRY: Backoff = Backoff::new(PAUSE_MIN, Duration::from_secs(300));

/// How long an answer may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts the tasks that form and fetch handovers; they end with the node. Two, so that a silent peer holds up no forming.
pub(crate) fn spawn(group: &Arc<Group>) {
    if group.host.config.ledger {
        for (name, fetches) in [("handover-form", false), ("handover-fetch", true)] {
            let new = move || Handovers { fetches, epoch: Epoch(1), attempts: 0, due: None };
            runner::start(group, name, Schedule::every(PAUSE_MIN).retry(FORM_RETRY).cancellable(), new);
        }
    }
}

struct Handovers {
    fetches: bool,
    epoch: Epoch,
    attempts: u32,
    /// `None` in the first epoch, which has no handover.
    due: Option<Instant>,
}

impl Job for Handovers {
    async fn step(&mut self, group: &AtWork) -> Step {
        let present = group.members.current().epoch;
        if present != self.epoch {
            (self.epoch, self.attempts, self.due) = (present, 0, Some(Instant::now()));
        }
        if self.due.is_some_and(|due| Instant::now() >= due) {
            for epoch in with_ledger(group, Ledger::missing_handovers).await? {
                if self.fetches {
                    fetch(group, epoch).await?;
                } else if let Some(handover) = with_ledger(group, move |ledger| ledger.form_handover(epoch)).await? {
                    keep(group, epoch, handover).await?;
                }
                progress::advance();
            }
            let retry = if self.fetches { FETCH_RETRY } else { FORM_RETRY };
            self.attempts = self.attempts.saturating_add(1);
            self.due = Some(Instant::now() + retry.pause(self.attempts));
        }
        Ok(Next::Done)
    }
}

async fn fetch(group: &AtWork, epoch: Epoch) -> Result<(), JobError> {
    let links = group.links.links_to(&group.members.current().members);
    for link in links {
        // Older builds do not know the question.
        let Ok(Raw(text)) = Request::handover(epoch).send(link.as_ref(), REQUEST_TIMEOUT).await else { continue };
        let Ok(handover) = Handover::from_bytes(&text) else { continue };
        if keep(group, epoch, handover).await? {
            break;
        }
    }
    Ok(())
}

/// Returns whether the handover is valid.
async fn keep(group: &AtWork, epoch: Epoch, handover: Handover) -> Result<bool, JobError> {
    let kept = with_ledger(group, move |ledger| ledger.keep_handover(epoch, &handover)).await?;
    kept.map_err(|error| JobError::unsaved(&format!("the handover of epoch {epoch}"), &error))
}

/// Blocking work with files, which a shutdown waits for.
async fn with_ledger<T: Send + 'static>(
    group: &AtWork,
    work: impl FnOnce(&Ledger) -> T + Send + 'static,
) -> Result<T, Stopping> {
    let group = group.clone();
    blocking(move || work(&group.ledger)).await
}
