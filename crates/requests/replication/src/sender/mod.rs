//! Copies one bucket to one target: reads the ledger, walks through a comparison, runs the jobs, and records the progress.
//!
//! A sender begins by recording its token, which displaces any other. It ends when it is displaced itself, or has recorded the
//! need for a new comparison. The dispatcher then starts the next one.

mod backlog;
mod cause;
mod job;
mod problems;
mod tracker;

use std::sync::Arc;
use std::time::Duration;

use catalog::replication::{self, Pair};
use futures::future::OptionFuture;
use node::watch::{Watch, WatchError, WatchFrom};
use node::{Node, WriteError};
use parking_lot::Mutex;
use tokio::sync::Notify as Signal;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use types::notify::{NOTE_LEN_MAX, Notify};
use types::replication::{Authority, Configuration, Position, Progress, Replicate, Step};
use types::state::ReadError;
use types::{OrderKey, Outcome};

use crate::failure::{Failure, Kind};
use crate::source::{Budget, CONFIRMED_FOR, Source, last_change};
use crate::store::Store;
use crate::sync::Link;
use crate::walk;
use backlog::{BACKGROUND, CHANGES};
use tracker::{Setting, Tracker};

/// How often progress is recorded, if there is any.
const RECORD_INTERVAL: Duration = Duration::from_secs(1);
/// A record is itself a ledger entry, so a cursor that has merely moved is recorded only after so many entries, or so long.
const UNRECORDED_ENTRIES_MAX: u64 = 100_000;
const UNRECORDED_NS_MAX: u64 = 3600 * 1_000_000_000;
/// How often a new text of a lasting failure is recorded.
const TROUBLE_INTERVAL: Duration = Duration::from_secs(60);
const FAILURE_PAUSE: Duration = Duration::from_secs(2);
/// A part of the ledger that stays unreadable counts as a gap, so that the copy does not wait for its repair.
const READ_FAILURES_MAX: u32 = 5;

/// All that a sender is started with. If any of it changes, the sender is replaced.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Assignment {
    pub(crate) pair: Pair,
    pub(crate) rules: Configuration,
}

#[derive(Debug, thiserror::Error)]
enum StartError {
    #[error(transparent)]
    Watch(#[from] WatchError),
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error(transparent)]
    Read(#[from] ReadError),
}

struct Sender {
    link: Arc<Link>,
    tracker: Arc<Mutex<Tracker>>,
    /// There may be a job to start.
    has_work: Signal,
    /// For each lane: it may have space again.
    has_space: [Signal; 2],
}

pub(crate) async fn run(node: Node, assignment: Assignment, store: Result<Arc<Store>, String>, budget: Arc<Budget>) {
    let Assignment { pair, rules } = assignment;
    match Box::pin(take_over(&node, &pair, store.as_ref().err())).await {
        Ok(Some((progress, watch, has_predecessor))) => {
            let recorder = Recorder { node: &node, pair: &pair, token: progress.token };
            let Ok(store) = store else { return recorder.idle().await };
            let has_same_name = pair.target.bucket_for(&pair.bucket) == pair.bucket;
            let setting = Setting { parallel: store.parallel as usize, has_same_name };
            let tracker = Tracker::new(progress, setting, has_predecessor, node.now());
            let source = Source::new(node.clone(), (pair.clone(), rules), Some(recorder.token), budget);
            let (link, tracker) = (Arc::new(Link::new(source, store)), Arc::new(Mutex::new(tracker)));
            let sender = Sender { link, tracker, has_work: Signal::new(), has_space: Default::default() };
            Box::pin(sender.run(watch, &recorder)).await;
        }
        Ok(None) => sleep(FAILURE_PAUSE).await,
        Err(error) => {
            match error {
                StartError::Write(error) | StartError::Watch(WatchError::Node(error)) => node.job_write_failed(error),
                error => node.job_failed(&error),
            }
            sleep(FAILURE_PAUSE).await;
        }
    }
}

/// Records the progress that this sender begins with. `None` if another was faster.
async fn take_over(
    node: &Node,
    pair: &Pair,
    trouble: Option<&String>,
) -> Result<Option<(Progress, Watch, bool)>, StartError> {
    node.catch_up_shared().await?;
    let stored = node.read_rows(|rows| replication::progress(rows, &pair.bucket, &pair.target.name))?;
    let (token, now) = (stored.as_ref().map_or(0, |stored| stored.token), node.now());
    let is_described = stored.as_ref().is_some_and(|stored| pair.is_described_by(&stored.basis));
    let stored = stored.filter(|stored| pair.continues(&stored.basis));
    // A careful comparison would hold what clients have deleted between the change of the basis and now.
    let starts_deleting = stored.as_ref().is_some_and(|stored| pair.basis.deletions && !stored.basis.deletions);
    let start = (stored.is_none() || starts_deleting).then(|| last_change(node, pair));
    let mut progress = stored.unwrap_or_default();
    if starts_deleting {
        // The deletions that wait in the ledger were not meant to be passed on.
        skip_ledger(&mut progress, Authority::Careful, node);
    }
    if !is_described {
        progress.compare(Authority::Careful, now);
    }
    let mut resumed = None;
    if let Some(cursor) = progress.cursor {
        match node.watch_for_copy(&pair.bucket, WatchFrom::Cursor(cursor)).await {
            Ok(watch) if watch.cursor() == cursor => resumed = Some(watch),
            // The retention has removed changes after the cursor, or they are lost.
            Ok(_) | Err(WatchError::Read(_)) => note_gap(&mut progress, Authority::Normal, node, pair),
            Err(WatchError::OtherHistory) => note_gap(&mut progress, Authority::Careful, node, pair),
            Err(error) => return Err(error.into()),
        }
    }
    let earlier = OptionFuture::from(start.map(|start| node.watch_for_copy(&pair.bucket, WatchFrom::After(start))));
    let fresh = match earlier.await {
        Some(Ok(watch)) => watch,
        _ => node.watch_for_copy(&pair.bucket, WatchFrom::Now).await?,
    };
    let end = fresh.cursor();
    if let Some(comparison) = progress.comparison.as_mut().filter(|comparison| comparison.position.is_none()) {
        (comparison.position, progress.compared) = (Some(Position::default()), end.timestamp);
    }
    if resumed.is_none() {
        (progress.cursor, progress.copied, progress.waiting_since) = (Some(end), OrderKey::block(end.timestamp), start);
    }
    if let Some(trouble) = trouble {
        progress.trouble = Some(trouble[..trouble.floor_char_boundary(NOTE_LEN_MAX)].to_owned());
        progress.waiting_since.get_or_insert(now);
    }
    let progress = Progress { token: rand::random::<u64>() | 1, basis: pair.basis.clone(), ..progress };
    let is_recorded = Recorder { node, pair, token }.write(progress.clone()).await?;
    Ok(is_recorded.then(|| (progress, resumed.unwrap_or(fresh), token != 0)))
}

fn note_gap(progress: &mut Progress, authority: Authority, node: &Node, Pair { bucket, target, .. }: &Pair) {
    tracing::warn!(bucket, target = target.name, "the ledger lacks changes that are not copied; comparing both sides");
    skip_ledger(progress, authority, node);
}

/// Gives up the changes that wait in the ledger. A comparison finds them instead.
fn skip_ledger(progress: &mut Progress, authority: Authority, node: &Node) {
    let since = progress.waiting_since.unwrap_or_else(|| node.now());
    progress.compare(progress.authority().min(authority), since);
    progress.cursor = None;
}

impl Sender {
    async fn run(&self, watch: Watch, recorder: &Recorder<'_>) {
        let gap = tokio::select! {
            authority = self.read_ledger(watch) => Some(authority),
            () = self.record(recorder) => None,
            () = self.work() => None,
            () = self.compare() => None,
        };
        let node = recorder.node;
        let (mut progress, needs_sweep) = {
            let mut tracker = self.tracker.lock();
            (tracker.progress(node.now()), tracker.needs_sweep(node.now()))
        };
        match gap {
            Some(authority) => note_gap(&mut progress, authority, node, recorder.pair),
            None if needs_sweep => progress.compare(progress.authority(), node.now()),
            // Two members that both believe themselves on duty must not displace each other all the time.
            None => return sleep(RECORD_INTERVAL / 2).await,
        }
        // If this fails, the next sender comes to the same conclusion.
        let _ = recorder.write(progress).await;
    }

    /// Returns if the ledger has a gap, with the most that the comparison may then do.
    async fn read_ledger(&self, mut watch: Watch) -> Authority {
        let Source { node, pair, rules, .. } = &*self.link.source;
        let mut failures = 0;
        loop {
            self.await_space(CHANGES).await;
            let next = watch.next(RECORD_INTERVAL).await;
            failures = if matches!(next, Err(WatchError::Read(_))) { failures + 1 } else { 0 };
            match next {
                Err(_) if failures > READ_FAILURES_MAX => return Authority::Normal,
                Ok(_) if watch.take_skipped() > 0 => return Authority::Normal,
                Ok(changes) => {
                    let is_covered = |key: &str| rules.covering(&pair.target.name, key).next().is_some();
                    let covered = changes.iter().map(|change| &**change).filter(|change| is_covered(&change.key));
                    self.tracker.lock().add_changes(covered, watch.cursor(), watch.is_behind());
                    self.has_work.notify_one();
                }
                Err(WatchError::Expired | WatchError::Lost) => return Authority::Normal,
                Err(WatchError::OtherHistory) => return Authority::Careful,
                Err(error) => {
                    let reason = Failure::new(Kind::Unavailable, error.to_string()).to_string();
                    self.tracker.lock().note_unreadable(reason, node.now());
                    sleep(FAILURE_PAUSE).await;
                }
            }
        }
    }

    /// It never returns.
    async fn compare(&self) {
        let Source { node, pair, rules, .. } = &*self.link.source;
        if let Some(moved) = node.last_move(&pair.bucket) {
            // The former group may still be sending.
            let since = Duration::from_nanos(node.now().0.saturating_sub(moved.0));
            sleep((2 * CONFIRMED_FOR).saturating_sub(since)).await;
        }
        // Otherwise nothing follows from an object that only the copy has.
        let walks_copy =
            pair.basis.deletions || pair.basis.takeover.is_some() || rules.rules.iter().any(|rule| rule.delete_markers);
        let mut was_empty = None;
        loop {
            self.await_space(BACKGROUND).await;
            let Some(at) = self.tracker.lock().next_page() else { return std::future::pending().await };
            let page = async {
                if was_empty.is_none() {
                    was_empty = Some(self.link.remote.list(&self.link.prefix, "", 1).await?.0.is_empty());
                }
                // A copy that was empty has only what this sender has written since.
                if at.is_in_copy && (!walks_copy || was_empty == Some(true)) {
                    return Ok(walk::Page { keys: Vec::new(), next: None });
                }
                walk::page(&self.link, &at).await
            };
            match page.await {
                Ok(page) => self.tracker.lock().add_page(page, was_empty == Some(true)),
                Err(failure) => {
                    self.tracker.lock().troubles[BACKGROUND] = Some(failure.to_string());
                    sleep(FAILURE_PAUSE).await;
                }
            }
            self.has_work.notify_one();
        }
    }

    /// Returns only if a job has panicked, because that job's key would stay open for ever.
    async fn work(&self) {
        let mut jobs = JoinSet::new();
        loop {
            while let Some((key, cause)) = { self.tracker.lock().start() } {
                let (link, tracker) = (Arc::clone(&self.link), Arc::clone(&self.tracker));
                jobs.spawn(async move {
                    let report = Box::pin(job::run(&link, &tracker, &key, cause)).await;
                    tracker.lock().finish(&key, report, link.source.node.now());
                });
            }
            self.has_space.iter().for_each(Signal::notify_one);
            tokio::select! {
                () = self.has_work.notified() => {}
                Some(ended) = jobs.join_next() => if let Err(error) = ended {
                    return self.link.source.node.job_failed(&error);
                },
            }
        }
    }

    /// Returns when this sender is displaced, or a comparison is due.
    async fn record(&self, recorder: &Recorder<'_>) {
        let (node, Pair { bucket, target, .. }) = (recorder.node, recorder.pair);
        let mut written = Instant::now();
        loop {
            self.tracker.lock().tick(node.now());
            self.has_work.notify_one();
            sleep(RECORD_INTERVAL).await;
            let Some(recorded) = recorder.read() else { return };
            let mut own = self.tracker.lock().progress(node.now());
            match (&recorded.trouble, &own.trouble) {
                (None, Some(reason)) => tracing::warn!(bucket, target = target.name, reason, "a copy falls behind"),
                (Some(_), None) => tracing::info!(bucket, target = target.name, "a bucket is being copied again"),
                _ => {}
            }
            match &own.trouble {
                Some(trouble) => node.job_waits(&format!("the target {}: {trouble}", target.name)),
                None => node.job_succeeded(),
            }
            if self.tracker.lock().needs_sweep(node.now()) {
                return;
            }
            let (cursor, trouble) = (own.cursor, own.trouble.clone());
            let is_far = cursor.zip(recorded.cursor).is_some_and(|(own, recorded)| {
                own.index >= recorded.index + UNRECORDED_ENTRIES_MAX
                    || own.timestamp >= recorded.timestamp.plus_ns(UNRECORDED_NS_MAX)
            });
            if trouble.is_some() && recorded.trouble.is_some() && written.elapsed() < TROUBLE_INTERVAL {
                own.trouble.clone_from(&recorded.trouble);
            }
            own.cursor = recorded.cursor;
            if is_far || own != recorded {
                written = Instant::now();
                if let Err(error) = recorder.write(Progress { cursor, trouble, ..own }).await {
                    tracing::debug!(%error, "the progress of a copy was not recorded");
                }
            }
        }
    }

    async fn await_space(&self, lane: usize) {
        while !self.tracker.lock().has_space(lane) {
            self.has_space[lane].notified().await;
        }
    }
}

/// Reads and writes the progress as the sender with one token.
struct Recorder<'a> {
    node: &'a Node,
    pair: &'a Pair,
    token: u64,
}

impl Recorder<'_> {
    /// `None` if the sender is displaced.
    fn read(&self) -> Option<Progress> {
        let read = self.node.read_rows(|rows| replication::progress(rows, &self.pair.bucket, &self.pair.target.name));
        read.ok()?.filter(|progress| progress.token == self.token)
    }

    /// Returns whether the sender still had the right to do so.
    async fn write(&self, progress: Progress) -> Result<bool, WriteError> {
        let (bucket, target) = (self.pair.bucket.clone(), self.pair.target.name.clone());
        let step = Step::Record(self.token, Box::new(progress));
        let outcome = self.node.notify("", Notify::Replicate(Replicate { bucket, target, step })).await?;
        Ok(!matches!(outcome, Outcome::Refused(_)))
    }

    /// For a target that this member cannot use. The recorded progress says why.
    async fn idle(&self) {
        loop {
            sleep(RECORD_INTERVAL).await;
            let Some(Progress { trouble: Some(trouble), .. }) = self.read() else { return };
            self.node.job_failed(&format!("the target {}: {trouble}", self.pair.target.name));
        }
    }
}
