//! Asks a joining node to fetch a snapshot, and waits until it has one.

use std::time::{Duration, Instant};

use types::ReplicaId;

use super::ABSENT_AFTER;
use crate::error::ChangeError;
use crate::host::Host;
use crate::net::requests::{AskError, Request};
use crate::net::responses::Learned;
use crate::net::{Link, Links};

/// The change fails after this long without progress. A transfer that makes progress may take any time.
const STALLED_AFTER: Duration = Duration::from_secs(30);

/// After this many wasted attempts, work no longer counts as progress. A node whose disk is too small would otherwise
/// fetch and discard the snapshot forever.
const SETBACKS_MAX: u64 = 5;

/// A request may take no longer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits until a node that is to become a member has fetched the state.
pub(super) async fn await_learned(host: &Host, links: &Links, node: ReplicaId) -> Result<(), ChangeError> {
    let began = Instant::now();
    let (mut watch, mut was_linked) = (StallWatch::new(began), false);
    loop {
        host.running()?;
        let link = links.link_to(node);
        was_linked |= link.is_some();
        let reason = match link {
            // It may have joined a moment ago.
            None if !was_linked && began.elapsed() >= ABSENT_AFTER => return Err(ChangeError::Absent(node)),
            None => Some("its link is down".to_owned()),
            Some(link) => match ask(link.as_ref()).await {
                Ok(Learned { is_done: true, fetched, .. }) => {
                    tracing::info!(%node, bytes = fetched, "a new member has received its snapshot");
                    return Ok(());
                }
                Ok(learned) => {
                    watch.observe(&learned, Instant::now());
                    learned.trouble
                }
                Err(error) => Some(error.to_string()),
            },
        };
        if watch.is_stalled(Instant::now()) {
            let reason = reason.unwrap_or_else(|| "no data arrives from the members".to_owned());
            return Err(ChangeError::Stalled { node, fetched: watch.fetched, reason });
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Tells from the reports of a joining node whether its transfer has stalled.
struct StallWatch {
    fetched: u64,
    checked: u64,
    /// Those of earlier changes, which do not count.
    setbacks_before: Option<u64>,
    progressed_at: Instant,
}

impl StallWatch {
    fn new(now: Instant) -> Self {
        Self { fetched: 0, checked: 0, setbacks_before: None, progressed_at: now }
    }

    fn observe(&mut self, learned: &Learned, now: Instant) {
        let (work, setbacks) = ((learned.fetched, learned.checked.unwrap_or(0)), learned.setbacks.unwrap_or(0));
        let is_futile = setbacks.saturating_sub(*self.setbacks_before.get_or_insert(setbacks)) >= SETBACKS_MAX;
        // The counters begin at zero again when the node restarts, so any change is progress.
        if work != (self.fetched, self.checked) && !is_futile {
            self.progressed_at = now;
        }
        (self.fetched, self.checked) = work;
    }

    fn is_stalled(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.progressed_at) >= STALLED_AFTER
    }
}

async fn ask(link: &dyn Link) -> Result<Learned, AskError> {
    Request::learn().send(link, REQUEST_TIMEOUT).await
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second of a day at which the change fails, given the fetched bytes, checks and setbacks of each second.
    fn fails_at(report: impl Fn(u64) -> (u64, Option<u64>, Option<u64>)) -> Option<u64> {
        let start = Instant::now();
        let mut watch = StallWatch::new(start);
        (0..86_400).find(|second| {
            let ((fetched, checked, setbacks), now) = (report(*second), start + Duration::from_secs(*second));
            watch.observe(&Learned { is_done: false, fetched, trouble: None, checked, setbacks }, now);
            watch.is_stalled(now)
        })
    }

    #[test]
    fn a_transfer_that_makes_progress_may_take_any_time() {
        assert_eq!(fails_at(|second| (second / 20, None, None)), None, "an older build that fetches slowly");
        assert_eq!(fails_at(|second| (7, Some(second), Some(100))), None, "verifying, after failed earlier changes");
        assert_eq!(fails_at(|second| (second % 50_000, Some(0), Some(0))), None, "a restart");
    }

    #[test]
    fn a_transfer_fails_when_it_stalls_or_keeps_starting_over() {
        assert_eq!(fails_at(|second| (second.min(1_000), Some(3), Some(0))), Some(1_030));
        assert_eq!(fails_at(|second| (second, Some(0), Some(second / 100))), Some(499 + 30));
    }
}
