//! Searches the ledger for the entries of objects that are being erased, and proposes that they be forgotten.
//!
//! The member on duty runs this job. Correctness does not depend on that: the log is identical at
//! all members, and a duplicate proposal is refused. If the member stops half-way, the next one finishes.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use catalog::query::{self, Erasing};
use ledger::Entry;
use ledger::side::names;
use parking_lot::Mutex;
use store::log::{LogError, LogFiles};
use store::state::FjallState;
use types::archive::inherited_base;
use types::command::{Erase, Told};
use types::fact::FactKind;
use types::limits::{ERASE_ENTRIES_MAX, RETRY_WINDOW_NS};
use types::state::{ReadError, StateRead as _, Table};
use types::{GroupId, Op, OrderKey, Outcome, Timestamp};

use super::Progress;
use super::error::EraseError;
use crate::group::handle::Group;
use crate::group::write::accept::{Wait, WriteRequest};
use crate::host::lifetime::blocking;
use crate::host::pacing::Backoff;
use crate::host::progress;
use crate::jobs::background::AtWork;
use crate::jobs::job::{Job, Next, Schedule, Step};
use crate::jobs::runner;
use crate::replica::log::Files;

/// How often it is looked whether an object is being erased.
const EVERY: Duration = Duration::from_millis(500);
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(16));
/// Objects for which the ledger is looked through together.
const TOGETHER_MAX: usize = 1000;
/// By so much the clock by which a body was placed may be ahead of the order, in ns.
const SKEW_NS: u64 = 1_000_000_000;

pub(super) fn spawn(group: &Arc<Group>, progress: Arc<Mutex<Progress>>) {
    let new = move || Searches { progress: progress.clone(), interrupted: None };
    runner::start(group, "erase-search", Schedule::every(EVERY).on_duty().retry(RETRY), new);
}

struct Searches {
    progress: Arc<Mutex<Progress>>,
    interrupted: Option<Search>,
}

impl Job for Searches {
    async fn step(&mut self, group: &AtWork) -> Step {
        let passed = pass(group, &mut self.interrupted).await;
        self.progress.lock().search_failure = passed.as_ref().err().map(ToString::to_string);
        passed.map(|()| Next::Done).map_err(|error| error.for_runner(group))
    }
}

/// A member that is off duty has no failure to report.
impl Drop for Searches {
    fn drop(&mut self) {
        self.progress.lock().search_failure = None;
    }
}

/// A search for several objects. After an error it resumes at `next`.
struct Search {
    objects: Vec<Erasing>,
    found: Vec<Found>,
    /// Where in the archive the ledger begins that is being searched: 0 for the group's own.
    base: u64,
    next: u64,
    /// Entries to search. They include everything that was ordered before the erasures.
    size: u64,
}

impl Search {
    fn begin(group: &Group) -> Result<Self, ReadError> {
        let head = group.ledger.head();
        let mut objects = query::erasing(group.state.stored_owned().as_ref(), TOGETHER_MAX)?;
        objects.retain(|object| object.erasure.timestamp <= head.cut);
        Ok(Self { found: vec![Found::default(); objects.len()], objects, base: 0, next: 0, size: head.size })
    }
}

async fn pass(group: &Arc<Group>, interrupted: &mut Option<Search>) -> Result<(), EraseError> {
    let mut current = interrupted.take().map_or_else(|| Search::begin(group), Ok)?;
    if current.objects.is_empty() {
        return Ok(());
    }
    let searching = group.clone();
    let work = move || (search_all(&searching, &mut current), current);
    let (result, current) = blocking(work).await.map_err(|_| EraseError::Stopping)?;
    let Search { objects, found, .. } = interrupted.insert(current);
    result?;
    let unlisted = with_unlisted_keys(group.state.stored_owned().as_ref(), group.identity.group)?;
    for (object, found) in objects.iter().zip(found) {
        if let Some(newest) = unlisted.iter().filter(|order| **order < object.erasure).max() {
            found.outcomes_until = found.outcomes_until.max(newest.timestamp.plus_ns(RETRY_WINDOW_NS));
        }
        // Another member may have been first: then the name is not to be told once more.
        let is_open = group.state.read(|rows| query::erasing(rows, usize::MAX).map(|open| open.contains(object)));
        if !is_open? {
            continue;
        }
        progress::advance();
        order(group, object, found).await?;
    }
    *interrupted = None;
    Ok(())
}

/// The requests whose hashes are kept for retries, and may cover an erased key although no entry says so. An aborted transaction has
/// a single entry, a compared key has none, and the entries of a request from before a move are in another group's ledger.
fn with_unlisted_keys(state: &FjallState, here: GroupId) -> Result<Vec<OrderKey>, ReadError> {
    let (mut found, mut failed) = (Vec::new(), None);
    state.scan(Table::Retry, b"", b"", &mut |_, value| match catalog::retry_with_unlisted_keys(value, here) {
        Ok(kept) => {
            found.extend(kept);
            ControlFlow::Continue(())
        }
        Err(error) => {
            failed = Some(error);
            ControlFlow::Break(())
        }
    })?;
    failed.map_or(Ok(found), Err)
}

/// What tells of an object.
#[derive(Clone, Default)]
struct Found {
    entries: Vec<u64>,
    outcomes_until: Timestamp,
}

/// Searches the group's own ledger, and then those that it has inherited.
fn search_all(group: &Group, current: &mut Search) -> Result<(), EraseError> {
    let is_running = || group.host.advance().is_ok();
    if current.base == 0 {
        search(&group.ledger.log, current, &is_running)?;
    }
    let inherited = query::inherited_ledgers(group.state.stored_owned().as_ref())?;
    for id in inherited {
        if current.base < inherited_base(id) {
            (current.base, current.next) = (inherited_base(id), 0);
        }
        if current.base == inherited_base(id) {
            let (log, size) = group.ledger.inherited_log(id)?;
            current.size = size;
            search(&log, current, &is_running)?;
        }
    }
    Ok(())
}

/// Looks through the log once for all of them.
fn search(log: &LogFiles, current: &mut Search, goes_on: &dyn Fn() -> bool) -> Result<(), EraseError> {
    let (objects, found, next, size) = (&current.objects, &mut current.found, &mut current.next, current.size);
    let mut by_name: HashMap<&str, HashMap<&str, Vec<usize>>> = HashMap::new();
    for (place, object) in objects.iter().enumerate() {
        by_name.entry(&object.bucket).or_default().entry(&object.key).or_default().push(place);
    }
    let neighbour = |index| match entry_at(log, index) {
        Err(EraseError::Log(LogError::Lost(_))) => Ok(None),
        entry => entry.map(Some),
    };
    let mut look = |index, side: &[u8]| -> Result<(), EraseError> {
        let Some((bucket, key)) = names(side).map_err(EraseError::malformed)? else { return Ok(()) };
        let Some(places) = by_name.get(bucket).and_then(|keys| keys.get(key)) else { return Ok(()) };
        let entry = entry_at(log, index)?;
        let has_outcome_elsewhere = match u64::from(entry.order.item) {
            // A put in a batch keeps its outcome under its own key, and `with_unlisted_keys` finds those of transactions.
            _ if entry.kind == FactKind::Put => false,
            0 => index + 1 < size && neighbour(index + 1)?.is_none_or(|after| after.order.id == entry.order.id),
            item => neighbour(index.saturating_sub(item))?.is_none_or(|first| first.kind != FactKind::Erase),
        };
        for place in places {
            // What was written behind the erasure is another object.
            if entry.order > (OrderKey { item: u32::MAX, ..objects[*place].erasure }) {
                continue;
            }
            let found = &mut found[*place];
            found.entries.push(current.base + index);
            // What changes several keys is remembered at the first, with the ETags of all. An erasure is not.
            if has_outcome_elsewhere {
                found.outcomes_until = found.outcomes_until.max(entry.order.timestamp.plus_ns(RETRY_WINDOW_NS));
            }
        }
        Ok(())
    };
    while *next < size {
        if !goes_on() {
            return Err(EraseError::Stopping);
        }
        let (entries, name_index) =
            if *next < log.floor() { log.archive()?.names(*next)? } else { (*next..size, None) };
        let (end, mut result) = (entries.end.min(size), Ok(()));
        if name_index.is_none_or(|known| objects.iter().any(|object| known.may_hold(&object.bucket, &object.key))) {
            Files(log).visit_sides(*next..end, &mut |index, side| {
                let looked = if goes_on() { look(index, side) } else { Err(EraseError::Stopping) };
                result = looked.map_err(|error| EraseError::Entry { index, source: Box::new(error) });
                if result.is_err() {
                    return ControlFlow::Break(());
                }
                *next = index + 1;
                ControlFlow::Continue(())
            })?;
        }
        result?;
        *next = end;
    }
    Ok(())
}

pub(super) fn entry_at(log: &LogFiles, index: u64) -> Result<Entry, EraseError> {
    let bytes = log.entries(index..index + 1)?;
    let bytes = bytes.as_slice().try_into().map_err(|_| EraseError::EntryMissing)?;
    Entry::from_bytes(bytes).map_err(EraseError::malformed)
}

/// Orders that every member forgets it.
async fn order(group: &Group, object: &Erasing, found: &Found) -> Result<(), EraseError> {
    // Accepting a loss writes segments even while a search waits, and those may name the object.
    let loss = group.state.read(|rows| query::archive(rows))?.loss.unwrap_or_default();
    let mut pieces = found.entries.chunks(ERASE_ENTRIES_MAX).peekable();
    loop {
        let entries = pieces.next().unwrap_or_default().to_vec();
        let is_last = pieces.peek().is_none();
        let told = Told {
            erasure: object.erasure,
            entries,
            is_last,
            // Bodies that were written over, or whose writes came to nothing, do not say whose they are: any that waits may be of the object.
            bodies_until: object.erasure.timestamp.max(loss.at).plus_ns(SKEW_NS),
            outcomes_until: found.outcomes_until,
        };
        let op = Op::Erase(Erase {
            bucket: object.bucket.clone(),
            key: object.key.clone(),
            told: Some(told),
            spans_forks: false,
        });
        let request =
            WriteRequest { principal: String::new(), request: None, op, wait: Wait::Commit, judged: Vec::new() };
        let written = group.writes.write(request).await?;
        // Refused: another member was first.
        if is_last || matches!(written.outcome, Outcome::Refused(_)) {
            return Ok(());
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::ops::Range;

    use store::disk::MemDisk;
    use store::log::{Archive, LogRow, NameIndex};

    use super::*;

    /// Segments of one tile each: 0 has no index, 1 lacks the name, and 2 has it. Records the reads, and fails the second.
    #[derive(Default)]
    struct Segments(Mutex<Vec<u64>>);

    impl Archive for Segments {
        fn tile(&self, tile: u64) -> Result<Arc<[LogRow]>, LogError> {
            let mut reads = self.0.lock();
            reads.push(tile);
            let row = LogRow { entry: [0; Entry::LEN], leaf: [0; 32], side: bytes::Bytes::new() };
            if reads.len() == 2 { Err(LogError::NotReady) } else { Ok(vec![row; 256].into()) }
        }

        fn segment(&self, index: u64) -> Result<(Range<u64>, [u8; Entry::LEN]), LogError> {
            Ok((index..index + 256, [0; Entry::LEN]))
        }

        fn names(&self, index: u64) -> Result<(Range<u64>, Option<NameIndex>), LogError> {
            let mut known = NameIndex::new(index, &[]);
            known.insert("photos", if index == 512 { "cat" } else { "dog" });
            Ok((index..index + 256, (index > 0).then_some(known)))
        }

        fn reload(&self, _: u64) -> Result<(), LogError> {
            Ok(())
        }
    }

    #[test]
    fn a_search_skips_segments_without_the_name_and_resumes_after_an_error() {
        let (log, archive) = (LogFiles::open(Arc::new(MemDisk::new())).unwrap(), Arc::new(Segments::default()));
        log.begin_at(768, &mut |_| Ok(vec![[0; 32]])).unwrap();
        log.set_archive(archive.clone());
        let object = Erasing { erasure: OrderKey::default(), bucket: "photos".to_owned(), key: "cat".to_owned() };
        let mut current = Search { objects: vec![object], found: vec![Found::default()], base: 0, next: 0, size: 768 };
        assert!(search(&log, &mut current, &|| true).is_err());
        search(&log, &mut current, &|| true).unwrap();
        assert_eq!(*archive.0.lock(), [0, 2, 2]);
    }
}
