//! Applies the lifecycle rules of buckets: finds expired versions and uploads, and proposes their removal.
//!
//! The member on duty runs this job. It is safe if two members run it or a clock is wrong,
//! because the catalog evaluates the rules again when it executes each removal (`catalog::lifecycle`). For the same
//! reason the job's findings may be stale and its state may be lost.
//!
//! A *round* visits all buckets. It consists of *passes* over at most [`LIFECYCLE_VISITS_MAX`] versions each, with
//! one command in flight. A rejected write ends the pass.

use std::sync::Arc;
use std::time::Duration;

use catalog::lifecycle::{Look, Place, look};
use catalog::query;
use types::command::{AbortUpload, DeleteItem, DeleteObjects};
use types::limits::{LIFECYCLE_ITEMS_MAX, LIFECYCLE_NEWER_MAX, LIFECYCLE_VISITS_MAX};
use types::state::ReadError;
use types::{Op, OrderKey, Outcome, Refusal, Timestamp};

use super::background::AtWork;
use super::job::{Job, Next, Schedule, Step};
use super::runner;
use crate::error::WriteError;
use crate::group::handle::Group;
use crate::group::write::accept::{Wait, WriteRequest};
use crate::host::lifetime::blocking;
use crate::host::progress;

/// Between two passes of a round.
const PAUSE: Duration = Duration::from_secs(1);
/// A round begins at least this often. Most of what is due is so from midnight on, which begins one, too.
const ROUND_EVERY_MS: u64 = 60 * 60 * 1000;
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// Starts the task; it ends with the node.
pub(crate) fn spawn(group: &Arc<Group>) {
    runner::start(group, "lifecycle", Schedule::every(group.host.config.lifecycle_every).on_duty(), Sweep::default);
}

/// The rules of a bucket: its name, and the command that set them.
type Rules = (String, OrderKey);

/// Where the rounds stand.
#[derive(Default)]
struct Sweep {
    /// In this round: the buckets that are left, and the place in the last of them.
    left: Vec<Rules>,
    place: Place,
    /// The round itself, or the last one.
    round: Option<Round>,
}

struct Round {
    began_ms: u64,
    /// What it goes by.
    rules: Vec<Rules>,
    /// Something went: there may be more now.
    removed: bool,
}

/// What a pass did.
#[derive(Default)]
struct Tally {
    visited: usize,
    removed: u64,
    aborted: u64,
    refused: u64,
}

impl Tally {
    /// Every refusal is an entry of the ledger: a clock that is ahead must not fill it.
    fn is_worth_it(&self) -> Result<(), Stop> {
        let is_vain = self.removed + self.aborted == 0 && self.refused >= LIFECYCLE_ITEMS_MAX as u64;
        if is_vain { Err(Stop::NothingDue) } else { Ok(()) }
    }
}

enum Stop {
    Read(ReadError),
    Write(WriteError),
    /// The group does not think that it is time.
    NothingDue,
}

impl Job for Sweep {
    async fn step(&mut self, group: &AtWork) -> Step {
        let now_ms = crate::host::clock::now().wall_ns / 1_000_000;
        if self.left.is_empty() && !self.begin(group, now_ms)? {
            return Ok(Next::Done);
        }
        let mut tally = Tally::default();
        let mut stopped = None;
        while !self.left.is_empty() && tally.visited < LIFECYCLE_VISITS_MAX && stopped.is_none() {
            stopped = self.page(group, &mut tally).await.err();
        }
        if let Some(round) = &mut self.round {
            round.removed |= tally.removed > 0;
        }
        group.host.metrics.expired(tally.removed, tally.aborted, tally.refused);
        report(&tally, stopped.as_ref());
        // An unreadable page is tried again, but must not keep the other buckets from their next round.
        let is_old = self.round.as_ref().is_some_and(|round| now_ms.abs_diff(round.began_ms) >= ROUND_EVERY_MS);
        if matches!((&stopped, is_old), (Some(Stop::NothingDue), _) | (Some(Stop::Read(_)), true)) {
            self.left.clear();
        }
        match stopped {
            Some(Stop::Read(error)) => Err(error.into()),
            Some(Stop::Write(error)) => Err(error.into()),
            _ if self.left.is_empty() => Ok(Next::Done),
            _ => Ok(Next::After(PAUSE.min(group.host.config.lifecycle_every))),
        }
    }
}

impl Sweep {
    /// Begins a round, if there is a reason to.
    fn begin(&mut self, group: &Group, now_ms: u64) -> Result<bool, ReadError> {
        let rules = group.state.read(|rows| query::lifecycles(rows))?;
        let is_over = |last: &Round| {
            let is_new = last.began_ms / DAY_MS != now_ms / DAY_MS || now_ms.abs_diff(last.began_ms) >= ROUND_EVERY_MS;
            is_new || last.removed || last.rules != rules
        };
        if rules.is_empty() || !self.round.as_ref().is_none_or(is_over) {
            return Ok(false);
        }
        self.left = rules.iter().rev().cloned().collect();
        self.place = Place::default();
        self.round = Some(Round { began_ms: now_ms, rules, removed: false });
        Ok(true)
    }

    /// Looks at a page of a bucket and removes what is due there.
    async fn page(&mut self, group: &Arc<Group>, tally: &mut Tally) -> Result<(), Stop> {
        let Some((bucket, rules)) = self.left.last().cloned() else { return Ok(()) };
        let found = find(group, bucket.clone(), rules, self.place.clone()).await?;
        tally.visited += found.visited.max(1);
        for items in batches(found.items) {
            remove(group, &bucket, items, tally).await?;
        }
        for (key, upload) in found.uploads {
            abort(group, &bucket, key, upload, tally).await?;
        }
        self.place = found.next.unwrap_or_else(|| {
            self.left.pop();
            Place::default()
        });
        Ok(())
    }
}

/// Looks at a page. A bucket whose rules have changed since the round began is left to the next.
async fn find(group: &Arc<Group>, bucket: String, rules: OrderKey, place: Place) -> Result<Look, Stop> {
    let group = group.clone();
    let now = Timestamp(crate::host::clock::now().wall_ns);
    let looked = blocking(move || {
        let view = group.state.view();
        // Pages would be read in vain while a move brings or deletes the bucket's rows.
        let hiding = query::bucket(&view, &bucket)?.filter(|row| row.hides_rows());
        let is_hidden = hiding.as_ref().is_some_and(|row| row.ensure_settled().is_err() || row.admits(None).is_err());
        // A kept copy beside the group's shard stays as it is.
        let is_served = |key: &str| hiding.as_ref().is_none_or(|row| !row.is_elsewhere(key));
        match query::lifecycle(&view, &bucket)?.filter(|row| row.order == rules && !is_hidden) {
            Some(row) => look(&view, &bucket, &row.lifecycle, place, now).map(|mut found| {
                found.items.retain(|item| is_served(&item.key));
                found.uploads.retain(|(key, _)| is_served(key));
                found
            }),
            None => Ok(Look::default()),
        }
    });
    match looked.await {
        Ok(found) => found.map_err(Stop::Read),
        Err(_) => Err(Stop::Write(WriteError::Stopping)),
    }
}

/// Cuts removals into commands that hold nobody up.
fn batches(items: Vec<DeleteItem>) -> Vec<Vec<DeleteItem>> {
    let mut batches: Vec<Vec<DeleteItem>> = Vec::new();
    let mut newer = 0;
    for item in items {
        let named = item.expired.as_ref().map_or(0, |expired| expired.newer.len());
        newer += named;
        match batches.last_mut() {
            Some(batch) if batch.len() < LIFECYCLE_ITEMS_MAX && newer <= LIFECYCLE_NEWER_MAX => batch.push(item),
            _ => {
                newer = named;
                batches.push(vec![item]);
            }
        }
    }
    batches
}

async fn write(group: &Group, op: Op) -> Result<Outcome, Stop> {
    let request = WriteRequest { principal: String::new(), request: None, op, wait: Wait::Commit, judged: Vec::new() };
    progress::advance();
    group.writes.write(request).await.map(|written| written.outcome).map_err(Stop::Write)
}

async fn remove(group: &Group, bucket: &str, items: Vec<DeleteItem>, tally: &mut Tally) -> Result<(), Stop> {
    let count = items.len() as u64;
    let outcome = write(group, Op::DeleteObjects(DeleteObjects { bucket: bucket.to_owned(), items })).await?;
    let Outcome::Deleted(results) = outcome else { return Ok(()) };
    let refused = results.iter().filter(|result| result.refused.is_some()).count() as u64;
    tally.refused += refused;
    tally.removed += count - refused;
    tally.is_worth_it()
}

async fn abort(group: &Group, bucket: &str, key: String, upload: OrderKey, tally: &mut Tally) -> Result<(), Stop> {
    let abort = AbortUpload { bucket: bucket.to_owned(), key, upload, expired: true };
    match write(group, Op::AbortUpload(abort)).await? {
        Outcome::Refused(Refusal::PreconditionFailed) => {
            tally.refused += 1;
            tally.is_worth_it()
        }
        // It was completed or dropped meanwhile.
        Outcome::Refused(_) => Ok(()),
        _ => {
            tally.aborted += 1;
            Ok(())
        }
    }
}

fn report(tally: &Tally, stopped: Option<&Stop>) {
    let Tally { visited, removed, aborted, refused } = tally;
    match stopped {
        Some(Stop::Read(_)) => {}
        Some(Stop::Write(error)) => {
            tracing::info!(%error, visited, removed, aborted, refused, "lifecycle pass postponed");
        }
        Some(Stop::NothingDue) => {
            tracing::info!(
                visited,
                removed,
                aborted,
                refused,
                "lifecycle pass stopped: an action that seemed due is not due; check whether this node's clock is \
                 ahead"
            );
        }
        None if removed + aborted + refused > 0 => {
            tracing::info!(visited, removed, aborted, refused, "lifecycle pass");
        }
        None => tracing::debug!(visited, "lifecycle pass: nothing is due"),
    }
}

#[cfg(test)]
mod tests {
    use types::lifecycle::Expired;

    use super::*;

    fn item(newer: usize) -> DeleteItem {
        DeleteItem { expired: Some(Expired { newer: vec![OrderKey::default(); newer] }), ..DeleteItem::default() }
    }

    #[test]
    fn removals_are_cut_into_small_commands() {
        let lens = |items: Vec<DeleteItem>| batches(items).iter().map(Vec::len).collect::<Vec<_>>();
        assert!(batches(Vec::new()).is_empty());
        assert_eq!(lens(vec![item(1); 250]), [100, 100, 50]);
        assert_eq!(lens(vec![item(101); 20]), [9, 9, 2]);
    }
}
