//! Step *propose*: passes the command to the loop, which assigns its timestamp and journals it.

use tokio::sync::oneshot;

use super::Writes;
use super::accept::Accepted;
use crate::error::WriteError;
use crate::group::inbox::Submitted;
use crate::group::ledger::receipts::Answer;

impl Writes {
    pub(super) fn propose(
        &self,
        accepted: Accepted,
    ) -> Result<oneshot::Receiver<Result<Answer, WriteError>>, WriteError> {
        let Accepted { write, answered } = accepted;
        self.inbox.request(&self.host, Submitted::Write(write))?;
        Ok(answered)
    }
}
