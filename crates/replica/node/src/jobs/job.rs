//! What a job gives the runner: its steps, their results, and its schedule.

use std::fmt::Display;
use std::time::Duration;

use types::state::ReadError;

use super::background::AtWork;
use crate::error::{HistoryError, WriteError};
use crate::group::handle::Group;
use crate::host::job_board::STALLED_AFTER_S;
use crate::host::lifetime::Stopping;
use crate::host::pacing::Backoff;

/// Background work in steps. The runner creates the value anew after a panic, and when the member returns to duty.
pub(crate) trait Job: Send {
    fn step(&mut self, group: &AtWork) -> impl Future<Output = Step> + Send;
}

pub(crate) type Step = Result<Next, JobError>;

/// What follows a step that has not failed.
pub(crate) enum Next {
    /// The job has done its work, or has found none. The next step follows after the interval.
    Done,
    /// The same, with another pause.
    After(Duration),
    /// The next attempt is certain to come, but is not due yet. The result of the last one stands.
    NotDue,
    /// For a job whose rule of duty is not that of [`Schedule::on_duty`].
    OffDuty,
    /// The job ends.
    Finished,
}

impl Next {
    pub(crate) const AT_ONCE: Self = Self::After(Duration::ZERO);

    pub(crate) fn at_once_if(has_more: bool) -> Self {
        if has_more { Self::AT_ONCE } else { Self::Done }
    }
}

/// Why a step did not do its work.
#[derive(Debug)]
pub(crate) struct JobError {
    pub(super) text: String,
    pub(super) is_failure: bool,
    pub(super) pause: Option<Duration>,
}

impl JobError {
    /// A fault of this job or this member. If it lasts, the group is degraded.
    pub(crate) fn failed(error: impl Display) -> Self {
        Self { text: error.to_string(), is_failure: true, pause: None }
    }

    pub(crate) fn unsaved(what: &str, error: &std::io::Error) -> Self {
        Self::failed(format!("{what} could not be saved in the data directory: {error}"))
    }

    /// A cause outside the job, such as a peer that is down.
    pub(crate) fn waiting(reason: impl Display) -> Self {
        Self { is_failure: false, ..Self::failed(reason) }
    }

    /// An error in reading bodies, which is no failure while a member, a disk or a vault is out of service.
    pub(crate) fn unless_outage(group: &Group, error: impl Display) -> Self {
        let blobs = &group.blobs;
        let is_member_down = !blobs.health.absent.lock().is_empty();
        let has_outage = is_member_down
            || blobs.vault.disks().iter().any(|disk| disk.problem.is_some())
            || blobs.vaults().is_ok_and(|vaults| vaults.handles.iter().any(|vault| !vault.takes_writes()));
        Self { is_failure: !has_outage, ..Self::failed(error) }
    }

    /// Replaces the schedule's pause before the next attempt.
    pub(crate) fn retry_after(self, pause: Duration) -> Self {
        Self { pause: Some(pause), ..self }
    }
}

impl From<WriteError> for JobError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Failed(_) | WriteError::Body(_) | WriteError::TooLarge { .. } => Self::failed(error),
            _ => Self::waiting(error),
        }
    }
}

impl From<HistoryError> for JobError {
    fn from(error: HistoryError) -> Self {
        match error {
            HistoryError::Write(error) => error.into(),
            HistoryError::Kms(error) => Self::waiting(error),
            error => Self::failed(error),
        }
    }
}

impl From<ReadError> for JobError {
    fn from(error: ReadError) -> Self {
        Self::failed(error)
    }
}

impl From<Stopping> for JobError {
    fn from(error: Stopping) -> Self {
        Self::waiting(error)
    }
}

/// When the steps of a job run. Tests shorten all of these pauses, so a delay that safety depends on belongs inside a step.
#[derive(Clone, Copy)]
pub(crate) struct Schedule {
    pub(super) interval: Duration,
    pub(super) first_pause: Duration,
    pub(super) retry: Option<Backoff>,
    pub(super) stalled_after_s: u64,
    pub(super) needs_duty: bool,
    pub(super) deletes_data: bool,
    pub(super) is_cancellable: bool,
    pub(super) is_fixed_rate: bool,
    pub(super) is_scaled: bool,
}

impl Schedule {
    /// On every member, with this pause before each step. A shutdown waits for the running step.
    pub(crate) const fn every(interval: Duration) -> Self {
        Self {
            interval,
            first_pause: interval,
            retry: None,
            stalled_after_s: STALLED_AFTER_S,
            needs_duty: false,
            deletes_data: false,
            is_cancellable: false,
            is_fixed_rate: false,
            is_scaled: true,
        }
    }

    /// No pause precedes the first step.
    pub(crate) const fn at_start(self) -> Self {
        Self { first_pause: Duration::ZERO, ..self }
    }

    /// The first step runs at the start, and the interval includes the duration of a step.
    pub(crate) const fn fixed_rate(self) -> Self {
        Self { is_fixed_rate: true, ..self.at_start() }
    }

    /// Only on the member on duty.
    pub(crate) const fn on_duty(self) -> Self {
        Self { needs_duty: true, ..self }
    }

    /// For a job that deletes data which no client has asked to delete. It waits while the group is a copy in quarantine, whose
    /// rules would otherwise remove the very data for which an old backup was restored.
    pub(crate) const fn deletes_data(self) -> Self {
        Self { deletes_data: true, ..self }
    }

    /// A shutdown drops the running step at its next `await`.
    pub(crate) const fn cancellable(self) -> Self {
        Self { is_cancellable: true, ..self }
    }

    /// The pauses after steps that have failed or must wait.
    pub(crate) const fn retry(self, backoff: Backoff) -> Self {
        Self { retry: Some(backoff), ..self }
    }

    /// For a job with a long call that cannot report progress.
    pub(crate) const fn stalled_after(self, limit: Duration) -> Self {
        Self { stalled_after_s: limit.as_secs(), ..self }
    }

    /// For a job that measures time by its steps, or polls other nodes: `job_speed` does not apply.
    pub(crate) const fn unscaled(self) -> Self {
        Self { is_scaled: false, ..self }
    }
}
