//! What each background job is doing, and whether it is faulty (`docs/health.md#background-jobs`).
//!
//! Durations are counted in calls of [`JobBoard::tick`], not read from a clock. The time for which the process was stopped or
//! starved therefore does not count against a job.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;

use super::clock;

/// A job is failing once this many attempts have failed without a success, over at least [`FAILING_AFTER_S`].
const FAILURES_MIN: u32 = 3;
const FAILING_AFTER_S: u64 = 60;
/// A panic is reported for at least this long, so that a job that panics in every other step does not make health flap.
const PANIC_SHOWN_S: u64 = 60;
/// A failing job that begins to wait is reported for this long, for the same reason.
const FAILING_SHOWN_S: u64 = 60;
/// The default time without progress after which a step is stalled.
pub(crate) const STALLED_AFTER_S: u64 = 600;
/// An attempt that has run for this long, and has come twice as far as the failed one, ends the fault before it completes.
const RECOVERED_AFTER_S: u64 = 30;
/// Bytes of a stored error.
const ERROR_LEN_MAX: usize = 1000;

/// What a job is doing, from least to most notable.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum JobState {
    /// Nothing is due.
    #[default]
    Idle,
    /// Only the member on duty runs it.
    OffDuty,
    /// It cannot work now, through no fault of its own.
    Waiting,
    /// It is at work.
    Running,
    /// Its last attempt failed.
    Retrying,
    /// Its attempts have failed for a minute.
    Failing,
    /// It has panicked.
    Panicked,
    /// It is at work, but makes no progress.
    Stalled,
}

impl JobState {
    /// The name in JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::OffDuty => "off_duty",
            Self::Waiting => "waiting",
            Self::Running => "running",
            Self::Retrying => "retrying",
            Self::Failing => "failing",
            Self::Panicked => "panicked",
            Self::Stalled => "stalled",
        }
    }

    /// Whether a job in this state degrades its group.
    #[must_use]
    pub fn is_fault(self) -> bool {
        self >= Self::Failing
    }
}

/// One background job of a node. Counts are since the node started, and times are Unix milliseconds.
#[derive(Clone, Debug, Default)]
pub struct JobStatus {
    /// Its name.
    pub name: &'static str,
    /// What it is doing.
    pub state: JobState,
    /// Why it is waiting.
    pub reason: Option<String>,
    /// For how long its current step has run.
    pub running_s: Option<u64>,
    /// How far that step is, if the job can tell.
    pub percent: Option<u8>,
    /// Grows while the job works.
    pub progress: u64,
    /// When a step last succeeded.
    pub last_success_ms: Option<u64>,
    /// The time and the text of its last failure or panic.
    pub last_error: Option<(u64, String)>,
    /// Steps that failed or panicked.
    pub failures: u64,
    /// Steps that panicked.
    pub panics: u64,
}

/// How a step ended.
pub(crate) enum StepEnd {
    Success,
    /// It attempted nothing, so the result of the last attempt stands.
    NotDue,
    OffDuty,
    Waiting(String),
    Failure(String),
    Panic(String),
}

/// The records of all jobs of a node.
#[derive(Default)]
pub(crate) struct JobBoard(Mutex<Vec<Arc<JobRecord>>>);

impl JobBoard {
    /// The record for a new task. It continues that of an ended task with this name, so the board grows only with concurrency.
    pub(crate) fn register(&self, name: &'static str) -> Arc<JobRecord> {
        let mut records = self.0.lock();
        if let Some(unused) = records.iter().find(|record| record.name == name && Arc::strong_count(record) == 1) {
            return unused.clone();
        }
        let record = Arc::new(JobRecord { name, progress: AtomicU64::new(0), history: Mutex::default() });
        records.push(record.clone());
        record
    }

    /// Counts one second. No step stalls unless the member `is_ready`, because it may be waiting for a quorum. `speed` does not
    /// apply to stalls either, because it makes no step faster.
    pub(crate) fn tick(&self, is_ready: bool, speed: u32) {
        for record in self.0.lock().iter() {
            let (history, progress) = (&mut *record.history.lock(), record.progress.load(Relaxed));
            history.panic_shown_s = history.panic_shown_s.saturating_sub(speed.into());
            if let Some(streak) = &mut history.streak {
                if history.last.state == JobState::Waiting {
                    streak.shown_s = streak.shown_s.saturating_sub(speed.into());
                } else {
                    streak.lasted_s += u64::from(speed);
                }
            }
            let Some(step) = &mut history.step else { continue };
            step.running_s += 1;
            if std::mem::replace(&mut step.progress_seen, progress) != progress || step.blocked.is_some() {
                step.silent_s = 0;
            } else if is_ready {
                step.silent_s += 1;
                if step.silent_s == step.stalled_after_s {
                    tracing::error!(job = record.name, seconds = step.silent_s, "a background job makes no progress");
                }
            }
        }
    }

    /// All jobs, by name. Tasks with the same name are one job, in the most notable of their states.
    pub(crate) fn statuses(&self) -> Vec<JobStatus> {
        let mut jobs: Vec<JobStatus> = self.0.lock().iter().map(|record| record.status()).collect();
        jobs.sort_by_key(|job| (job.name, std::cmp::Reverse(job.state)));
        jobs.dedup_by(|other, job| {
            if other.name == job.name {
                job.progress += other.progress;
                job.failures += other.failures;
                job.panics += other.panics;
                job.last_success_ms = job.last_success_ms.max(other.last_success_ms);
                job.last_error = job.last_error.take().max(other.last_error.take());
            }
            other.name == job.name
        });
        jobs
    }

    /// The tasks that are failing, panicked or stalled.
    pub(crate) fn faults(&self) -> Vec<(&'static str, JobState)> {
        let state = |record: &JobRecord| record.history.lock().state(record.progress.load(Relaxed));
        self.0.lock().iter().map(|record| (record.name, state(record))).filter(|(_, state)| state.is_fault()).collect()
    }
}

/// The record of one task.
pub(crate) struct JobRecord {
    name: &'static str,
    progress: AtomicU64,
    history: Mutex<History>,
}

#[derive(Default)]
struct History {
    /// As of the end of the last attempt.
    last: JobStatus,
    step: Option<RunningStep>,
    streak: Option<Streak>,
    /// Attempts in a row that ended with waiting.
    waits: u32,
    panic_shown_s: u64,
}

#[derive(Default)]
struct RunningStep {
    progress_before: u64,
    progress_seen: u64,
    running_s: u64,
    silent_s: u64,
    stalled_after_s: u64,
    percent: Option<u8>,
    blocked: Option<&'static str>,
}

/// The failures since the job last succeeded or was off duty.
#[derive(Default)]
struct Streak {
    count: u32,
    /// Without the time spent waiting, so that an outage does not turn a few failures into a fault.
    lasted_s: u64,
    /// What remains of [`FAILING_SHOWN_S`].
    shown_s: u64,
    /// The most progress that one of the attempts made.
    progress_max: u64,
}

impl JobRecord {
    pub(crate) fn begin(&self, stalled_after_s: u64) {
        let progress_before = self.progress.load(Relaxed);
        let step =
            RunningStep { progress_before, progress_seen: progress_before, stalled_after_s, ..Default::default() };
        self.history.lock().step = Some(step);
    }

    /// Ends the running step, if there is one. Repeated failures and waits are logged at doubling distances.
    pub(crate) fn end(&self, end: StepEnd) {
        let (history, job, now_ms) = (&mut *self.history.lock(), self.name, clock::now().wall_ns / 1_000_000);
        let Some(step) = history.step.take().filter(|_| !matches!(end, StepEnd::NotDue)) else { return };
        let (last, streak, waits) = (&mut history.last, history.streak.take(), std::mem::take(&mut history.waits));
        let is_panic = matches!(end, StepEnd::Panic(_));
        (last.state, last.reason) = match end {
            StepEnd::Success | StepEnd::NotDue => {
                if streak.is_some() {
                    tracing::info!(job, "a background job works again");
                }
                self.advance();
                last.last_success_ms = Some(now_ms);
                (JobState::Idle, None)
            }
            StepEnd::OffDuty => (JobState::OffDuty, None),
            StepEnd::Waiting(reason) => {
                history.streak = streak;
                history.waits = waits.saturating_add(1);
                if history.waits > 1 && history.waits.is_power_of_two() {
                    tracing::info!(job, reason, "a background job is waiting");
                }
                (JobState::Waiting, Some(shortened(reason)))
            }
            StepEnd::Failure(error) | StepEnd::Panic(error) => {
                let streak = history.streak.insert(streak.unwrap_or_default());
                streak.count = streak.count.saturating_add(1);
                streak.progress_max = streak.progress_max.max(self.progress.load(Relaxed) - step.progress_before);
                if streak.count.is_power_of_two() {
                    tracing::warn!(job, error, attempts = streak.count, "a background job failed");
                }
                last.failures += 1;
                last.last_error = Some((now_ms, shortened(error)));
                if is_panic {
                    last.panics += 1;
                    history.panic_shown_s = PANIC_SHOWN_S;
                }
                // Decided only when an attempt fails: during a pause, the cause may have ended already.
                let is_failing = streak.count >= FAILURES_MIN && streak.lasted_s >= FAILING_AFTER_S;
                streak.shown_s = if is_failing { FAILING_SHOWN_S } else { 0 };
                (if is_failing { JobState::Failing } else { JobState::Retrying }, None)
            }
        };
    }

    /// The task has ended, so no later attempt will clear its failures.
    pub(crate) fn close(&self) {
        let history = &mut *self.history.lock();
        (history.step, history.streak, history.last.state, history.last.reason) = (None, None, JobState::Idle, None);
    }

    pub(super) fn advance(&self) {
        self.progress.fetch_add(1, Relaxed);
    }

    pub(super) fn set_percent(&self, percent: u8) {
        self.history.lock().step.iter_mut().for_each(|step| step.percent = Some(percent));
    }

    pub(super) fn set_blocked(&self, reason: Option<&'static str>) {
        self.history.lock().step.iter_mut().for_each(|step| step.blocked = reason);
    }

    fn status(&self) -> JobStatus {
        let (history, progress) = (self.history.lock(), self.progress.load(Relaxed));
        let (state, step, last) = (history.state(progress), history.step.as_ref(), history.last.clone());
        let reason = step.and_then(|step| step.blocked).map(str::to_owned).or(last.reason);
        JobStatus {
            name: self.name,
            state,
            reason: reason.filter(|_| state == JobState::Waiting),
            running_s: step.map(|step| step.running_s),
            percent: step.and_then(|step| step.percent),
            progress,
            ..last
        }
    }
}

impl History {
    fn state(&self, progress: u64) -> JobState {
        let streak = self.streak.as_ref().filter(|streak| self.last.state != JobState::Waiting || streak.shown_s > 0);
        let last = if streak.is_some_and(|streak| streak.shown_s > 0) { JobState::Failing } else { self.last.state };
        let Some(step) = &self.step else {
            return if self.panic_shown_s > 0 { JobState::Panicked } else { last };
        };
        let done = progress.saturating_sub(step.progress_before);
        let is_unresolved = |streak: &Streak| step.running_s < RECOVERED_AFTER_S || done <= 2 * streak.progress_max;
        if step.silent_s >= step.stalled_after_s {
            JobState::Stalled
        } else if self.panic_shown_s > 0 {
            JobState::Panicked
        } else if streak.is_some_and(is_unresolved) {
            last
        } else if step.blocked.is_some() || (self.last.state == JobState::Waiting && done == 0) {
            JobState::Waiting
        } else {
            JobState::Running
        }
    }
}

fn shortened(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(ERROR_LEN_MAX));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAILURE: StepEnd = StepEnd::Failure(String::new());
    const WAIT: StepEnd = StepEnd::Waiting(String::new());

    /// The state after a step and the pause that follows it.
    fn step(board: &JobBoard, end: StepEnd, pause_s: u64) -> JobState {
        let record = board.register("sample");
        record.begin(STALLED_AFTER_S);
        record.end(end);
        (0..pause_s).for_each(|_| board.tick(true, 1));
        record.status().state
    }

    #[test]
    fn waits_between_failures_hide_no_fault_and_the_fault_can_end() {
        for (end, pause_s) in [(StepEnd::Success, 0), (StepEnd::OffDuty, 0), (WAIT, FAILING_SHOWN_S)] {
            let board = JobBoard::default();
            for _ in 0..2 {
                assert_eq!(step(&board, FAILURE, 30), JobState::Retrying);
                assert_eq!(step(&board, WAIT, 30), JobState::Waiting);
            }
            assert_eq!(step(&board, FAILURE, 30), JobState::Failing);
            assert_eq!(step(&board, WAIT, 30), JobState::Failing);
            assert!(!step(&board, end, pause_s).is_fault());
        }
    }

    #[test]
    fn an_outage_does_not_count_as_time_of_failure() {
        let board = JobBoard::default();
        for _ in 0..5 {
            assert_eq!(step(&board, FAILURE, 1), JobState::Retrying);
            assert_eq!(step(&board, WAIT, 600), JobState::Waiting);
        }
    }
}
