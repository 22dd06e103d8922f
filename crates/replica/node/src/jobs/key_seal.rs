//! Checks that the next start could open the sealed keys directory, while there is still time to correct that.

use std::sync::Arc;
use std::time::Duration;

use super::job::{JobError, Next, Schedule};
use super::runner;
use crate::group::handle::Group;

const EVERY: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_secs(10);

pub(super) fn spawn(group: &Arc<Group>) {
    if group.host.config.kms.is_none() && group.host.config.seal.recovery_file.is_none() {
        return;
    }
    runner::repeat(group, "seal-check", Schedule::every(EVERY).cancellable(), |group| async move {
        match group.host.key_seal.check(&group.host.config).await.problem {
            // Health reports the seal itself, so this is no fault of the job.
            Some(problem) => Err(JobError::waiting(problem).retry_after(RETRY_AFTER)),
            None => Ok(Next::Done),
        }
    });
}
