//! Checks this member's state, inline bodies, ledger, journals and small files, and repairs them while it serves.
//!
//! A check runs when the scrub asks for one, and when a read has met damage. Good copies come from the other members or, on a
//! single node, from a backup (`export/repair.rs`). Damage that stops the member is left to `api/rebuild.rs`.

mod journal;
mod ledger;
pub(super) mod mend;
mod start_files;
mod state;

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::background::AtWork;
use super::job::{Job, Next, Schedule, Step};
use super::runner;
use crate::blobs::metadata::{Needs, Supplied};
use crate::group::handle::Group;
use crate::host::pacing::RateLimit;
use crate::net::repair::MetadataReport;

const CHECK_EVERY: Duration = Duration::from_millis(200);
/// Checks that nobody has asked for pause at least this long, and for ten times their duration if damage remains.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// A member with peers tries an unfinished repair again after this time.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// A file that seems damaged is read again after this time, because the node itself may just be replacing it.
const SECOND_LOOK_AFTER: Duration = Duration::from_millis(500);
/// Damaged objects and entries that a report names.
const NAMED_MAX: usize = 10_000;

/// One check with its repairs.
struct Pass {
    group: Arc<Group>,
    supplied: Arc<Supplied>,
    report: MetadataReport,
    needs: Needs,
}

pub(super) fn spawn(group: &Arc<Group>) {
    runner::start(group, "heal", Schedule::every(CHECK_EVERY), || Checks { earliest: Instant::now(), retry_at: None });
}

struct Checks {
    earliest: Instant,
    retry_at: Option<Instant>,
}

impl Job for Checks {
    async fn step(&mut self, group: &AtWork) -> Step {
        let (health, began) = (&group.blobs.health, Instant::now());
        let (ticket, is_asked) = {
            let metadata = health.metadata.lock();
            (metadata.requested, metadata.requested > metadata.done)
        };
        let is_suspect = || group.state.stored().take_suspicion() | group.ledger.log.take_suspicion();
        let is_due = began >= self.earliest && (is_suspect() || self.retry_at.is_some_and(|at| began >= at));
        if !is_asked && !is_due {
            return Ok(Next::Done);
        }
        let supplied = {
            let mut metadata = health.metadata.lock();
            metadata.is_urgent |= is_due;
            Arc::new(core::mem::take(&mut metadata.supplied))
        };
        let mut pass =
            Pass { group: Arc::clone(group), supplied, report: MetadataReport::default(), needs: Needs::default() };
        Box::pin(start_files::heal(&mut pass)).await?;
        Box::pin(journal::heal(&mut pass)).await?;
        Box::pin(state::heal(&mut pass)).await?;
        Box::pin(ledger::heal(&mut pass)).await?;
        group.host.running()?;
        let Pass { report, needs, .. } = pass;
        let is_unrepaired = !report.unrepaired.is_empty();
        let remains = is_unrepaired || report.accepted.is_some();
        if remains {
            // The check itself has met that damage.
            is_suspect();
        }
        self.earliest = Instant::now() + if remains { (began.elapsed() * 10).max(PAUSE_MIN) } else { PAUSE_MIN };
        self.retry_at = (is_unrepaired && !is_single_node(group)).then(|| Instant::now() + RETRY_AFTER);
        health.count(|counters| counters.repaired_metadata += report.repaired);
        log(&report, &health.metadata.lock().report);
        let mut metadata = health.metadata.lock();
        metadata.is_urgent &= metadata.requested > ticket;
        (metadata.done, metadata.report, metadata.needs) = (ticket, report, needs);
        Ok(Next::Done)
    }
}

fn log(report: &MetadataReport, before: &MetadataReport) {
    if report.repaired > 0 {
        tracing::warn!(places = report.repaired, "repaired damage in the data directory; check the disk");
    }
    if !report.unrepaired.is_empty() && report.unrepaired != before.unrepaired {
        let (places, problems) = (report.unrepaired.len(), report.problems.join("; "));
        tracing::error!(places, problems, "files of this node are damaged; `entangle scrub` names the places");
    }
}

fn is_single_node(group: &Group) -> bool {
    group.members.current().members == [group.identity.replica]
}

impl Pass {
    /// Reports the next unrepaired place as unreadable instead of damaged.
    fn next_is_unreadable(&mut self) {
        let report = &mut self.report;
        report.damaged = report.damaged.saturating_sub(1);
        report.unreadable.get_or_insert_default().push(report.unrepaired.len() as u32);
    }

    /// Records damage that is not an object's.
    fn unrepaired(&mut self, what: String) {
        if self.report.unrepaired.len() < NAMED_MAX {
            self.report.unrepaired.push((String::new(), what, String::new(), false));
        }
    }
}

/// Counts what a check reads, and holds it to `repair.rate` unless somebody waits.
struct Meter<'a> {
    group: &'a Group,
    /// The number of the state's directory when the check began.
    state: u32,
    limit: RateLimit,
    bytes: u64,
    /// The bytes that the limit has counted.
    charged: u64,
}

impl<'a> Meter<'a> {
    fn new(group: &'a Group) -> Self {
        let limit = RateLimit::new(Some(group.host.config.storage.rate));
        Self { group, state: group.state.folder().number(), limit, bytes: 0, charged: 0 }
    }

    /// A check keeps a replaced state open. An erasure waits for that state's removal, and so does the space of deleted bodies.
    fn is_awaited(&self) -> bool {
        self.group.state.folder().number() != self.state || self.group.blobs.health.metadata.lock().is_urgent
    }

    /// Returns whether to continue.
    fn add(&mut self, len: u64) -> bool {
        self.bytes += len;
        if self.bytes - self.charged >= 1 << 20 {
            let due = self.limit.charge(self.bytes - std::mem::replace(&mut self.charged, self.bytes));
            let is_paced = || !self.is_awaited() && self.group.host.advance().is_ok();
            while Instant::now() < due && is_paced() {
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        self.group.host.advance().is_ok()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use store::state::State as _;
    use testkit::wait::until;

    use super::Meter;
    use crate::jobs::rewrite::{all_rows, rewrite};
    use crate::{Node, NodeConfig};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_check_that_keeps_a_replaced_state_open_is_not_paced() {
        let folder = tempfile::tempdir().unwrap();
        let node = Node::start(NodeConfig { reserve_len: 0, ..NodeConfig::new(folder.path().join("data")) }).unwrap();
        until(async || node.group().state.stored().applied().unwrap().is_some()).await;
        let meter = Meter::new(node.group());
        assert!(!meter.is_awaited());
        rewrite(node.group(), all_rows).await.unwrap();
        assert!(meter.is_awaited());
        assert!(!Meter::new(node.group()).is_awaited());
        node.shutdown().await;
    }
}
