//! The route `jobs`: the background jobs of one node. Since 0.5.0; `docs/health.md#background-jobs` explains the terms.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The background jobs of one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Jobs {
    /// The node.
    pub replica: u32,
    /// The member that this node takes to be on duty.
    pub on_duty: Option<u32>,
    /// Its jobs, by name.
    pub jobs: Vec<Job>,
    /// The most bytes that the node has seen on each draining disk, by its path, and in each draining vault, by its name.
    #[serde(default)]
    pub drain_total_bytes: BTreeMap<String, u64>,
}

/// One job. Counts are since the node started.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Job {
    /// Its name. Releases may add, split or remove jobs.
    pub name: String,
    /// What it is doing.
    pub state: JobState,
    /// Whether that state degrades the group.
    pub faulty: bool,
    /// Why it is waiting.
    pub reason: Option<String>,
    /// For how long its current step has run; `null` between steps.
    pub running_seconds: Option<u64>,
    /// How far that step is, if the job can tell.
    pub percent: Option<u8>,
    /// Grows while the job works. Its unit differs from job to job.
    pub progress: u64,
    /// When a step last succeeded.
    pub last_success_ms: Option<u64>,
    /// Its last failure or panic, even if it has recovered since.
    pub last_error: Option<String>,
    /// When that happened.
    pub last_error_ms: Option<u64>,
    /// Steps that failed or panicked.
    pub failures: u64,
    /// Steps that panicked.
    pub panics: u64,
}

impl Job {
    /// A job that has done nothing yet.
    #[must_use]
    pub fn new(name: String, state: JobState) -> Self {
        Self {
            name,
            state,
            faulty: false,
            reason: None,
            running_seconds: None,
            percent: None,
            progress: 0,
            last_success_ms: None,
            last_error: None,
            last_error_ms: None,
            failures: 0,
            panics: 0,
        }
    }
}

/// The response of `DELETE scrub`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Cancellation {
    /// False if nothing was running.
    pub cancelled: bool,
}

impl Cancellation {
    /// A response with all fields.
    #[must_use]
    pub fn new(cancelled: bool) -> Self {
        Self { cancelled }
    }
}

open_enum! {
    /// What a job is doing.
    JobState {
        /// Nothing is due.
        Idle = "idle",
        /// Only the member on duty runs it.
        OffDuty = "off_duty",
        /// It cannot work now, through no fault of its own.
        Waiting = "waiting",
        /// It is at work.
        Running = "running",
        /// Its last attempt failed.
        Retrying = "retrying",
        /// Its attempts have failed for a minute.
        Failing = "failing",
        /// It has panicked.
        Panicked = "panicked",
        /// It is at work, but makes no progress.
        Stalled = "stalled",
    }
}
