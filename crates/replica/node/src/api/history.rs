//! Reads and changes the history of buckets: snapshots, times in the window, rollbacks and restores.

use std::sync::Arc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use catalog::history::{self, DiffPage};
use catalog::query;
use placement::space::Class;
use tokio::time::{Instant, sleep};
use types::command::AccessVersion;
use types::history::{Change, HISTORY_KEYS_MAX, HistoryRefusal, Point, Taken};
use types::state::{ReadError, StateRead};
use types::{GroupId, Op, OrderKey, Outcome, Refusal, Timestamp};

use super::Node;
use crate::error::{HistoryError, WriteError};
use crate::group::read::{CachedObject, Needs, ReadView};
use crate::group::write::accept::{Deadline, Wait, WriteRequest};
use crate::group::write::ack::Written;
use crate::host::lifetime::blocking;
use crate::replica::usage::Usage;

/// How long a change waits for a rollback of its bucket to finish.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(10);
const ROLLBACK_POLL: Duration = Duration::from_millis(20);
/// A time that is at most this far ahead is waited for, because a client's "now" is rarely the cluster's.
const CLOCK_TOLERANCE_NS: u64 = 1_000_000_000;

/// Who asks for a change.
#[derive(Clone, Debug, Default)]
pub struct Author {
    /// The access key ID.
    pub principal: String,
    /// The versions of the rules that allowed it. If they have changed, the change is refused with [`Refusal::AccessChanged`].
    pub judged: Vec<AccessVersion>,
    /// The [times of the request](Node::accept_write), which all its commands keep. Without them, each command counts as new.
    pub times: Option<Deadline>,
}

/// What a rollback does to the settings of the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RollbackSettings {
    /// Nothing.
    Keep,
    /// It disables the expiration rules that were put after its target: a rule from a stolen key would delete the objects again.
    /// An undo enables them again.
    DisableLifecycle,
    /// It restores those of its target, which must be a snapshot.
    Restore,
}

/// The result of a rollback.
#[derive(Clone, Debug)]
pub struct RolledBack {
    /// The snapshot of the bucket just before the rollback.
    pub undo: Taken,
    /// The rollback command.
    pub order: OrderKey,
    /// The IDs of the lifecycle rules that were disabled, because they were put after the target.
    pub disabled_rules: Vec<String>,
    /// The settings that got the values of the target back.
    pub restored_settings: Vec<&'static str>,
    /// The settings that have changed since the target, and still differ.
    pub newer_settings: Vec<&'static str>,
}

/// One page of a restore.
#[derive(Clone, Debug)]
pub struct Restoring {
    /// The point to restore from.
    pub at: Point,
    /// The keys to restore.
    pub scope: RestoreScope,
    /// Whether objects that did not exist at the point are deleted.
    pub deletes_newer: bool,
    /// The `next` of the previous page.
    pub after: Option<String>,
}

/// The keys of a restore.
#[derive(Clone, Debug)]
pub enum RestoreScope {
    /// One key.
    Key(String),
    /// All keys with a prefix.
    Prefix(String),
}

/// What one page of a restore changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoredPage {
    /// Objects written.
    pub written: u64,
    /// Objects deleted.
    pub deleted: u64,
    /// The key after which the next page begins, unless this is the last.
    pub next: Option<String>,
}

/// One page of a comparison. `None` stands for the live bucket.
#[derive(Clone, Debug, Default)]
pub struct Comparing {
    /// The first side.
    pub from: Option<Point>,
    /// The second side.
    pub to: Option<Point>,
    /// Only keys with this prefix are compared.
    pub prefix: String,
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// The most differences to return.
    pub max: usize,
}

impl Node {
    /// The versions that only the history of a bucket holds; `None` while the node counts, as for [`Node::usage`].
    #[must_use]
    pub fn retained(&self, bucket: &str) -> Option<Usage> {
        self.group().state.overlay.usage().retained(bucket)
    }

    /// Waits until the local state has every write up to a time, and no further one can be ordered there. A snapshot needs no wait
    /// beyond [`Node::catch_up`].
    #[boxed]
    pub async fn reach_point(&self, point: &Point) -> Result<(), HistoryError> {
        let Point::Time(time) = *point else { return Ok(()) };
        if self.group().ledger.head().cut < time && self.group().state.overlay.newest_timestamp() > time {
            // A later write will close that time soon. A barrier would delay all writes.
            self.catch_up_ledger().await;
        }
        while self.group().ledger.head().cut < time {
            self.wait_for_time(time).await?;
            // Concurrent readers share one barrier.
            let mut barrier = self.running().last_barrier.lock().await;
            if *barrier <= time {
                *barrier = self.propose(&Author::default(), Op::Barrier).await?.order.timestamp;
            }
            if *barrier > time {
                break;
            }
        }
        Ok(())
    }

    /// An object as it was at a point, from the local state: see [`Node::reach_point`].
    pub fn object_at(
        &self,
        bucket: &str,
        key: &str,
        point: &Point,
        needs: &Needs<'_>,
    ) -> Result<Option<Arc<CachedObject>>, HistoryError> {
        self.group().reads.object_at(bucket, key, point, needs)
    }

    /// Fails unless the bucket can be read at a point, by the local state.
    pub fn expect_point(&self, bucket: &str, point: &Point) -> Result<(), HistoryError> {
        self.group().state.read(|rows| position(rows, bucket, point)).map(drop)
    }

    /// A linearizable view in which the bucket can be read at a point, and the position of that point.
    #[boxed]
    pub async fn view_at(&self, bucket: &str, point: &Point) -> Result<(ReadView, OrderKey), HistoryError> {
        self.catch_up(bucket, "").await?;
        self.reach_point(point).await?;
        let view = self.read();
        let position = position(&view, bucket, point)?;
        Ok((view, position))
    }

    /// The keys that differ between two points, or between a point and the live bucket.
    #[boxed]
    pub async fn diff(&self, bucket: &str, comparing: &Comparing) -> Result<DiffPage, HistoryError> {
        for point in comparing.from.iter().chain(&comparing.to) {
            self.reach_point(point).await?;
        }
        let view = self.read_prefix(bucket, &comparing.prefix).await?;
        let (bucket, Comparing { from, to, prefix, after, max }) = (bucket.to_owned(), comparing.clone());
        let compare = move || {
            query::bucket(&view, &bucket)?.ok_or(Refusal::NoSuchBucket)?;
            let side = |point: Option<Point>| point.map(|point| position(&view, &bucket, &point)).transpose();
            let (from, to, after) = (side(from)?, side(to)?, after.as_deref());
            let diff = history::Diff { bucket: &bucket, from, to, prefix: &prefix, after, max };
            Ok(history::diff(&view, &diff)?)
        };
        blocking(compare).await.map_err(|_| WriteError::Stopping)?
    }

    /// Commits a change, and returns when the local state has it. It waits a few seconds for a rollback that is in its way.
    #[boxed]
    pub async fn change_history(&self, author: &Author, bucket: &str, change: Change) -> Result<Written, HistoryError> {
        if let Change::Rollback(Point::Time(time))
        | Change::Recover { at: Point::Time(time), .. }
        | Change::Fork { at: Point::Time(time), .. }
        | Change::Restore { at: Point::Time(time), .. } = change
        {
            self.reach_point(&Point::Time(time)).await?;
        }
        let deadline = Instant::now() + ROLLBACK_TIMEOUT;
        loop {
            match self.propose(author, change.clone().of(bucket)).await {
                Err(HistoryError::Refused(Refusal::History(HistoryRefusal::RollingBack)))
                    if Instant::now() < deadline =>
                {
                    self.wait_for_rollback(bucket, deadline).await?;
                }
                result => return result,
            }
        }
    }

    /// Makes a bucket what it was at a point.
    #[boxed]
    pub async fn roll_back(
        &self,
        author: &Author,
        bucket: &str,
        at: Point,
        settings: RollbackSettings,
    ) -> Result<RolledBack, HistoryError> {
        let (_, target) = self.view_at(bucket, &at).await?;
        let wanted = match &at {
            Point::Snapshot(name) => history::snapshot_settings(&self.read(), bucket, name)?,
            Point::Time(_) => None,
        };
        let restores_settings = settings == RollbackSettings::Restore;
        let (change, newer_than) = match settings {
            RollbackSettings::Keep => (Change::Rollback(at), target),
            _ if self.group_id() == GroupId::ROOT => (Change::Recover { at, restores_settings }, target),
            _ => self.revert_at_root(author, bucket, at, restores_settings).await?,
        };
        let written = self.change_history(author, bucket, change).await?;
        let Outcome::Snapshot(undo) = written.outcome else {
            return Err(WriteError::Failed("a rollback returned no snapshot".to_owned()).into());
        };
        let view = self.read();
        let before = history::snapshot_settings(&view, bucket, &undo.name)?.unwrap_or_default();
        let now = history::current_settings(&view, bucket)?;
        let (mut restored_settings, newer_settings) = match &wanted {
            Some(wanted) => (wanted.differences(&before), wanted.differences(&now)),
            None => (Vec::new(), now.put_after(target)),
        };
        restored_settings.retain(|name| !newer_settings.contains(name));
        let lifecycle = before.lifecycle.filter(|_| settings == RollbackSettings::DisableLifecycle);
        let disabled_rules = lifecycle.map(|mut row| row.disable_if_after(newer_than)).unwrap_or_default();
        Ok(RolledBack { undo, order: written.order, disabled_rules, restored_settings, newer_settings })
    }

    /// Restores one page of keys. Unlike a rollback, a restore is not atomic.
    #[boxed]
    pub async fn restore(
        &self,
        author: &Author,
        bucket: &str,
        restoring: &Restoring,
    ) -> Result<RestoredPage, HistoryError> {
        let (mut keys, next) = self.keys_to_restore(bucket, restoring).await?;
        let mut page = RestoredPage { next, ..RestoredPage::default() };
        while !keys.is_empty() {
            let restore = Change::Restore { at: restoring.at.clone(), keys: keys.clone() };
            let Outcome::Progress(progress) = self.change_history(author, bucket, restore).await?.outcome else {
                return Err(WriteError::Failed("a restore returned no progress".to_owned()).into());
            };
            page.written += u64::from(progress.written);
            page.deleted += u64::from(progress.deleted);
            keys.drain(..keys.len().min(progress.handled as usize));
        }
        Ok(page)
    }

    /// Outside the root, has the root change the settings for a rollback. Returns the change that rolls the objects back, and
    /// [`history::RemoteRollback::newer_than`].
    async fn revert_at_root(
        &self,
        author: &Author,
        bucket: &str,
        at: Point,
        restores_settings: bool,
    ) -> Result<(Change, OrderKey), HistoryError> {
        if self.bucket(bucket)?.is_some_and(|row| row.base().is_some_and(|base| base.source == bucket)) {
            self.wait_for_rollback(bucket, Instant::now() + ROLLBACK_TIMEOUT).await?;
        }
        // Otherwise the root would revert the settings for a rollback that is then refused.
        self.group().host.admit(Class::Move, 0)?;
        let plan = history::remote_rollback(&self.read(), bucket, at, restores_settings, self.cluster_version())??;
        for op in plan.at_root {
            self.propose(author, op).await?;
        }
        Ok((plan.rollback, plan.newer_than))
    }

    async fn keys_to_restore(
        &self,
        bucket: &str,
        Restoring { at, scope, deletes_newer, after }: &Restoring,
    ) -> Result<(Vec<String>, Option<String>), HistoryError> {
        match scope {
            RestoreScope::Key(key) => {
                let (view, position) = self.view_at(bucket, at).await?;
                if !deletes_newer && history::object_at(&view, bucket, key, position)?.is_none() {
                    return Err(Refusal::NoSuchKey.into());
                }
                Ok((vec![key.clone()], None))
            }
            RestoreScope::Prefix(prefix) => {
                let (from, prefix, after) = (Some(at.clone()), prefix.clone(), after.clone());
                let page =
                    self.diff(bucket, &Comparing { from, to: None, prefix, after, max: HISTORY_KEYS_MAX }).await?;
                let wanted = page.entries.into_iter().filter(|entry| *deletes_newer || entry.from.is_some());
                Ok((wanted.map(|entry| entry.key).collect(), page.next))
            }
        }
    }

    async fn wait_for_rollback(&self, bucket: &str, deadline: Instant) -> Result<(), ReadError> {
        loop {
            sleep(ROLLBACK_POLL).await;
            if Instant::now() >= deadline || self.bucket(bucket)?.is_none_or(|row| row.base().is_none()) {
                return Ok(());
            }
        }
    }

    async fn wait_for_time(&self, time: Timestamp) -> Result<(), HistoryError> {
        match time.0.saturating_sub(self.group().host.cluster_clock.now().0) {
            0 => {}
            ahead_ns if ahead_ns <= CLOCK_TOLERANCE_NS => sleep(Duration::from_nanos(ahead_ns)).await,
            _ => return Err(HistoryError::Future),
        }
        Ok(())
    }

    async fn propose(&self, author: &Author, op: Op) -> Result<Written, HistoryError> {
        let Author { principal, judged, times } = author.clone();
        let request = WriteRequest { principal, request: None, op, wait: Wait::Commit, judged };
        let written = self.write_until(request, times).await?;
        match written.outcome {
            Outcome::Refused(refusal) => Err(refusal.into()),
            _ => Ok(written),
        }
    }
}

fn position(state: &dyn StateRead, bucket: &str, point: &Point) -> Result<OrderKey, HistoryError> {
    Ok(history::resolve(state, bucket, point)??)
}
