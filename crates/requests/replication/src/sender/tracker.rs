//! What a sender knows: which keys are next, and how much of that may be recorded as done. It does no IO.
//!
//! A request whose outcome is unknown may still reach the store after a later one. That includes the last requests of a former
//! sender. Not every store has conditional writes, so the keys that this can affect are looked at once more, a while later.

use std::collections::HashMap;
use std::sync::Arc;

use node::watch::{Change, ChangeKind};
use types::notify::Cursor;
use types::replication::{Authority, Position, Problem, Progress};
use types::{OrderKey, Timestamp};

use super::backlog::{BACKGROUND, Backlog, CHANGES, Work};
use super::cause;
use super::problems::Problems;
use crate::sync::{Cause, Synced};
use crate::walk::Page;

/// Keys that wait in one lane before no more are read. The rest waits in the ledger or the bucket.
const QUEUED_MAX: usize = 256;
/// How long after a success a late request is still expected.
const LATE_NS: u64 = 30_000_000_000;
/// Keys that wait for a second look. Few requests are in flight at a time, and those concern the earliest keys.
const DOUBTS_MAX: usize = 4096;
/// The progress that a comparison is derived from may be this much older than the changes that waited.
const UNRECORDED_NS: u64 = 10_000_000_000;
/// A failure that has lasted this long is reported.
const TROUBLE_AFTER_NS: u64 = 1_000_000_000;

/// How the job of a key has ended.
pub(super) struct Report {
    /// The error is the reason why the key is refused.
    pub(super) result: Result<Synced, String>,
    /// Whether one of its requests has an unknown outcome.
    pub(super) is_in_doubt: bool,
    pub(super) took_ns: u64,
}

#[derive(Clone, Copy)]
pub(super) struct Setting {
    /// Jobs for changes that run at a time.
    pub(super) parallel: usize,
    /// Whether the copy's bucket has the name of its source.
    pub(super) has_same_name: bool,
}

pub(super) struct Tracker {
    setting: Setting,
    /// Whether the copy had no object when this sender began its comparison.
    was_empty: bool,
    /// The recorded progress when the sender began, with the counters since.
    progress: Progress,
    began: Timestamp,
    backlog: Backlog,
    problems: Problems,
    /// Keys to look at again, and when.
    doubts: HashMap<String, (Timestamp, Work)>,
    /// Until when a former sender's requests may arrive. The time is unknown until a request of this one has succeeded.
    handover: Option<Option<Timestamp>>,
    /// How far the ledger is read, and the last change there that a rule covers.
    read: (Cursor, OrderKey),
    /// While the reader is not at the end of the ledger: since when changes may wait there.
    unread_since: Option<Timestamp>,
    /// The number and the start of the comparison's next page.
    next_page: Option<(u64, Arc<Position>)>,
    /// Why the ledger or the next page cannot be read.
    pub(super) troubles: [Option<String>; 2],
    /// Jobs that have written to the store.
    pub(super) writes: u64,
}

impl Tracker {
    /// `progress` has a cursor, and a position if it has a comparison.
    pub(super) fn new(progress: Progress, setting: Setting, has_predecessor: bool, now: Timestamp) -> Self {
        let position = progress.comparison.as_ref().and_then(|comparison| comparison.position.clone());
        Self {
            began: now,
            setting,
            was_empty: false,
            backlog: Backlog::new(setting.parallel),
            problems: Problems::of(&progress),
            doubts: HashMap::new(),
            handover: has_predecessor.then_some(None),
            read: (progress.cursor.unwrap_or_default(), progress.copied),
            unread_since: progress.waiting_since,
            next_page: position.map(|position| (0, Arc::new(position))),
            troubles: Default::default(),
            writes: 0,
            progress,
        }
    }

    pub(super) fn has_space(&self, lane: usize) -> bool {
        self.backlog.queued(lane) < QUEUED_MAX
    }

    /// Takes the covered changes between the last cursor and `end`.
    pub(super) fn add_changes<'a>(&mut self, changes: impl Iterator<Item = &'a Change>, end: Cursor, is_behind: bool) {
        let (from, mut previous) = self.read;
        for change in changes {
            let Some(mut cause) = cause::of(change, &self.progress.basis, self.setting.has_same_name) else { continue };
            // A former sender may have copied an earlier change already.
            cause.is_new &= change.order.timestamp > self.began;
            // Such a write must not release a hold that followed it.
            cause.is_indirect |=
                cause.written.is_some() && self.problems.is_held_after(&change.key, change.order.timestamp);
            let lag = (change.order > previous).then_some((previous, change.order.timestamp));
            let is_exposed = change.kind != ChangeKind::Create;
            self.backlog.add(&change.key, Work { cause, from: Some(from), lag, page: None, is_exposed });
            previous = previous.max(change.order);
        }
        self.read = (end, previous);
        self.unread_since = is_behind.then_some(end.timestamp.max(previous.timestamp));
        self.troubles[CHANGES] = None;
    }

    /// It is unknown whether changes wait in a ledger that cannot be read. Assuming so raises the alert.
    pub(super) fn note_unreadable(&mut self, reason: String, now: Timestamp) {
        self.troubles[CHANGES] = Some(reason);
        self.unread_since.get_or_insert(now);
    }

    pub(super) fn next_page(&self) -> Option<Arc<Position>> {
        self.next_page.as_ref().map(|(_, position)| Arc::clone(position))
    }

    /// Takes the page at [`Tracker::next_page`]. `was_empty` says that the copy had no object when the comparison began.
    pub(super) fn add_page(&mut self, Page { keys, next }: Page, was_empty: bool) {
        let (Some((number, start)), Some(comparison)) = (self.next_page.take(), &self.progress.comparison) else {
            return;
        };
        // The ledger has the later versions.
        for (key, version) in
            keys.into_iter().filter(|(_, it)| it.is_none_or(|it| it.timestamp <= self.progress.compared))
        {
            // A version from before the copy fell behind was copied long ago. If it differs, somebody else has written there.
            let is_old = version.is_some_and(|it| it.timestamp.plus_ns(UNRECORDED_NS) < comparison.waiting_since);
            let cause = Cause {
                written: version.filter(|_| was_empty),
                is_new: was_empty,
                sets_tags: comparison.authority > Authority::Careful,
                ..Cause::of_search(if is_old && comparison.authority == Authority::Normal {
                    Authority::Careful
                } else {
                    comparison.authority
                })
            };
            let page = Some((number, Arc::clone(&start)));
            self.backlog.add(&key, Work { page, ..Work::look(cause) });
        }
        self.next_page = next.map(|position| (number + 1, Arc::new(position)));
        (self.troubles[BACKGROUND], self.was_empty) = (None, was_empty);
    }

    pub(super) fn start(&mut self) -> Option<(String, Cause)> {
        // Until a careful comparison has ended, any object of the copy may turn out to be held.
        let is_searching =
            self.progress.comparison.as_ref().is_some_and(|it| it.authority == Authority::Careful) && !self.was_empty;
        let (key, cause) = self.backlog.start()?;
        let may_hold = is_searching || self.problems.may_hold(&key);
        cause.may_be_held |= may_hold;
        if cause.is_indirect && may_hold {
            cause.authority = Authority::Careful;
        }
        cause.is_held = self.problems.holds(&key);
        cause.authority = self.problems.authority(&key).map_or(cause.authority, |it| it.max(cause.authority));
        Some((key, *cause))
    }

    pub(super) fn note_failure(&mut self, key: &str, reason: String, now: Timestamp) {
        self.backlog.note_failure(key, reason, now);
    }

    pub(super) fn finish(&mut self, key: &str, report: Report, now: Timestamp) {
        let Some(work) = self.backlog.finish(key) else { return };
        let compared = self.progress.comparison.as_ref().filter(|_| work.page.is_some()).map(|it| it.waiting_since);
        let since = work.lag.map(|(_, since)| since).into_iter().chain(compared).fold(now, Ord::min);
        let (reason, is_held, authority) = match report.result {
            Ok(Synced::Held(reason)) => (reason.to_owned(), true, Authority::Careful),
            Err(reason) => (reason, false, work.cause.authority),
            Ok(synced) => return self.succeed(key, synced, (&work, report.is_in_doubt), now),
        };
        self.doubts.remove(key);
        self.problems.add(Problem { key: key.to_owned(), reason, is_held, authority, since }, now, report.took_ns);
    }

    /// Queues the problems and the doubts whose time has come.
    pub(super) fn tick(&mut self, now: Timestamp) {
        for problem in self.problems.due(now) {
            if !self.backlog.contains(&problem.key) {
                self.backlog.add(&problem.key, Work::look(Cause::of_search(problem.authority)));
            }
        }
        for (key, (_, work)) in self.doubts.extract_if(|_, (due, _)| *due <= now) {
            self.backlog.add(&key, work);
        }
    }

    /// What a successor needs to know, and what `status` shows.
    pub(super) fn progress(&mut self, now: Timestamp) -> Progress {
        let works = || self.backlog.works().chain(self.doubts.values().map(|(_, work)| work));
        let cursor = works().filter_map(|work| work.from).min_by_key(|cursor| cursor.index).unwrap_or(self.read.0);
        let oldest = works().filter_map(|work| work.lag).min();
        let page =
            works().filter_map(|work| work.page.as_ref()).chain(&self.next_page).min_by_key(|(number, _)| number);
        let progress = &mut self.progress;
        progress.comparison = progress.comparison.take().zip(page).map(|(mut comparison, (_, start))| {
            comparison.position = Some((**start).clone());
            comparison
        });
        (progress.cursor, progress.copied) = (Some(cursor), oldest.map_or(self.read.1, |(previous, _)| previous));
        progress.waiting_since = oldest.map(|(_, since)| since).or(self.unread_since);
        self.problems.record_in(progress);
        let failure = self.backlog.oldest_failure().filter(|(since, _)| since.plus_ns(TROUBLE_AFTER_NS) <= now);
        progress.trouble = self.troubles.iter().flatten().chain(failure.map(|(_, reason)| reason)).next().cloned();
        progress.clone()
    }

    pub(super) fn needs_sweep(&self, now: Timestamp) -> bool {
        self.progress.comparison.is_none() && self.problems.needs_sweep(self.progress.compared, now)
    }

    fn succeed(&mut self, key: &str, synced: Synced, (work, is_in_doubt): (&Work, bool), now: Timestamp) {
        let has_written = synced != Synced::Unchanged;
        if let Synced::Sent(len) = synced {
            self.progress.objects += 1;
            self.progress.bytes = self.progress.bytes.saturating_add(len);
        }
        self.writes += u64::from(has_written);
        self.problems.resolve(key, has_written);
        let is_exposed = work.is_exposed || (work.page.is_some() && has_written && !work.cause.is_new);
        let is_handover =
            is_exposed && self.handover.as_mut().is_some_and(|end| now < *end.get_or_insert(now.plus_ns(LATE_NS)));
        // A late write is newer than the source by the store's clock, so only the authority of a change can undo it.
        let again = Work {
            from: work.from,
            ..Work::look(Cause {
                written: work.cause.written,
                ..Cause::of(work.cause.authority.min(Authority::Normal))
            })
        };
        if let Some((due, earlier)) = self.doubts.remove(key) {
            self.doubts.insert(key.to_owned(), (due, earlier.merge(again)));
        } else if (is_in_doubt || is_handover) && self.doubts.len() < DOUBTS_MAX {
            self.doubts.insert(key.to_owned(), (now.plus_ns(LATE_NS), again));
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
