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
use store::log::LogFiles;
use store::state::FjallState;
use types::command::{Erase, Told};
use types::fact::FactKind;
use types::limits::{ERASE_ENTRIES_MAX, RETRY_WINDOW_NS};
use types::state::{ReadError, StateRead as _, Table};
use types::{GroupId, Op, OrderKey, Outcome, Timestamp};

use super::Progress;
use super::error::EraseError;
use crate::group::handle::Group;
use crate::group::write::accept::{Wait, WriteRequest};
use crate::host::clock::poll_pause;
use crate::jobs::background::Background;
use crate::replica::log::Files;

/// How often it is looked whether an object is being erased.
const EVERY: Duration = Duration::from_millis(500);
/// The pause after a failure doubles up to this, because each search reads the whole ledger.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(16);
/// Objects for which the ledger is looked through together.
const TOGETHER_MAX: usize = 1000;
/// By so much the clock by which a body was placed may be ahead of the order, in ns.
const SKEW_NS: u64 = 1_000_000_000;

pub(super) fn spawn(group: &Arc<Group>, progress: Arc<Mutex<Progress>>) {
    tokio::spawn(run(Background::of(group), progress));
}

async fn run(background: Background, progress: Arc<Mutex<Progress>>) {
    let mut pause = EVERY;
    loop {
        poll_pause(pause).await;
        let Some(group) = background.begin() else { return };
        let failure = pass(&group).await.err().map(|error| error.to_string());
        if let Some(reason) = &failure {
            tracing::warn!(reason, "the ledger search for an erased object failed; it will run again");
        }
        pause = if failure.is_some() { (pause * 2).min(RETRY_AFTER_MAX) } else { EVERY };
        progress.lock().search_failure = failure;
    }
}

async fn pass(group: &Arc<Group>) -> Result<(), EraseError> {
    if !group.duty.is_mine() {
        return Ok(());
    }
    // All that stands below an erasure is in the log up to this head.
    let head = group.ledger.head();
    let state = group.state.stored_owned();
    let mut objects = query::erasing(state.as_ref(), TOGETHER_MAX)?;
    objects.retain(|object| object.erasure.timestamp <= head.cut);
    if objects.is_empty() {
        return Ok(());
    }
    let unlisted = with_unlisted_keys(state.as_ref(), group.identity.group)?;
    drop(state);
    let (searching, wanted) = (group.clone(), objects.clone());
    let goes_on = move || searching.host.running().is_ok();
    let log = group.ledger.log.clone();
    let found = tokio::task::spawn_blocking(move || search(&log, &wanted, head.size, &goes_on)).await;
    let found = found.map_err(|_| EraseError::Stopping)??;
    for (object, mut found) in objects.into_iter().zip(found) {
        if let Some(newest) = unlisted.iter().filter(|order| **order < object.erasure).max() {
            found.outcomes_until = found.outcomes_until.max(newest.timestamp.plus_ns(RETRY_WINDOW_NS));
        }
        // Another member may have been first: then the name is not to be told once more.
        let is_open = group.state.read(|rows| query::erasing(rows, usize::MAX).map(|open| open.contains(&object)));
        if !is_open? {
            continue;
        }
        order(group, &object, &found).await?;
    }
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

/// Looks through the log once for all of them.
fn search(
    log: &LogFiles,
    objects: &[Erasing],
    size: u64,
    goes_on: &dyn Fn() -> bool,
) -> Result<Vec<Found>, EraseError> {
    let mut by_name: HashMap<&str, HashMap<&str, Vec<usize>>> = HashMap::new();
    for (place, object) in objects.iter().enumerate() {
        by_name.entry(&object.bucket).or_default().entry(&object.key).or_default().push(place);
    }
    let (mut found, mut failed) = (vec![Found::default(); objects.len()], None);
    let mut look = |index, side: &[u8]| -> Result<(), EraseError> {
        let Some((bucket, key)) = names(side).map_err(EraseError::malformed)? else { return Ok(()) };
        let Some(places) = by_name.get(bucket).and_then(|keys| keys.get(key)) else { return Ok(()) };
        let entry = entry_at(log, index)?;
        let has_outcome_elsewhere = match u64::from(entry.order.item) {
            // A put in a batch keeps its outcome under its own key, and `with_unlisted_keys` finds those of transactions.
            _ if entry.kind == FactKind::Put => false,
            0 => index + 1 < size && entry_at(log, index + 1)?.order.id == entry.order.id,
            item => entry_at(log, index.saturating_sub(item))?.kind != FactKind::Erase,
        };
        for place in places {
            // What was written behind the erasure is another object.
            if entry.order > (OrderKey { item: u32::MAX, ..objects[*place].erasure }) {
                continue;
            }
            let found = &mut found[*place];
            found.entries.push(index);
            // What changes several keys is remembered at the first, with the ETags of all. An erasure is not.
            if has_outcome_elsewhere {
                found.outcomes_until = found.outcomes_until.max(entry.order.timestamp.plus_ns(RETRY_WINDOW_NS));
            }
        }
        Ok(())
    };
    Files(log).visit_sides(0..size, &mut |index, side| match look(index, side) {
        Ok(()) if goes_on() => ControlFlow::Continue(()),
        Ok(()) => {
            failed = Some(EraseError::Stopping);
            ControlFlow::Break(())
        }
        Err(error) => {
            failed = Some(EraseError::Entry { index, source: Box::new(error) });
            ControlFlow::Break(())
        }
    })?;
    failed.map_or(Ok(found), Err)
}

pub(super) fn entry_at(log: &LogFiles, index: u64) -> Result<Entry, EraseError> {
    let bytes = log.entries(index..index + 1)?;
    let bytes = bytes.as_slice().try_into().map_err(|_| EraseError::EntryMissing)?;
    Entry::from_bytes(bytes).map_err(EraseError::malformed)
}

/// Orders that every member forgets it.
async fn order(group: &Group, object: &Erasing, found: &Found) -> Result<(), EraseError> {
    let mut pieces = found.entries.chunks(ERASE_ENTRIES_MAX).peekable();
    loop {
        let entries = pieces.next().unwrap_or_default().to_vec();
        let is_last = pieces.peek().is_none();
        let told = Told {
            erasure: object.erasure,
            entries,
            is_last,
            // Bodies that were written over, or whose writes came to nothing, do not say whose they are: any that waits may be of the object.
            bodies_until: object.erasure.timestamp.plus_ns(SKEW_NS),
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
