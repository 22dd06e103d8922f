//! Forms the handovers that this node lacks, or fetches them from other members.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ledger::handover::Handover;
use types::Epoch;

use super::background::AtWork;
use super::job::{Job, Next, Schedule, Step};
use super::runner;
use crate::group::handle::Group;
use crate::group::ledger::Ledger;
use crate::host::lifetime::{Stopping, blocking};
use crate::host::progress;
use crate::net::requests::{Raw, Request};

/// What is missing is looked for this soon after a start or a change, and then ever more rarely.
const PAUSE_MIN: Duration = Duration::from_millis(100);

/// The longest pause between two tries to form a handover.
const FORM_PAUSE_MAX: Duration = Duration::from_secs(3);

/// The longest pause between two tries to fetch one.
const FETCH_PAUSE_MAX: Duration = Duration::from_secs(300);

/// How long an answer may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts the tasks that form and fetch handovers; they end with the node. Two, so that a silent peer holds up no forming.
pub(crate) fn spawn(group: &Arc<Group>) {
    if group.host.config.ledger {
        for (name, fetches) in [("handover-form", false), ("handover-fetch", true)] {
            let new = move || Handovers { fetches, epoch: Epoch(1), pause: Duration::MAX, tried: Instant::now() };
            runner::start(group, name, Schedule::every(PAUSE_MIN).cancellable(), new);
        }
    }
}

struct Handovers {
    fetches: bool,
    epoch: Epoch,
    pause: Duration,
    tried: Instant,
}

impl Job for Handovers {
    async fn step(&mut self, group: &AtWork) -> Step {
        let present = group.members.current().epoch;
        if present != self.epoch {
            (self.epoch, self.pause) = (present, Duration::ZERO);
        }
        if self.tried.elapsed() >= self.pause {
            for epoch in with_ledger(group, Ledger::missing_handovers).await? {
                if self.fetches {
                    fetch(group, epoch).await?;
                } else {
                    with_ledger(group, move |ledger| ledger.keep_handover(epoch, &ledger.form_handover(epoch)?))
                        .await?;
                }
                progress::advance();
            }
            let pause_max = if self.fetches { FETCH_PAUSE_MAX } else { FORM_PAUSE_MAX };
            (self.tried, self.pause) = (Instant::now(), (self.pause * 3 / 2).clamp(PAUSE_MIN, pause_max));
        }
        Ok(Next::Done)
    }
}

async fn fetch(group: &AtWork, epoch: Epoch) -> Result<(), Stopping> {
    let links = group.links.links_to(&group.members.current().members);
    for link in links {
        // Older builds do not know the question.
        let Ok(Raw(text)) = Request::handover(epoch).send(link.as_ref(), REQUEST_TIMEOUT).await else { continue };
        let keep = move |ledger: &Ledger| ledger.keep_handover(epoch, &Handover::from_bytes(&text).ok()?);
        if with_ledger(group, keep).await?.is_some() {
            break;
        }
    }
    Ok(())
}

/// Blocking work with files, which a shutdown waits for.
async fn with_ledger<T: Send + 'static>(
    group: &AtWork,
    work: impl FnOnce(&Ledger) -> T + Send + 'static,
) -> Result<T, Stopping> {
    let group = group.clone();
    blocking(move || work(&group.ledger)).await
}
