//! Applies the lifecycle rules of buckets: finds expired versions and uploads, and proposes their removal.
//!
//! The member on duty runs this job. It is safe if two members run it or a clock is wrong,
//! because the catalog evaluates the rules again when it executes each removal (`catalog::lifecycle`). For the same
//! reason the job's findings may be stale and its state may be lost.
//!
//! A *round* visits all buckets. It consists of *passes* over at most [`LIFECYCLE_VISITS_MAX`] versions each. A pass
//! alternates between reading pages and writing what they have found, which `removals` does. A rejected write ends the pass.

mod removals;

use std::sync::Arc;
use std::time::Duration;

use catalog::lifecycle::{Look, Place, look};
use catalog::query;
use types::limits::LIFECYCLE_VISITS_MAX;
use types::state::ReadError;
use types::{Op, OrderKey, Outcome, Timestamp};

use super::background::AtWork;
use super::job::{Job, Next, Schedule, Step};
use super::runner;
use crate::error::WriteError;
use crate::group::handle::Group;
use crate::group::write::accept::{Wait, WriteRequest};
use crate::host::lifetime::blocking;
use crate::host::progress;
use removals::{Removals, Stop, Tally};

/// Between two passes of a round.
const PAUSE: Duration = Duration::from_secs(1);
/// A round begins at least this often. Most of what is due is so from midnight on, which begins one, too.
const ROUND_EVERY_MS: u64 = 60 * 60 * 1000;
/// Pages are read until their commands fill the window this many times. The window drains before the next are read.
const WINDOWS_AHEAD: usize = 3;
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// Starts the task; it ends with the node.
pub(crate) fn spawn(group: &Arc<Group>) {
    runner::start(
        group,
        "lifecycle",
        Schedule::every(group.host.config.lifecycle_every).on_duty().deletes_data(),
        Sweep::default,
    );
}

/// The rules of a bucket: its name, and the command that set them.
type Rules = (String, OrderKey);

/// Where the rounds stand.
#[derive(Default)]
struct Sweep {
    /// In this round: the number of buckets that are left, and the place in the first of them.
    left: usize,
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

impl Job for Sweep {
    async fn step(&mut self, group: &AtWork) -> Step {
        let now_ms = crate::host::clock::now().wall_ns / 1_000_000;
        if self.left == 0 && !self.begin(group, now_ms)? {
            return Ok(Next::Done);
        }
        let mut tally = Tally::default();
        let mut stopped = None;
        while self.left > 0 && tally.visited < LIFECYCLE_VISITS_MAX && stopped.is_none() {
            stopped = Box::pin(self.advance(group, &mut tally)).await.err();
        }
        if let Some(round) = &mut self.round {
            round.removed |= tally.removed > 0;
        }
        group.host.metrics.expired(tally.removed, tally.aborted, tally.refused);
        report(&tally, stopped.as_ref());
        // An unreadable page is tried again, but must not keep the other buckets from their next round.
        let is_old = self.round.as_ref().is_some_and(|round| now_ms.abs_diff(round.began_ms) >= ROUND_EVERY_MS);
        if matches!((&stopped, is_old), (Some(Stop::NothingDue), _) | (Some(Stop::Read(_)), true)) {
            self.left = 0;
        }
        match stopped {
            Some(Stop::Read(error)) => Err(error.into()),
            Some(Stop::Write(error)) => Err(error.into()),
            _ if self.left == 0 => Ok(Next::Done),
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
        self.left = rules.len();
        self.place = Place::default();
        self.round = Some(Round { began_ms: now_ms, rules, removed: false });
        Ok(true)
    }

    /// Reads pages, of several buckets if need be, and removes what is due there. After a failed write they are read again.
    async fn advance(&mut self, group: &Arc<Group>, tally: &mut Tally) -> Result<(), Stop> {
        let (start, window) = ((self.left, self.place.clone()), removals::window(group.blobs.links.distance()));
        let (mut due, mut read) = (Removals::default(), Ok(()));
        while read.is_ok()
            && self.left > 0
            && tally.visited < LIFECYCLE_VISITS_MAX
            && due.commands() < WINDOWS_AHEAD * window
        {
            read = self.read_page(group, &mut due, tally).await;
        }
        let written = due.run(window, tally, |op| write(group, op)).await;
        if written.is_err() {
            (self.left, self.place) = start;
        }
        written.and(read)
    }

    async fn read_page(&mut self, group: &Arc<Group>, due: &mut Removals, tally: &mut Tally) -> Result<(), Stop> {
        let next = self.round.as_ref().and_then(|round| round.rules.iter().nth_back(self.left - 1));
        let Some((bucket, rules)) = next.cloned() else {
            self.left = 0;
            return Ok(());
        };
        let mut found = find(group, bucket.clone(), rules, self.place.clone()).await?;
        tally.visited += found.visited.max(1);
        self.left -= usize::from(found.next.is_none());
        self.place = found.next.take().unwrap_or_default();
        due.add(&bucket, found);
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

async fn write(group: &Group, op: Op) -> Result<Outcome, WriteError> {
    let request = WriteRequest { principal: String::new(), request: None, op, wait: Wait::Commit, judged: Vec::new() };
    progress::advance();
    group.writes.write(request).await.map(|written| written.outcome)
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
