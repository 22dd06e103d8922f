//! Lets code at any depth tell the job that runs it about its progress. Outside a job, these functions record nothing.

use std::sync::Arc;

use super::job_board::JobRecord;

tokio::task_local! {
    /// Set by the job runner, and passed on to other threads by `lifetime::blocking`.
    pub(crate) static CURRENT_JOB: Arc<JobRecord>;
}

/// Counts a piece of work. A loop whose length grows with the stored data must call this, or it is reported as stalled.
pub(crate) fn advance() {
    let _ = CURRENT_JOB.try_with(|job| job.advance());
}

/// Reports the position of a pass that goes through the bodies by the first byte of their IDs.
pub(crate) fn reach_prefix(prefix: u8) {
    let _ = CURRENT_JOB.try_with(|job| job.set_percent((u32::from(prefix) * 100 / 256) as u8));
}

/// Awaits something that may rightly take any time, such as a lock that another job holds.
pub(crate) async fn waiting<T>(reason: &'static str, event: impl Future<Output = T>) -> T {
    struct Wait(Arc<JobRecord>);

    impl Drop for Wait {
        fn drop(&mut self) {
            self.0.set_blocked(None);
        }
    }

    let _wait = CURRENT_JOB.try_with(|job| {
        job.set_blocked(Some(reason));
        Wait(job.clone())
    });
    event.await
}
