//! In the root: waits until other groups have confirmed a change, or have finished a task.

use std::time::Duration;

use catalog::groups::{self, TaskStatus};
use tokio::time::{Instant, timeout};
use types::groups::Profile;
use types::state::ReadError;
use types::{GroupId, Op, OrderKey};

use super::Cluster;
use crate::error::WriteError;
use crate::host::first_start::REJOIN;

/// How long a change waits for the other groups. It covers the failure of a member at either end.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);
/// A change that only grants something does not wait for a group whose outbox has an entry of this age.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(3);
/// Time between two checks while nothing changes.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl Cluster {
    /// Waits for the groups that copy what `op` is about. The local state must have the operation.
    pub(crate) async fn await_groups(&self, op: &Op) -> Result<(), WriteError> {
        let Some(wait) = self.state.read_shared(|rows| groups::awaited(rows, op)).map_err(unknown)? else {
            return Ok(());
        };
        let missing = || -> Result<Vec<Profile>, ReadError> {
            let mut missing = self.state.read_shared(|rows| groups::unconfirmed(rows, &wait))?;
            if !wait.is_required {
                missing
                    .retain(|profile| self.lag(profile.group).ok().flatten().is_none_or(|lag| lag < UNREACHABLE_AFTER));
            }
            Ok(missing)
        };
        let missing = self.wait_until(missing, Vec::is_empty).await?;
        if missing.is_empty() || !wait.is_required { Ok(()) } else { Err(unconfirmed(missing)) }
    }

    /// Waits until a restored root has recorded the running groups. Before that, it would acknowledge a change without them.
    pub(crate) async fn await_rejoin(&self) -> Result<(), WriteError> {
        if self.wait_until(|| Ok(self.host.config.data.join(REJOIN).exists()), |is_pending| !is_pending).await? {
            return Err(WriteError::NotReady(
                "it was restored, and has not yet recorded the running groups".to_owned(),
            ));
        }
        Ok(())
    }

    /// Waits until a restored root has the rows of its groups. Before that, a change could be based on outdated rows.
    pub(crate) async fn await_recovery(&self) -> Result<(), WriteError> {
        self.wait_until(|| Ok(self.standing.is_recovering()), |is_recovering| !is_recovering).await?;
        self.standing.check_recovered()
    }

    /// The status of a task once it has ended, or the time is over.
    pub(crate) async fn await_task(&self, task: OrderKey) -> Result<TaskStatus, WriteError> {
        let status = || self.state.read_shared(|rows| groups::task(rows, task));
        self.wait_until(status, |status| !matches!(status, TaskStatus::Waiting(_))).await
    }

    /// Waits until the group has deleted the hidden rows of a bucket. Returns whether it has, and no move is planned.
    pub(crate) async fn await_cleared(&self, bucket: &str) -> Result<bool, WriteError> {
        let read =
            || self.state.read_shared(|rows| groups::moves::holding(rows, bucket)).map(Option::unwrap_or_default);
        let held = self.wait_until(read, |held| held.plan.is_some() || held.leftovers.is_none()).await?;
        Ok(held.plan.is_none() && !held.is_busy())
    }

    /// The age of the oldest change that a group has not confirmed.
    pub(crate) fn lag(&self, group: GroupId) -> Result<Option<Duration>, ReadError> {
        let oldest = self.state.read_shared(|rows| groups::oldest_pending(rows, group))?;
        Ok(oldest.map(|oldest| Duration::from_nanos(self.host.cluster_clock.now().0.saturating_sub(oldest.0))))
    }

    /// Reads until `is_done` accepts the result or the time is over, and returns the last result.
    async fn wait_until<T>(
        &self,
        read: impl Fn() -> Result<T, ReadError>,
        is_done: impl Fn(&T) -> bool,
    ) -> Result<T, WriteError> {
        let deadline = Instant::now() + CONFIRM_TIMEOUT.min(self.host.config.write_timeout);
        loop {
            let seen = self.state.overlay.shared_generation();
            let found = read().map_err(unknown)?;
            if is_done(&found) || Instant::now() >= deadline || self.host.running().is_err() {
                return Ok(found);
            }
            let _ = timeout(CHECK_INTERVAL, self.state.overlay.shared_changed(seen)).await;
        }
    }
}

/// The error that names the groups whose confirmation is missing.
pub(crate) fn unconfirmed(groups: Vec<Profile>) -> WriteError {
    WriteError::Unconfirmed { groups: groups.into_iter().map(|profile| (profile.group, profile.name)).collect() }
}

/// The command is committed by now, so the error must not promise that nothing was done.
fn unknown(error: ReadError) -> WriteError {
    WriteError::Failed(error.0)
}
