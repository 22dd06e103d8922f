//! The newest changes, read from the log once for all watchers of a node.
//!
//! The only state per watcher is the index of its next change; a slow watcher finds that change in the log later.
//! Without watchers, nothing is read or kept.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ledger::Position;
use parking_lot::Mutex;
use store::log::LogFiles;
use tokio::sync::{Notify, watch};
use types::limits::{WATCH_PIECE_LEN_MAX, WATCH_PIECE_MAX, WATCH_RECENT_LEN_MAX};

use super::change::Change;
use super::interests::Interests;
use super::look::{Filter, Found, look_through};
use crate::replica::seal::Head;

/// Entries that are read one after the other for all; more at once (a state of another member was installed) each watcher looks through
/// by itself.
const FOLLOWED_MAX: u64 = 65_536;
/// No change waits for a listener.
const NOTHING: u64 = u64::MAX;

/// Tells one watcher that there is something for it.
pub(crate) struct Listener {
    /// The index of the first change that it has not taken.
    pending: AtomicU64,
    heard: Notify,
}

impl Listener {
    pub(super) fn new(pending: u64) -> Self {
        Self { pending: AtomicU64::new(pending), heard: Notify::new() }
    }

    /// There is a change for it at this index.
    pub(super) fn hear(&self, index: u64) {
        if self.pending.fetch_min(index, Ordering::AcqRel) == NOTHING {
            self.heard.notify_one();
        }
    }

    /// Returns when something is there for it.
    pub(super) async fn heard(&self) {
        while self.pending.load(Ordering::Acquire) == NOTHING {
            self.heard.notified().await;
        }
    }
}

/// What a listener finds.
pub(super) enum Taken {
    /// All that there was for it up to a position.
    Changes(Found),
    /// What it has not taken yet is not kept any more: it is in the log.
    Gone,
    /// The node ends.
    Closed,
}

/// The newest changes, and who listens.
#[derive(Default)]
pub(crate) struct Tail {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    watchers: usize,
    is_followed: bool,
    is_closed: bool,
    /// `recent` has every change from this entry on, up to `end`.
    from: u64,
    end: Position,
    recent: VecDeque<Arc<Change>>,
    recent_len: usize,
    interests: Interests,
}

impl Tail {
    /// One watcher more; the first one has the log followed. Whether there may be any.
    pub(super) fn begin(self: &Arc<Self>, log: &Arc<LogFiles>, published: watch::Receiver<Head>) -> bool {
        let mut inner = self.inner.lock();
        if inner.is_closed {
            return false;
        }
        inner.watchers += 1;
        if !inner.is_followed {
            inner.is_followed = true;
            inner.restart(position_of(*published.borrow()));
            tokio::spawn(follow(self.clone(), log.clone(), published));
        }
        true
    }

    /// One less.
    pub(super) fn end(&self) {
        self.inner.lock().watchers -= 1;
    }

    /// How many there are.
    pub(crate) fn watchers(&self) -> usize {
        self.inner.lock().watchers
    }

    /// Listens from an entry on. The error is the entry up to which the log itself has to be looked through first.
    pub(super) fn join(&self, from: u64, filter: &Filter) -> Result<Arc<Listener>, u64> {
        let mut inner = self.inner.lock();
        if from < inner.from && !inner.is_closed {
            return Err(inner.from);
        }
        let listener = Arc::new(Listener::new(from));
        inner.interests.add(filter, listener.clone());
        Ok(listener)
    }

    /// Listens no more.
    pub(super) fn leave(&self, filter: &Filter, listener: &Arc<Listener>) {
        self.inner.lock().interests.remove(filter, listener);
    }

    /// Takes what there is for a listener that has everything in front of `from`.
    pub(super) fn take(&self, from: u64, filter: &Filter, listener: &Listener) -> Taken {
        let inner = self.inner.lock();
        if inner.is_closed {
            return Taken::Closed;
        }
        // What comes later waits for the lock, so nothing is missed between the two.
        let pending = listener.pending.swap(NOTHING, Ordering::AcqRel);
        let mut found = Found { changes: Vec::new(), end: inner.end, lost: 0 };
        if pending == NOTHING {
            return Taken::Changes(found);
        }
        let start = pending.max(from);
        if start < inner.from {
            return Taken::Gone;
        }
        let (first, mut len) = (inner.recent.partition_point(|change| change.index < start), 0);
        for change in inner.recent.range(first..).filter(|change| filter.takes(&change.bucket, &change.key)) {
            if found.changes.len() == WATCH_PIECE_MAX || len >= WATCH_PIECE_LEN_MAX {
                // The rest on the next turn.
                listener.pending.store(change.index, Ordering::Release);
                break;
            }
            len += change.memory_len();
            found.end = change.end();
            found.changes.push(change.clone());
        }
        if listener.pending.load(Ordering::Acquire) == NOTHING {
            found.end = inner.end;
        }
        Taken::Changes(found)
    }

    /// Ends all watchers, and lets none begin.
    pub(crate) fn close(&self) {
        let mut inner = self.inner.lock();
        inner.is_closed = true;
        inner.interests.each(|listener| listener.hear(0));
    }

    /// Keeps what was found, and tells whom it is for.
    fn add(&self, found: Found) {
        let mut inner = self.inner.lock();
        for change in found.changes {
            inner.interests.tell(&change);
            inner.recent_len += change.memory_len();
            inner.recent.push_back(change);
        }
        inner.end = found.end;
        while inner.recent_len > WATCH_RECENT_LEN_MAX
            && let Some(oldest) = inner.recent.pop_front()
        {
            inner.recent_len -= oldest.memory_len();
            inner.from = oldest.index + 1;
        }
    }

    /// Goes on from a later head; whoever listens has to look through the log up to there.
    fn skip_to(&self, head: Position) {
        let mut inner = self.inner.lock();
        let missed = inner.end.index;
        inner.restart(head);
        inner.interests.each(|listener| listener.hear(missed));
    }

    fn next(&self) -> u64 {
        self.inner.lock().end.index
    }

    /// Stops following once nobody listens.
    fn rest(&self) -> bool {
        let mut inner = self.inner.lock();
        if inner.watchers == 0 {
            inner.is_followed = false;
            inner.restart(Position::default());
        }
        !inner.is_followed
    }
}

impl Inner {
    /// Keeps changes from here on.
    fn restart(&mut self, end: Position) {
        (self.from, self.end) = (end.index, end);
        (self.recent, self.recent_len) = (VecDeque::new(), 0);
    }
}

/// Where a head ends: its last entry is that of a block, at the cut.
pub(super) fn position_of(head: Head) -> Position {
    Position { index: head.size, timestamp: head.cut }
}

/// Reads the changes under every new head, until nobody wants them.
async fn follow(tail: Arc<Tail>, log: Arc<LogFiles>, mut published: watch::Receiver<Head>) {
    loop {
        let head = *published.borrow_and_update();
        if head.size.saturating_sub(tail.next()) > FOLLOWED_MAX {
            tail.skip_to(position_of(head));
        }
        let (to, from) = (tail.clone(), log.clone());
        let read = tokio::task::spawn_blocking(move || {
            while to.next() < head.size {
                match look_through(&from, to.next()..head.size, None) {
                    Ok(found) if found.lost == 0 => to.add(found),
                    // Each watcher then reads these entries itself, and learns of the error or the loss.
                    _ => to.skip_to(position_of(head)),
                }
            }
        });
        if read.await.is_err() {
            return tail.close();
        }
        // An error: the node is gone.
        if published.changed().await.is_err() || tail.rest() {
            return;
        }
    }
}
