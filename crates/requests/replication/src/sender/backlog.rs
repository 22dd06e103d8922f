//! The keys that wait or are being copied. A key is worked on by one job at a time, and its changes merge while it waits.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use types::notify::Cursor;
use types::replication::Position;
use types::{OrderKey, Timestamp};

use crate::sync::Cause;

/// Why a key must be looked at, and what must not be recorded as done until then.
#[derive(Clone, Debug)]
pub(super) struct Work {
    pub(super) cause: Cause,
    /// Where a successor must read the ledger from.
    pub(super) from: Option<Cursor>,
    /// For changes that are not copied yet: the change before the oldest, and the time of the oldest.
    pub(super) lag: Option<(OrderKey, Timestamp)>,
    /// The number of the comparison's page with this key, and where that page begins.
    pub(super) page: Option<(u64, Arc<Position>)>,
    /// Whether a former sender may have written an earlier state of the key.
    pub(super) is_exposed: bool,
}

impl Work {
    /// Work that holds nothing back.
    pub(super) fn look(cause: Cause) -> Self {
        Self { cause, from: None, lag: None, page: None, is_exposed: false }
    }

    pub(super) fn merge(self, later: Self) -> Self {
        Self {
            cause: self.cause.merge(later.cause),
            from: self.from.into_iter().chain(later.from).min_by_key(|cursor| cursor.index),
            lag: self.lag.into_iter().chain(later.lag).min(),
            page: self.page.or(later.page),
            is_exposed: self.is_exposed || later.is_exposed,
        }
    }

    /// New changes have their own lane, so that a comparison does not delay them.
    fn lane(&self) -> usize {
        if self.lag.is_some() { CHANGES } else { BACKGROUND }
    }
}

pub(super) const CHANGES: usize = 0;
pub(super) const BACKGROUND: usize = 1;

#[derive(Default)]
struct Entry {
    waiting: Option<Work>,
    running: Option<Work>,
    /// Since when the running job fails, and why.
    failure: Option<(Timestamp, String)>,
}

pub(super) struct Backlog {
    entries: HashMap<String, Entry>,
    /// Keys in order of arrival. One that has changed lanes leaves a stale entry behind.
    queues: [VecDeque<String>; 2],
    running: [usize; 2],
    running_max: [usize; 2],
}

impl Backlog {
    pub(super) fn new(parallel: usize) -> Self {
        Self {
            entries: HashMap::new(),
            queues: Default::default(),
            running: [0; 2],
            running_max: [parallel, parallel.div_ceil(2)],
        }
    }

    pub(super) fn add(&mut self, key: &str, work: Work) {
        let entry = self.entries.entry(key.to_owned()).or_default();
        let earlier = entry.waiting.take();
        let queued_in = earlier.as_ref().map(Work::lane);
        let work = match earlier {
            Some(earlier) => earlier.merge(work),
            None => work,
        };
        if entry.running.is_none() && queued_in != Some(work.lane()) {
            self.queues[work.lane()].push_back(key.to_owned());
        }
        entry.waiting = Some(work);
    }

    /// The next job, unless its lane has enough of them.
    pub(super) fn start(&mut self) -> Option<(String, &mut Cause)> {
        let (lane, key) = [CHANGES, BACKGROUND].into_iter().find_map(|lane| Some((lane, self.next_in(lane)?)))?;
        let entry = self.entries.get_mut(&key)?;
        self.running[lane] += 1;
        Some((key, &mut entry.running.insert(entry.waiting.take()?).cause))
    }

    fn next_in(&mut self, lane: usize) -> Option<String> {
        let is_ready =
            |entry: &Entry| entry.running.is_none() && entry.waiting.as_ref().is_some_and(|work| work.lane() == lane);
        let queue = (self.running[lane] < self.running_max[lane]).then_some(&mut self.queues[lane])?;
        std::iter::from_fn(|| queue.pop_front()).find(|key| self.entries.get(key).is_some_and(is_ready))
    }

    /// Ends the job of a key, and returns its work.
    pub(super) fn finish(&mut self, key: &str) -> Option<Work> {
        let Entry { waiting, running, .. } = self.entries.remove(key)?;
        waiting.into_iter().for_each(|work| self.add(key, work));
        running.inspect(|work| self.running[work.lane()] -= 1)
    }

    pub(super) fn note_failure(&mut self, key: &str, reason: String, now: Timestamp) {
        if let Some(entry) = self.entries.get_mut(key) {
            entry.failure = Some((entry.failure.as_ref().map_or(now, |(since, _)| *since), reason));
        }
    }

    /// The failure that has lasted longest, and its beginning.
    pub(super) fn oldest_failure(&self) -> Option<&(Timestamp, String)> {
        self.entries.values().filter_map(|entry| entry.failure.as_ref()).min()
    }

    pub(super) fn contains(&self, key: &str) -> bool {
        self.entries.contains_key(key)
    }

    pub(super) fn queued(&self, lane: usize) -> usize {
        self.queues[lane].len()
    }

    /// All work that is not finished.
    pub(super) fn works(&self) -> impl Iterator<Item = &Work> {
        self.entries.values().flat_map(|entry| entry.running.iter().chain(&entry.waiting))
    }
}
