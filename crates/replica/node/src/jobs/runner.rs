//! Runs all background work of a node. It owns duty, quarantine, pauses, back-off and shutdown, restarts a job that has panicked, and
//! records every step on the job board. `cargo xtask tidy` refuses a background task that is started elsewhere.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use placement::space::Class;
use tokio::task::JoinHandle;

use super::background::{AtWork, Background};
use super::job::{Job, JobError, Next, Schedule, Step};
use crate::group::handle::Group;
use crate::host::clock::poll_pause;
use crate::host::job_board::{JobRecord, STALLED_AFTER_S, StepEnd};
use crate::host::pacing::Backoff;
use crate::host::progress::CURRENT_JOB;

const RESTART: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// A job with a long interval tries again this soon after a failure, so that health recovers soon after the cause has ended.
/// A slow step pauses for a multiple of its duration instead.
const RETRY_AFTER: Duration = Duration::from_secs(10);
const RETRY_PAUSE_FACTOR: u32 = 10;

/// Starts a job whose state `new` creates.
pub(crate) fn start<J: Job + 'static>(
    group: &Arc<Group>,
    name: &'static str,
    schedule: Schedule,
    new: impl Fn() -> J + Send + 'static,
) {
    tokio::spawn(supervise(group, name, run(group, schedule, new)));
}

/// Starts a job without state.
pub(crate) fn repeat<F: Future<Output = Step> + Send + 'static>(
    group: &Arc<Group>,
    name: &'static str,
    schedule: Schedule,
    step: impl Fn(AtWork) -> F + Send + 'static,
) {
    tokio::spawn(supervise(group, name, run_steps(group, schedule, Box::new(Stateless(step)))));
}

/// Starts work that runs once. Its result is `None` if it has panicked, or if a shutdown has cancelled it.
pub(crate) fn once<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
    group: &Arc<Group>,
    name: &'static str,
    work: impl FnOnce(AtWork) -> F,
) -> JoinHandle<Option<T>> {
    let begun = Background::of(group).begin().map(|group| (work(group.clone()).boxed(), group));
    let work = async move {
        let (work, group) = begun?;
        group.host.lifetime.unless_stopped(work).await.ok()
    };
    tokio::spawn(supervise(group, name, work.boxed()))
}

/// Runs a job that borrows its state. Call it only inside [`once`], whose name the job takes.
pub(crate) fn run<'a, J: Job + 'a>(
    group: &Arc<Group>,
    schedule: Schedule,
    new: impl Fn() -> J + Send + 'a,
) -> BoxFuture<'a, Option<()>> {
    run_steps(group, schedule, Box::new(Stateful { job: None, new }))
}

/// Runs a job that has its own loop, and that calls [`end_step`] in each turn. After a panic, `new` creates it again.
pub(crate) fn run_loop(
    group: &Group,
    name: &'static str,
    new: Box<dyn Fn() -> BoxFuture<'static, ()> + Send>,
) -> BoxFuture<'static, ()> {
    let work = async move {
        for attempts in 1..u32::MAX {
            let attempt = new();
            if catch_panic(attempt).await.is_some() {
                break;
            }
            poll_pause(RESTART.pause(attempts)).await;
            CURRENT_JOB.get().begin(STALLED_AFTER_S);
        }
        Some(())
    };
    supervise(group, name, work.boxed()).map(drop).boxed()
}

/// Ends a step of the current job of [`run_loop`], and begins the next.
pub(crate) fn end_step(group: &Group, result: Result<(), JobError>) {
    let end = result.map_or_else(|error| classify(group, error), |()| StepEnd::Success);
    let _ = CURRENT_JOB.try_with(|job| {
        job.end(end);
        job.begin(STALLED_AFTER_S);
    });
}

/// Returns `None` if `work` panics, and records that for the current job.
pub(crate) async fn catch_panic<T>(work: BoxFuture<'_, T>) -> Option<T> {
    let panic = match AssertUnwindSafe(work).catch_unwind().await {
        Ok(done) => return Some(done),
        Err(panic) => panic,
    };
    let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
    let _ = CURRENT_JOB.try_with(|job| job.end(StepEnd::Panic(format!("panic: {}", text.unwrap_or("no message")))));
    None
}

/// Starts the job that measures for how long the others have failed or made no progress.
pub(super) fn start_watchdog(group: &Arc<Group>) {
    repeat(group, "watchdog", Schedule::every(Duration::from_secs(1)).unscaled(), |group| async move {
        group.host.jobs.tick(group.readiness.check().is_ok(), group.host.config.storage.job_speed.get());
        Ok(Next::Done)
    });
}

fn supervise<T: Send + 'static>(
    group: &Group,
    name: &'static str,
    work: BoxFuture<'static, Option<T>>,
) -> BoxFuture<'static, Option<T>> {
    /// A job that was dropped during a step must not count as stalled.
    struct CloseOnDrop(Arc<JobRecord>);

    impl Drop for CloseOnDrop {
        fn drop(&mut self) {
            self.0.close();
        }
    }

    let record = group.host.jobs.register(name);
    Box::pin(CURRENT_JOB.scope(record.clone(), async move {
        let _close = CloseOnDrop(record.clone());
        record.begin(STALLED_AFTER_S);
        let done = catch_panic(work).await.flatten();
        record.end(if done.is_some() { StepEnd::Success } else { StepEnd::NotDue });
        done
    }))
}

/// Holds the group only during a step, so that a job in a long pause delays no shutdown.
fn run_steps<'a>(group: &Arc<Group>, schedule: Schedule, mut job: Box<dyn Steps + 'a>) -> BoxFuture<'a, Option<()>> {
    let scaled =
        move |group: &Group, pause| if schedule.is_scaled { group.host.config.job_interval(pause) } else { pause };
    let (background, mut pause) = (Background::of(group), scaled(group, schedule.first_pause));
    Box::pin(async move {
        let (record, mut attempts) = (CURRENT_JOB.get(), 0_u32);
        record.end(StepEnd::NotDue);
        loop {
            if pause.is_zero() {
                tokio::task::yield_now().await;
            } else {
                poll_pause(pause).await;
            }
            let (group, began) = (background.begin()?, Instant::now());
            record.begin(schedule.stalled_after_s);
            let step = if schedule.needs_duty && !group.duty.is_mine() {
                job.reset();
                Some(Ok(Next::OffDuty))
            } else if schedule.deletes_data && group.cluster.is_quarantined() {
                Some(Err(JobError::waiting("a restored copy deletes nothing until `entangle cluster release`")))
            } else if schedule.is_cancellable {
                group.host.lifetime.unless_stopped(catch_panic(job.step(&group))).await.ok()?
            } else {
                catch_panic(job.step(&group)).await
            };
            // The errors of a node that is stopping say nothing about the job.
            group.host.running().ok()?;
            attempts = match step {
                Some(Ok(Next::NotDue)) => attempts,
                Some(Ok(_)) => 0,
                _ => attempts.saturating_add(1),
            };
            let (end, special_pause) = match step {
                Some(Ok(Next::Finished)) => return Some(()),
                Some(Ok(Next::Done)) => (StepEnd::Success, None),
                Some(Ok(Next::After(pause))) => (StepEnd::Success, Some(pause)),
                Some(Ok(Next::NotDue)) => (StepEnd::NotDue, None),
                Some(Ok(Next::OffDuty)) => (StepEnd::OffDuty, None),
                Some(Err(error)) => after_error(&group, &schedule, error, attempts, began.elapsed()),
                None => {
                    job.reset();
                    (StepEnd::NotDue, Some(RESTART.pause(attempts)))
                }
            };
            record.end(end);
            pause = scaled(&group, special_pause.unwrap_or(schedule.interval));
            if schedule.is_fixed_rate && special_pause.is_none() {
                pause = pause.saturating_sub(began.elapsed());
            }
        }
    })
}

fn after_error(
    group: &Group,
    schedule: &Schedule,
    error: JobError,
    attempts: u32,
    took: Duration,
) -> (StepEnd, Option<Duration>) {
    let pause = error.pause.or(schedule.retry.map(|backoff| backoff.pause(attempts)));
    let sooner = Some(RETRY_AFTER.max(took * RETRY_PAUSE_FACTOR)).filter(|sooner| *sooner < schedule.interval);
    match classify(group, error) {
        end @ StepEnd::Failure(_) => (end, pause.or(sooner)),
        end => (end, pause),
    }
}

fn classify(group: &Group, error: JobError) -> StepEnd {
    // Health reports a missing quorum and a full disk by themselves, and must not lag behind when they end.
    if !error.is_failure || group.readiness.check().is_err() || group.host.admit(Class::Client, 0).is_err() {
        return StepEnd::Waiting(error.text);
    }
    StepEnd::Failure(error.text)
}

/// A job behind a pointer, so that the loop is compiled once.
trait Steps: Send {
    fn step<'a>(&'a mut self, group: &'a AtWork) -> BoxFuture<'a, Step>;

    fn reset(&mut self) {}
}

struct Stateful<J, N> {
    job: Option<J>,
    new: N,
}

impl<J: Job, N: Fn() -> J + Send> Steps for Stateful<J, N> {
    fn step<'a>(&'a mut self, group: &'a AtWork) -> BoxFuture<'a, Step> {
        Box::pin(self.job.get_or_insert_with(&self.new).step(group))
    }

    fn reset(&mut self) {
        self.job = None;
    }
}

struct Stateless<S>(S);

impl<S: Fn(AtWork) -> F + Send, F: Future<Output = Step> + Send + 'static> Steps for Stateless<S> {
    fn step<'a>(&'a mut self, group: &'a AtWork) -> BoxFuture<'a, Step> {
        Box::pin((self.0)(group.clone()))
    }
}

/// Faulty jobs in a real node. The tests add seconds to the job board themselves.
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    use testkit::wait::until;
    use tokio::sync::Semaphore;

    use super::*;
    use crate::host::lifetime::blocking;
    use crate::host::progress;
    use crate::{HealthState, JobState, JobStatus, Node, NodeConfig, WriteError};

    const OFTEN: Schedule = Schedule::every(Duration::from_millis(5)).cancellable();

    async fn healthy_node() -> (Node, tempfile::TempDir) {
        let folder = tempfile::tempdir().unwrap();
        let node = Node::start(NodeConfig { reserve_len: 0, ..NodeConfig::new(folder.path().join("data")) }).unwrap();
        becomes_healthy(&node).await;
        (node, folder)
    }

    async fn becomes_healthy(node: &Node) {
        until(async || node.health().cluster.state == HealthState::Healthy).await;
    }

    fn status(node: &Node) -> JobStatus {
        node.jobs().into_iter().find(|job| job.name == "sample").unwrap()
    }

    fn add_seconds(node: &Node, seconds: u64) {
        (0..seconds).for_each(|_| node.group().host.jobs.tick(true, 1));
    }

    fn assert_degraded(node: &Node, text: &str) {
        let verdict = node.health().cluster.groups.remove(0);
        let is_named = verdict.problems.iter().any(|problem| problem.contains("job sample") && problem.contains(text));
        assert!(is_named && verdict.state == HealthState::Degraded, "{verdict:?}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_panic_on_another_thread_is_reported_and_the_job_starts_anew() {
        static HAS_PANICKED: AtomicBool = AtomicBool::new(false);
        struct Fragile {
            is_broken: bool,
        }
        impl Job for Fragile {
            async fn step(&mut self, _: &AtWork) -> Step {
                let is_broken = self.is_broken;
                blocking(move || assert!(!is_broken, "broken on purpose")).await?;
                Ok(Next::Done)
            }
        }
        let (node, _folder) = healthy_node().await;
        start(node.group(), "sample", OFTEN, || Fragile { is_broken: !HAS_PANICKED.swap(true, Relaxed) });
        until(async || status(&node).last_success_ms.is_some()).await;
        assert_degraded(&node, "has panicked");
        assert_eq!(status(&node).last_error.unwrap().1, "panic: broken on purpose");
        add_seconds(&node, 60);
        becomes_healthy(&node).await;

        let ended = once(node.group(), "sample", |_| async { assert!(!HAS_PANICKED.load(Relaxed)) }).await.unwrap();
        assert_eq!((ended, status(&node).panics), (None, 2));
        assert_degraded(&node, "has panicked");
        node.shutdown().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_loop_restarts_after_a_panic_and_stalls_only_until_it_is_dropped() {
        static HAS_PANICKED: AtomicBool = AtomicBool::new(false);
        let (node, _folder) = healthy_node().await;
        let task = tokio::spawn(node.run_job("sample", |node| async move {
            assert!(HAS_PANICKED.swap(true, Relaxed), "broken on purpose");
            node.job_succeeded();
            std::future::pending::<()>().await;
        }));
        until(async || status(&node).last_success_ms.is_some() && status(&node).running_s.is_some()).await;
        assert_degraded(&node, "has panicked");
        add_seconds(&node, STALLED_AFTER_S + 1);
        assert_degraded(&node, "makes no progress");
        task.abort();
        becomes_healthy(&node).await;
        node.shutdown().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn lasting_failures_degrade_the_group_and_waiting_does_not() {
        static FAILS: AtomicBool = AtomicBool::new(true);
        let (node, _folder) = healthy_node().await;
        repeat(node.group(), "sample", OFTEN, |_| async {
            let no_quorum = WriteError::NoQuorum { reachable: 1, members: 3, needed: 2 };
            Err(if FAILS.load(Relaxed) { JobError::failed("bad sector") } else { no_quorum.into() })
        });
        until(async || status(&node).failures > 3).await;
        assert_eq!(status(&node).state, JobState::Retrying);
        add_seconds(&node, 60);
        until(async || status(&node).state == JobState::Failing).await;
        assert_degraded(&node, "keeps failing");

        FAILS.store(false, Relaxed);
        until(async || {
            add_seconds(&node, 60);
            status(&node).state == JobState::Waiting
        })
        .await;
        becomes_healthy(&node).await;
        assert_eq!(status(&node).last_error.unwrap().1, "bad sector");
        node.shutdown().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn only_a_step_without_progress_stalls_and_a_shutdown_cancels_it() {
        static WORK: Semaphore = Semaphore::const_new(0);
        let (node, _folder) = healthy_node().await;
        let task = once(node.group(), "sample", |_| async {
            let _ = progress::waiting("another job", WORK.acquire()).await;
            while let Ok(permit) = WORK.acquire().await {
                permit.forget();
                blocking(progress::advance).await.unwrap();
            }
        });
        until(async || status(&node).state == JobState::Waiting).await;
        add_seconds(&node, 2 * STALLED_AFTER_S);
        assert_eq!(status(&node).reason.unwrap(), "another job");
        for done in 1..=4 {
            WORK.add_permits(1);
            until(async || status(&node).progress == done).await;
            add_seconds(&node, STALLED_AFTER_S / 2);
            (0..STALLED_AFTER_S).for_each(|_| node.group().host.jobs.tick(false, 1));
            assert_eq!(status(&node).state, JobState::Running);
        }
        add_seconds(&node, STALLED_AFTER_S);
        assert_degraded(&node, "makes no progress");
        WORK.add_permits(1);
        becomes_healthy(&node).await;
        node.shutdown().await;
        assert_eq!(task.await.unwrap(), None);
    }
}
