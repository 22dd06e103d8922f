//! Watches: every change to the objects under a prefix, exactly once and in ledger order.
//!
//! The log has all changes and is identical at every member, so a position is valid at any member and never expires.
//! A watcher that is behind reads the log's files. Watchers that are up to date share one reader.
//!
//! | file | purpose |
//! | --- | --- |
//! | `change.rs` | decodes a change from an entry and its side record |
//! | `look.rs` | scans the log |
//! | `tail.rs` | the newest changes, shared by all watchers |
//! | `interests.rs` | the index of watchers by bucket and prefix |

mod change;
mod interests;
mod look;
mod tail;

use std::sync::Arc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use ledger::Position;
use ledger::position::{PositionError, Tokens};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use types::Timestamp;
use types::limits::{WATCH_LOOKS_MAX, WATCHERS_MAX};
use types::notify::Cursor;

use crate::error::WriteError;
use crate::group::identity::Identity;
use crate::group::ledger::Ledger;
use crate::group::ledger::demand::Hurry;
use crate::group::readiness::PublishedReadiness;
use crate::host::Host;
use crate::replica::log::Files;
use crate::replica::overlay::Overlay;
use look::{Filter, Found, LookError};
use tail::{Listener, Tail, Taken};

pub use change::{Change, ChangeKind};

/// Entries that are looked through on one turn: others that look through the log get theirs in between.
const LOOK_MAX: u64 = 1 << 18;
/// How long the ledger may take to have what is executed.
const SEAL_TIMEOUT: Duration = Duration::from_secs(10);
/// For each target, one for each of its buckets, and two for the requests that change it.
const TARGET_WATCHERS_MAX: usize = types::notify::TARGETS_MAX * (types::notify::TARGET_BUCKETS_MAX + 2);

/// Where a watch begins.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WatchFrom {
    /// With what is written from now on. Changes of the last moment may be among them.
    Now,
    /// With the first change whose details the ledger keeps.
    Beginning,
    /// Behind what a watch at any node of the group has told up to [`Watch::position`] or [`Watch::position_behind`].
    Position(String),
    /// After a position that [`Watch::cursor`] returned at any node of the group.
    Cursor(Cursor),
    /// With the first change after this time. It continues after a loss, as from a cursor.
    After(Timestamp),
}

/// Why there is no watch, or none any more.
#[derive(Debug, thiserror::Error)]
pub enum WatchError {
    /// There are as many as there may be.
    #[error("watcher limit reached; try again later, or at another node")]
    TooMany,
    /// The position is none of this log.
    #[error("the position cannot be used: {0}")]
    Position(#[from] PositionError),
    /// The position is of a history that the log does not have: the cluster was restored from an older backup.
    #[error(
        "the ledger has a different history at this position: the cluster was restored from an older backup; watch \
         from now or from the beginning"
    )]
    OtherHistory,
    /// The retention has removed changes after the position.
    #[error("the ledger's retention has removed changes after this position; list the objects, and watch from now")]
    Expired,
    /// The ledger has a gap after the position.
    #[error("the ledger has lost changes after this position; list the objects, and watch from now")]
    Lost,
    /// The node has no ledger.
    #[error("this node runs without a ledger, for a benchmark: there is nothing to watch")]
    NoLedger,
    /// The node does not take work.
    #[error(transparent)]
    Node(#[from] WriteError),
    /// The log could not be read.
    #[error("the ledger could not be read: {0}")]
    Read(String),
}

impl From<LookError> for WatchError {
    fn from(error: LookError) -> Self {
        Self::Read(error.to_string())
    }
}

/// A watch of the objects under a prefix.
pub struct Watch {
    watchers: Arc<Watchers>,
    filter: Arc<Filter>,
    tokens: Tokens,
    /// Everything in front of it was told.
    next: Position,
    /// Whether the log here has come to that position, and has it.
    is_proved: bool,
    /// A loss before this index does not end the watch. A notification target continues after any loss, and a watch from
    /// the beginning after those that it was opened with.
    skips_until: u64,
    /// The lost entries that it has skipped since [`Watch::take_skipped`].
    skipped: u64,
    listener: Option<Arc<Listener>>,
    _permit: OwnedSemaphorePermit,
    hurry: Option<Hurry>,
}

/// What all watches of one group share.
pub(crate) struct Watchers {
    host: Arc<Host>,
    origin: String,
    readiness: Arc<PublishedReadiness>,
    overlay: Arc<Overlay>,
    ledger: Arc<Ledger>,
    tail: Arc<Tail>,
    /// One permit per open watch.
    permits: Arc<Semaphore>,
    /// Those of the watches for notification targets, which clients cannot use up.
    target_permits: Arc<Semaphore>,
    /// One permit per scan of the log files.
    looks: Semaphore,
}

impl Watchers {
    pub(crate) fn new(
        host: Arc<Host>,
        identity: &Identity,
        readiness: Arc<PublishedReadiness>,
        overlay: Arc<Overlay>,
        ledger: Arc<Ledger>,
    ) -> Self {
        Self {
            host,
            origin: identity.genesis.origin.clone(),
            readiness,
            overlay,
            ledger,
            tail: Arc::default(),
            permits: Arc::new(Semaphore::new(WATCHERS_MAX)),
            target_permits: Arc::new(Semaphore::new(TARGET_WATCHERS_MAX)),
            looks: Semaphore::new(WATCH_LOOKS_MAX),
        }
    }

    /// The number of open watches.
    pub(crate) fn count(&self) -> usize {
        self.tail.watchers()
    }

    /// Ends all watches and rejects new ones.
    pub(crate) fn close(&self) {
        self.tail.close();
    }

    /// Watches the objects of a bucket whose keys begin with a prefix. Whether there is such a bucket is the caller's question.
    pub(crate) async fn watch(
        self: &Arc<Self>,
        bucket: &str,
        prefix: &str,
        from: WatchFrom,
    ) -> Result<Watch, WatchError> {
        self.open(&self.permits, (bucket, prefix), from).await
    }

    /// Watches all objects, for a notification target.
    pub(crate) async fn watch_for_target(self: &Arc<Self>, from: WatchFrom) -> Result<Watch, WatchError> {
        self.open(&self.target_permits, ("", ""), from).await
    }

    /// Watches a bucket for replication, which must not change how often the members seal and sign.
    pub(crate) async fn watch_for_copy(self: &Arc<Self>, bucket: &str, from: WatchFrom) -> Result<Watch, WatchError> {
        let mut watch = self.open(&self.target_permits, (bucket, ""), from).await?;
        watch.hurry = None;
        Ok(watch)
    }

    /// The end of the ledger, where a watch from now would begin.
    pub(crate) async fn end(&self) -> Result<Cursor, WriteError> {
        if !self.host.config.ledger {
            return Ok(Cursor::default());
        }
        self.sealed().await.map(|Position { index, timestamp }| Cursor { index, timestamp })
    }

    async fn open(
        self: &Arc<Self>,
        permits: &Arc<Semaphore>,
        (bucket, prefix): (&str, &str),
        from: WatchFrom,
    ) -> Result<Watch, WatchError> {
        self.host.running()?;
        if !self.host.config.ledger {
            return Err(WatchError::NoLedger);
        }
        let permit = permits.clone().try_acquire_owned().map_err(|_| WatchError::TooMany)?;
        let (tokens, expired) = (Tokens::new(&self.origin), self.ledger.expired().map_err(WriteError::unreadable)?);
        let gaps_end = self.ledger.gaps_end().map_err(WriteError::unreadable)?;
        let skips_until = match from {
            WatchFrom::Cursor(_) | WatchFrom::After(_) => u64::MAX,
            WatchFrom::Beginning => self.ledger.head().size,
            WatchFrom::Now | WatchFrom::Position(_) => 0,
        };
        let next = match from {
            WatchFrom::Now => self.sealed().await?,
            WatchFrom::Position(token) => {
                tokens.position(&token).map_err(WatchError::from).and_then(|at| self.unexpired(at, false))?
            }
            WatchFrom::Cursor(Cursor { index, timestamp }) if index >= expired => Position { index, timestamp },
            // The retention waits for targets, so only one that was sent back to older events begins here.
            WatchFrom::Cursor(_) => look::position(&self.ledger.log, expired)?,
            WatchFrom::After(time) => {
                let (end, log) = (self.sealed().await?.index, &self.ledger.log);
                let first = Files(log).partition_point(0..end, |entry| entry.order.timestamp <= time);
                let first = first.map_err(|error| WatchError::Read(error.to_string()))?;
                self.unexpired(look::position(log, first)?, true)?
            }
            WatchFrom::Beginning => look::position(&self.ledger.log, expired.max(gaps_end))?,
        };
        // A stream cannot say why it ends, so its client learns of a lost change when it reconnects in front of it.
        if (skips_until..self.ledger.head().size).contains(&next.index)
            && look::look_through(&self.ledger.log, next.index..next.index + 1, None).is_ok_and(|found| found.lost > 0)
        {
            return Err(WatchError::Lost);
        }
        if !self.tail.begin(&self.ledger.log, self.ledger.subscribe()) {
            return Err(self.host.stop_error().into());
        }
        let filter = Arc::new(Filter { bucket: bucket.to_owned(), prefix: prefix.to_owned() });
        let (watchers, listener, is_proved) = (self.clone(), None, false);
        let mut watch = Watch {
            watchers,
            filter,
            tokens,
            next,
            is_proved,
            skips_until,
            skipped: 0,
            listener,
            _permit: permit,
            hurry: Some(self.ledger.demand.hurry()),
        };
        watch.prove(self.ledger.head().size)?;
        Ok(watch)
    }

    fn unexpired(&self, position: Position, skips_gaps: bool) -> Result<Position, WatchError> {
        if !skips_gaps && position.index < self.ledger.gaps_end().map_err(WriteError::unreadable)? {
            return Err(WatchError::Lost);
        }
        let expired = self.ledger.expired().map_err(WriteError::unreadable)?;
        if position.index >= expired { Ok(position) } else { Err(WatchError::Expired) }
    }

    /// Where the log stands once it has all that was executed here before.
    async fn sealed(&self) -> Result<Position, WriteError> {
        let late = |_| WriteError::NotReady("its ledger has not caught up with its cluster".to_owned());
        let signed = self.ledger.wait_signed(self.overlay.newest_timestamp());
        tokio::time::timeout(SEAL_TIMEOUT, signed).await.map(tail::position_of).map_err(late)
    }
}

impl Watch {
    /// The changes that come next, in order; none if there was none for so long. It may be dropped at any time and called again.
    #[boxed]
    pub async fn next(&mut self, patience: Duration) -> Result<Vec<Arc<Change>>, WatchError> {
        let (due, start) = (Instant::now() + patience, self.next.index);
        loop {
            let found = match self.listener.clone() {
                Some(listener) => {
                    // Also when it is due: what was looked through moves the position.
                    let _ = tokio::time::timeout_at(due, listener.heard()).await;
                    self.take(&listener)?
                }
                None => match self.catch_up().await {
                    // The client first gets the position in front of the loss.
                    Err(WatchError::Lost) if self.next.index > start => return Ok(Vec::new()),
                    found => found?,
                },
            };
            let changes = match found {
                Some(found) => {
                    self.advance(found.end)?;
                    found.changes
                }
                None => continue,
            };
            if !changes.is_empty() || Instant::now() >= due {
                return Ok(changes);
            }
        }
    }

    /// Where to go on from, at any node of the group, by whoever has all changes that were given.
    #[must_use]
    pub fn position(&self) -> String {
        self.tokens.token(self.next)
    }

    /// [`Watch::position`] in the form that the replicated state stores.
    #[must_use]
    pub fn cursor(&self) -> Cursor {
        Cursor { index: self.next.index, timestamp: self.next.timestamp }
    }

    /// The position for a client that has all changes up to this one.
    #[must_use]
    pub fn position_behind(&self, change: &Change) -> String {
        self.tokens.token(change.end())
    }

    /// How many lost entries the watch has skipped since the last call.
    pub fn take_skipped(&mut self) -> u64 {
        std::mem::take(&mut self.skipped)
    }

    /// Whether it still reads older parts of the log.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        self.listener.is_none() && self.next.index < self.watchers.ledger.head().size
    }

    /// Why nothing new may be expected here, though there may be elsewhere.
    #[must_use]
    pub fn trouble(&self) -> Option<String> {
        self.watchers.readiness.check().err().map(|error| error.to_string())
    }

    fn take(&mut self, listener: &Arc<Listener>) -> Result<Option<Found>, WatchError> {
        match self.watchers.tail.take(self.next.index, &self.filter, listener) {
            Taken::Changes(found) => Ok(Some(found)),
            Taken::Gone => {
                self.leave();
                Ok(None)
            }
            Taken::Closed => Err(self.watchers.host.stop_error().into()),
        }
    }

    /// Looks through a part of the log, or listens once there is none left.
    async fn catch_up(&mut self) -> Result<Option<Found>, WatchError> {
        let until = match self.watchers.tail.join(self.next.index, &self.filter) {
            Ok(listener) => {
                self.listener = Some(listener);
                return Ok(None);
            }
            Err(until) => until,
        };
        let first = self.next.index;
        let (log, filter) = (self.watchers.ledger.log.clone(), self.filter.clone());
        let turn = self.watchers.looks.acquire().await;
        let look = move || look::look_through(&log, first..until.min(first + LOOK_MAX), Some(&filter));
        let found = tokio::task::spawn_blocking(look).await.map_err(|_| WriteError::Stopping)?;
        drop(turn);
        self.watchers.unexpired(self.next, self.skips_until == u64::MAX)?;
        let found = found?;
        if found.lost > 0 && first >= self.skips_until {
            return Err(WatchError::Lost);
        }
        self.skipped += found.lost;
        Ok(Some(found))
    }

    /// Everything in front of `end` was looked through.
    fn advance(&mut self, end: Position) -> Result<(), WatchError> {
        self.prove(end.index)?;
        if end.index > self.next.index {
            self.next = end;
        }
        Ok(())
    }

    /// A position may come from a node that was ahead: it is compared with the log once that has so many entries.
    fn prove(&mut self, entries: u64) -> Result<(), WatchError> {
        if self.is_proved || entries < self.next.index {
            return Ok(());
        }
        self.is_proved = true;
        let has = look::has(&self.watchers.ledger.log, self.next).map_err(WatchError::from)?;
        if has { Ok(()) } else { Err(WatchError::OtherHistory) }
    }

    fn leave(&mut self) {
        if let Some(listener) = self.listener.take() {
            self.watchers.tail.leave(&self.filter, &listener);
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.leave();
        self.watchers.tail.end();
    }
}
