//! The replicated state of targets. The crate `events` delivers notifications, and `replication` copies buckets.

use async_recursion::async_recursion as boxed;
use catalog::notify::{self, TargetRow};
use types::notify::{Notify, Progress};
use types::state::{ReadError, StateRead};
use types::{Op, Outcome, Timestamp};

use super::Node;
use crate::error::WriteError;
use crate::group::watch::{Watch, WatchError, WatchFrom};
use crate::net::responses::Fitness;

impl Node {
    /// The notification targets and their progress, as far as this node knows.
    pub fn targets(&self) -> Result<Vec<(TargetRow, Progress)>, ReadError> {
        self.group().state.read(|rows| {
            let with_progress = |row: TargetRow| {
                let progress = notify::progress(rows, &row.target.name)?;
                Ok((row, progress.unwrap_or_default()))
            };
            notify::targets(rows)?.into_iter().filter(|row| row.target.store.is_none()).map(with_progress).collect()
        })
    }

    /// The progress of one target; `None` if it does not exist.
    pub fn target_progress(&self, name: &str) -> Result<Option<Progress>, ReadError> {
        self.group().state.read(|rows| notify::progress(rows, name))
    }

    /// Changes a target or its progress; durable when it returns.
    #[boxed]
    pub async fn notify(&self, principal: &str, change: Notify) -> Result<Outcome, WriteError> {
        self.group().writes.execute(principal, Op::Notify(Box::new(change))).await
    }

    /// Watches all objects for a target. It does not count towards the limit of clients' watches.
    #[boxed]
    pub async fn watch_for_target(&self, from: WatchFrom) -> Result<Watch, WatchError> {
        self.group().watchers.watch_for_target(from).await
    }

    /// Watches a bucket for its copy in another store. Changes come a moment later, because the ledger does not hurry for it.
    #[boxed]
    pub async fn watch_for_copy(&self, bucket: &str, from: WatchFrom) -> Result<Watch, WatchError> {
        self.group().watchers.watch_for_copy(bucket, from).await
    }

    /// Reads single rows of the local state. Unlike [`Node::read`] it takes no snapshot, so they may be of different instants.
    pub fn read_rows<T>(&self, read: impl FnOnce(&dyn StateRead) -> Result<T, ReadError>) -> Result<T, ReadError> {
        self.group().state.read(|rows| read(rows))
    }

    /// Fails in a restored group while the bucket may have moved to a group that has not reported.
    pub fn ensure_unmoved(&self, bucket: &str) -> Result<(), WriteError> {
        self.group().cluster.ensure_unmoved(bucket)
    }

    /// Whether this node is ready, on duty and not quarantined. Two members may both believe so for a while.
    #[must_use]
    pub fn is_sender_of_events(&self) -> bool {
        self.group().duty.is_mine() && self.ready().is_ok() && !self.is_quarantined()
    }

    /// Why the progress in [`Node::targets`] may be out of date, so that events may wait without a recorded lag.
    #[must_use]
    pub fn stale_progress_reason(&self) -> Option<&'static str> {
        let group = self.group();
        if group.readiness.check().is_err() {
            return Some("this node is not up to date with its cluster");
        }
        if self.is_quarantined() {
            return Some("this restored copy is in quarantine, and sends no events until `entangle cluster release`");
        }
        match group.duty.holder().map(|holder| group.duty.fitness_of(holder)) {
            Some(Fitness::Ready | Fitness::Slow) => None,
            Some(Fitness::DiskFull) => Some("the member that sends events has no free space to record its progress"),
            _ => Some("no member is ready to send events"),
        }
    }

    /// The cluster time.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.group().host.cluster_clock.now()
    }
}
