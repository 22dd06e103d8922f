//! The background jobs of this node.

use api::jobs::{Job, Jobs};
use node::{JobStatus, Node};

pub(super) fn list(node: &Node) -> Jobs {
    let mut list = Jobs::default();
    (list.replica, list.on_duty) = (node.replica().0, node.member_on_duty().map(|member| member.0));
    list.jobs.extend(node.jobs().into_iter().map(describe));
    list.drain_total_bytes = node.drain_totals();
    list
}

fn describe(status: JobStatus) -> Job {
    let mut job = Job::new(status.name.to_owned(), status.state.name().into());
    (job.faulty, job.reason) = (status.state.is_fault(), status.reason);
    (job.running_seconds, job.percent, job.progress) = (status.running_s, status.percent, status.progress);
    (job.last_success_ms, job.failures, job.panics) = (status.last_success_ms, status.failures, status.panics);
    (job.last_error_ms, job.last_error) = status.last_error.unzip();
    job
}
