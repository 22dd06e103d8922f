//! The methods of [`Node`] for background jobs: their states, and the job runner for the crates above this one.

use std::collections::BTreeMap;
use std::fmt::Display;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use types::ReplicaId;

use super::Node;
use crate::error::WriteError;
use crate::host::job_board::JobStatus;
use crate::jobs::job::JobError;
use crate::jobs::{drains, runner};

impl Node {
    /// This member's background jobs, by name.
    #[must_use]
    pub fn jobs(&self) -> Vec<JobStatus> {
        self.group().host.jobs.statuses()
    }

    /// The member that runs the jobs that the group needs only once, in this node's view.
    #[must_use]
    pub fn member_on_duty(&self) -> Option<ReplicaId> {
        self.group().duty.holder()
    }

    /// The bytes that each running drain has to move in all, by the disk's path or the vault's name.
    #[must_use]
    pub fn drain_totals(&self) -> BTreeMap<String, u64> {
        drains::totals(self.group())
    }

    /// Runs `work` as a background job until it returns or is dropped, and starts it again after a panic.
    ///
    /// It must end each turn of its loop with one of the methods below, or it is reported as stalled.
    pub fn run_job<F: Future<Output = ()> + Send + 'static>(
        &self,
        name: &'static str,
        work: impl Fn(Self) -> F + Send + 'static,
    ) -> BoxFuture<'static, ()> {
        let node = self.clone();
        runner::run_loop(self.group(), name, Box::new(move || work(node.clone()).boxed()))
    }

    /// The calling job has done a step, or has found nothing to do.
    pub fn job_succeeded(&self) {
        runner::end_step(self.group(), Ok(()));
    }

    /// The calling job cannot work now, for a reason outside this member.
    pub fn job_waits(&self, reason: &dyn Display) {
        runner::end_step(self.group(), Err(JobError::waiting(reason)));
    }

    /// A write of the calling job has returned an error, whose kind decides whether the job waits or has failed.
    pub fn job_write_failed(&self, error: WriteError) {
        runner::end_step(self.group(), Err(error.into()));
    }

    /// A step of the calling job has failed. If that lasts, the group is degraded.
    pub fn job_failed(&self, error: &dyn Display) {
        runner::end_step(self.group(), Err(JobError::failed(error)));
    }
}
