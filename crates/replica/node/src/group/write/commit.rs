//! Step *commit*: waits until the command is decided, durable at its quorum, and executed.

use tokio::sync::oneshot;

use super::Writes;
use crate::error::WriteError;
use crate::group::ledger::receipts::Answer;

impl Writes {
    pub(super) async fn commit(
        &self,
        answered: oneshot::Receiver<Result<Answer, WriteError>>,
    ) -> Result<Answer, WriteError> {
        match self.host.stall.wait(self.host.config.write_timeout, answered).await {
            Some(Ok(answer)) => answer,
            // The loop dropped the sender: it ended before it could answer.
            Some(Err(_)) => Err(match self.host.running() {
                Err(WriteError::Failed(reason)) => WriteError::Failed(reason),
                // A shutdown is no failure, but the outcome is unknown.
                _ => WriteError::TimedOut,
            }),
            None => Err(WriteError::TimedOut),
        }
    }
}
