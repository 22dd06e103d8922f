//! Step *ack*: waits for the proof that the client asked for, and builds the response.

use types::{Command, Op, OrderKey, Outcome, Refusal};

use super::Writes;
use super::accept::{Deadline, Wait};
use crate::config::Engine;
use crate::error::WriteError;
use crate::group::ledger::receipts::{Answer, inclusion_receipt};

/// What a client gets.
#[derive(Clone, Debug)]
pub struct Written {
    /// What the command gave.
    pub outcome: Outcome,
    /// The order key of its first entry; of a retry, of the first entry of the first attempt.
    pub order: OrderKey,
    /// The commit receipt, in binary form, or one of inclusion where another member decided the command, too few vouchers are at hand, or it is a retry;
    /// absent when receipts are turned off, or the log is far behind.
    pub receipt: Option<Vec<u8>>,
    /// The operation, where it was refused because who may do what has changed ([`types::Refusal::AccessChanged`]): it is to be
    /// judged and written again.
    pub refused: Option<Box<Op>>,
    /// The write's deadline, which also binds its [repetition](crate::Node::write_until).
    pub deadline: Option<Deadline>,
    /// The command, if it was refused with [`Refusal::Unsettled`]. The write path repeats it, so no client sees that refusal.
    pub(super) unsettled: Option<Box<Command>>,
}

impl Written {
    /// `command` is needed only if the outcome is a refusal after which it is written again.
    pub(super) fn new(outcome: Outcome, order: OrderKey, receipt: Option<Vec<u8>>, command: Option<&Command>) -> Self {
        let (refused, unsettled) = match outcome {
            Outcome::Refused(Refusal::AccessChanged) => (command.map(|command| Box::new(command.op.clone())), None),
            Outcome::Refused(Refusal::Unsettled) => (None, command.cloned().map(Box::new)),
            _ => (None, None),
        };
        Self { outcome, order, receipt, refused, deadline: None, unsettled }
    }
}

impl Writes {
    pub(super) async fn ack(&self, answer: Answer, wait: Wait) -> Result<Written, WriteError> {
        let order = answer.order();
        if matches!(
            answer.outcome(),
            Outcome::Refused(Refusal::Unsettled | Refusal::BodyLate | Refusal::Late | Refusal::Overtaken)
        ) {
            return Ok(Written::new(answer.outcome().clone(), order, None, answer.refused()));
        }
        let first_attempt = answer.first_attempt();
        let has_commit = self.host.config.receipts && first_attempt.is_none();
        let (commit, has_quorum) = has_commit.then(|| answer.receipt(&self.ledger)).flatten().unzip();
        // The first attempt stands before it.
        self.wait_for(wait, order).await?;
        let order = first_attempt.unwrap_or(order);
        // Who has waited for the log gets its word.
        // The engine `raft` gives no evidence of a commit: nobody waits for the log who has not asked for that.
        let has_evidence = self.host.config.engine == Engine::Dace;
        let is_of_log = (has_quorum != Some(true) && has_evidence) || wait != Wait::Commit;
        let inclusion = if is_of_log && self.host.config.receipts && self.host.config.ledger {
            inclusion_receipt(&self.ledger, order).await
        } else {
            None
        };
        let receipt = inclusion.or(commit);
        Ok(Written::new(answer.outcome().clone(), order, receipt, answer.refused()))
    }

    /// Waits for what the client wants to wait for.
    pub(super) async fn wait_for(&self, wait: Wait, order: OrderKey) -> Result<(), WriteError> {
        let within = self.host.config.write_timeout;
        let waited = match wait {
            Wait::Commit => return Ok(()),
            Wait::Included => tokio::time::timeout(within, self.ledger.wait_included(order)).await,
            Wait::Witnessed => tokio::time::timeout(within, self.ledger.witnesses.wait_witnessed(order)).await,
        };
        waited.map_err(|_| WriteError::Unproved)
    }
}
