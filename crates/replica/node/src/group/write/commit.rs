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
        match tokio::time::timeout(self.host.config.write_timeout, answered).await {
            Ok(Ok(answer)) => answer,
            // The loop dropped the sender: it ended before it could answer.
            Ok(Err(_)) => Err(match self.host.running() {
                Err(WriteError::Failed(reason)) => WriteError::Failed(reason),
                // A shutdown is no failure, but the outcome is unknown.
                _ => WriteError::TimedOut,
            }),
            Err(_) => Err(WriteError::TimedOut),
        }
    }
}
