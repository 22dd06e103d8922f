//! Linearizable reads. The leader returns a read index, under its lease or after hearing from a majority. The read
//! waits until the local state has reached that index and is then served locally.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::ReadPolicy;
use openraft::errors::{LinearizableReadError, RaftError};
use parking_lot::Mutex;
use types::Timestamp;

use super::Engine;
use super::error::RaftFailure;
use super::wire::{Answer, Call};
use crate::error::WriteError;
use crate::group::read::barrier::ReadIndex;
use crate::host::clock;

/// Between two questions while there is no leader.
const LEADERLESS: Duration = Duration::from_millis(10);

impl ReadIndex for Engine {
    /// Boxed, because callers and openraft both nest futures deeply, and together they exceed the compiler's recursion limit.
    fn wait_for_read_index(self: Arc<Self>, timeout: Duration) -> BoxFuture<'static, Result<(), WriteError>> {
        Box::pin(async move { self.catch_up(timeout).await })
    }
}

impl Engine {
    async fn catch_up(&self, within: Duration) -> Result<(), WriteError> {
        let caught_up = async {
            let index = loop {
                match self.read_index().await {
                    Ok(index) => break index,
                    Err(reason) => {
                        self.running()?;
                        tracing::debug!(%reason, "retrying a read");
                        tokio::time::sleep(LEADERLESS).await;
                    }
                }
            };
            self.wait_for(|applied| applied.next > index).await
        };
        let late = || WriteError::NotReady("no leader responded in time".to_owned());
        tokio::time::timeout(within, caught_up).await.unwrap_or_else(|_| Err(late()))
    }

    /// Returns when everything up to a timestamp is executed here.
    pub(super) async fn follow(&self, timestamp: Timestamp) -> Result<(), WriteError> {
        self.wait_for(|applied| applied.timestamp >= timestamp).await
    }

    async fn wait_for(&self, is_there: impl Fn(&super::Applied) -> bool) -> Result<(), WriteError> {
        let mut applied = self.applied.clone();
        // The machine ends with openraft.
        applied.wait_for(is_there).await.map(drop).map_err(|_| WriteError::Stopping)
    }

    fn running(&self) -> Result<(), WriteError> {
        self.group.upgrade().map_or(Err(WriteError::Stopping), |group| group.host.running())
    }

    async fn read_index(&self) -> Result<u64, RaftFailure> {
        let leading = self.leading().ok_or(RaftFailure::NoLeader)?;
        if leading.leader == self.replica {
            return self.confirm().await;
        }
        // An answer comes within a few round trips, or there will be another leader.
        match self.calls.ask(leading.leader, Call::Read, super::run::ELECTION_MAX).await {
            Ok(Answer::ReadAt(index)) => Ok(index),
            Ok(Answer::Refused(reason)) => Err(RaftFailure::Refused(reason)),
            Ok(_) => Err(RaftFailure::WrongResponse),
            Err(error) => Err(error.into()),
        }
    }

    /// As the leader: the entry that a read which begins now must see.
    pub(super) async fn confirm(&self) -> Result<u64, RaftFailure> {
        let leased = self.raft.get_read_linearizer(ReadPolicy::LeaseRead).await;
        let is_doubtful = match &leased {
            Ok(_) => self.sleeps.note(clock::now().mono_ns, clock::suspended_ns()),
            Err(error) => matches!(error, RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))),
        };
        let confirmed = if is_doubtful { self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await } else { leased };
        confirmed.map(|linearizer| linearizer.read_log_id().index()).map_err(RaftFailure::library)
    }
}

/// When this machine was suspended last. openraft measures its lease by a clock that stands still meanwhile, while others elect another
/// leader.
#[derive(Default)]
pub(super) struct Sleeps {
    /// Suspended time as of the last look, and until when a lease may be older than it seems, both in ns.
    last: Mutex<(u64, u64)>,
}

impl Sleeps {
    /// Whether a lease that was valid a moment ago may be older than it seemed.
    fn note(&self, now_ns: u64, suspended_ns: u64) -> bool {
        /// Two clocks are not read at once.
        const TOLERANCE_NS: u64 = 10_000_000;
        let lease_ns = u64::try_from(super::run::ELECTION_MAX.as_nanos()).unwrap_or(u64::MAX);
        let (before, until) = &mut *self.last.lock();
        if suspended_ns > *before + TOLERANCE_NS {
            *until = now_ns + lease_ns;
        }
        *before = suspended_ns;
        now_ns < *until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_counts_for_nothing_for_a_while_after_a_suspension() {
        let (sleeps, second) = (Sleeps::default(), 1_000_000_000);
        assert!(!sleeps.note(second, 0));
        assert!(!sleeps.note(2 * second, 1000));
        assert!(sleeps.note(9 * second, 5 * second));
        assert!(sleeps.note(9 * second + 1, 5 * second));
        assert!(!sleeps.note(10 * second, 5 * second));
    }
}
