//! Has the journals trimmed now: for an erasure, to get rid of a damaged segment, or because they grow without writes.

use std::sync::Arc;
use std::time::Duration;

use types::{Op, Timestamp};

use super::background::AtWork;
use super::job::{Job, Next, Schedule, Step};
use super::runner;
use crate::group::handle::Group;
use crate::group::inbox::Event;
use crate::group::write::accept::{Wait, WriteRequest};
use crate::host::progress;
use crate::net::requests::Request;

const TIMEOUT: Duration = Duration::from_secs(5);
const CHECK_EVERY: Duration = Duration::from_secs(10);

pub(super) fn spawn(group: &Arc<Group>) {
    runner::start(group, "journal-growth", Schedule::every(CHECK_EVERY).cancellable(), IdleGrowth::default);
}

/// Renewals of leases fill the journals of a group that only serves reads, and only a command leads to a checkpoint.
#[derive(Default)]
struct IdleGrowth {
    /// The timestamp of the newest command, and the bytes that the journals had taken when this job first saw it.
    executed: Timestamp,
    journal_len: u64,
}

impl Job for IdleGrowth {
    async fn step(&mut self, group: &AtWork) -> Step {
        let (executed, journal_len) = (group.state.overlay.newest_timestamp(), group.host.journal_statistics().len);
        if executed == self.executed {
            if journal_len.saturating_sub(self.journal_len) < group.host.config.checkpoint_len {
                return Ok(Next::Done);
            }
            Box::pin(ask_to_trim(group)).await;
        }
        *self = Self { executed, journal_len };
        Ok(Next::Done)
    }
}

/// A journal is trimmed behind something that came later, which an idle group has not, and once enough members have stored that.
pub(super) async fn ask_to_trim(group: &Arc<Group>) {
    let (principal, request, judged) = (String::new(), None, Vec::new());
    let barrier = WriteRequest { principal, request, op: Op::Barrier, wait: Wait::Included, judged };
    // Where it fails, the next pass asks again.
    let _ = tokio::time::timeout(TIMEOUT, group.writes.write(barrier)).await;
    group.inbox.tell(Event::Store);
    for link in group.links.nearest_first() {
        // Who has an older build refuses, and stores it within a minute.
        runner::once(group, "journal-trim", |_| async move {
            progress::waiting("a member has not responded", Request::store().send_untimed(link.as_ref())).await.is_ok()
        });
    }
}
