//! Forwards a write to the preferred coordinator (the *home*) of its key range, so that one coordinator orders those
//! writes without conflicts.
//!
//! If the home fails or is slow, this member proposes a second copy of the command. Both have one [`ForwardId`], so
//! only the first one executed takes effect. This member executes both, and so learns the outcome either way. Before
//! cluster version 6 a second copy could take effect too, so none is proposed, and the outcome is unknown.
//!
//! The home is only a preference. A command that is too large for a request, or that exceeds the limit of requests,
//! is proposed locally.

use std::sync::Arc;
use std::time::Duration;

use minicbor::bytes::ByteVec;
use types::command::ForwardId;
use types::{Command, Op, Outcome, Refusal, ReplicaId};

use super::Writes;
use super::accept::Wait;
use super::ack::Written;
use crate::error::WriteError;
use crate::group::ledger::receipts::{Answer, inclusion_receipt};
use crate::host::keys::random;
use crate::net::Link;
use crate::net::requests::{AskError, Request};
use crate::net::responses::Forwarded;
use crate::replica::command::unencodable;
use crate::replica::forwards::{ForwardWatch, Learned};

/// Between two looks whether the home is still there.
const LOOK: Duration = Duration::from_millis(20);
/// How long a home that seems healthy may take, beside four response times, before a second copy is proposed.
const HOME_TIMEOUT: Duration = Duration::from_secs(2);
/// Between two attempts to propose the second copy while the local queues are full.
const RETRY_DELAY: Duration = Duration::from_millis(100);

impl Writes {
    /// The home of what a command writes, if that is another full member which can be reached and is not slow.
    ///
    /// While this member is slow, the nearest healthy one is the home of all other keys. The proposals of a slow coordinator would
    /// hold back the cuts, listings and conflicting writes of every member.
    pub(super) fn home(&self, command: &Command) -> Option<(ReplicaId, Arc<dyn Link>)> {
        let (bucket, key) = command.op.first_key()?;
        let is_usable = |home: &ReplicaId| {
            *home != self.identity.replica
                && self.members.current().is_holder(*home)
                && !self.members.is_suspected(*home)
                && !self.blobs.is_slow(*home)
        };
        let home = self.leased.home(bucket, key).filter(is_usable).or_else(|| {
            let peers = self.blobs.is_slow(self.identity.replica).then(|| self.links.peers())?;
            peers
                .into_iter()
                .filter(is_usable)
                .min_by_key(|peer| self.links.response_time(*peer).unwrap_or(Duration::MAX))
        })?;
        Some((home, self.links.link_to(home)?))
    }

    /// Hands a command to the home of its zone. `None`: it is to be proposed here.
    pub(super) async fn forward(
        &self,
        (home, link): (ReplicaId, Arc<dyn Link>),
        command: &Command,
    ) -> Result<Option<Written>, WriteError> {
        let has_id = command.logic >= catalog::LOGIC_WITH_FORWARD_IDS;
        let id = has_id.then(|| ForwardId { sent: self.host.cluster_clock.now(), nonce: random() });
        let command = Command { forwarded: id, ..command.clone() };
        let request = Request::propose(ByteVec::from(command.to_bytes().map_err(unencodable)?));
        let watch = id.map(|id| self.overlay.forwards().watch(id, home));
        let mut timeout = self.host.config.write_timeout;
        if has_id {
            timeout = timeout.min(HOME_TIMEOUT + 4 * self.links.response_time(home).unwrap_or_default());
        }
        let response = tokio::select! {
            response = request.send_briefly(link.as_ref()) => match response {
                Ok(None) => return Ok(None),
                Err(AskError::Malformed(error)) => return Err(WriteError::Failed(error.to_string())),
                // A link that broke may have delivered the command.
                response => response.ok().flatten(),
            },
            () = self.lost(home, has_id) => None,
            () = tokio::time::sleep(timeout) => None,
        };
        match response {
            // The only copy was out of time, as it can be while a clock is wrong.
            Some(Forwarded::Done(outcome, ..)) if *outcome == Outcome::Refused(Refusal::Superseded) => Ok(None),
            Some(Forwarded::Done(outcome, order, receipt)) => {
                Ok(Some(self.written_by_home(&command, (*outcome, order), receipt.map(Vec::from))))
            }
            Some(Forwarded::Declined(reason)) => {
                tracing::debug!(%home, %reason, "the home of a key range did not accept a write");
                Ok(None)
            }
            Some(Forwarded::Unknown(_)) | None => {
                self.take_over(&command, watch.ok_or(WriteError::TimedOut)?).await.map(Some)
            }
        }
    }

    /// Finds the outcome of a command that the home may have proposed. Every error means that it is still unknown.
    async fn take_over(&self, command: &Command, mut watch: ForwardWatch<'_>) -> Result<Written, WriteError> {
        let second = tokio::time::timeout(self.host.config.write_timeout, self.propose_second_copy(command));
        let learned = tokio::select! {
            biased;
            learned = &mut watch.learned => learned.ok(),
            second = second => match second {
                Ok(Ok(answer)) if *answer.outcome() != Outcome::Refused(Refusal::Superseded) => {
                    self.host.metrics.taken_over();
                    return self.ack(answer, Wait::Commit).await;
                }
                // This is empty if the home's copy arrived as part of a snapshot.
                _ => watch.learned.try_recv().ok(),
            },
        };
        let learned = learned.ok_or(WriteError::TimedOut)?;
        let has_receipts = self.host.config.receipts && self.host.config.ledger;
        let receipt = if has_receipts { inclusion_receipt(&self.ledger, learned.1).await } else { None };
        Ok(self.written_by_home(command, learned, receipt))
    }

    async fn propose_second_copy(&self, command: &Command) -> Result<Answer, WriteError> {
        loop {
            let attempt = async {
                self.readiness.check_soon().await?;
                let accepted = self.prepare(command.clone(), random(), self.count(&command.op)?)?;
                self.commit(self.propose(accepted)?).await
            };
            match attempt.await {
                // The client cannot be told to slow down: that would promise that nothing was written.
                Err(WriteError::SlowDown(_)) if self.has_passed(command.deadline) => return Err(WriteError::TimedOut),
                Err(WriteError::SlowDown(_)) => tokio::time::sleep(RETRY_DELAY).await,
                result => return result,
            }
        }
    }

    fn written_by_home(&self, command: &Command, (outcome, order): Learned, receipt: Option<Vec<u8>>) -> Written {
        self.host.metrics.forwarded();
        Written::new(outcome, order, receipt, Some(command))
    }

    /// Returns when the home is suspected, the link to it is down, or it is slow and a second copy is possible.
    async fn lost(&self, home: ReplicaId, can_take_over: bool) {
        while !self.members.is_suspected(home) && self.links.link_to(home).is_some() {
            tokio::time::sleep(LOOK).await;
            if can_take_over && self.blobs.is_slow(home) {
                return;
            }
        }
    }

    /// Another member hands over a command of a zone that this one is the home of.
    pub(crate) async fn serve_forwarded(&self, bytes: &[u8]) -> Forwarded {
        match self.propose_for(bytes).await {
            Ok(written) => {
                Forwarded::Done(Box::new(written.outcome), written.order, written.receipt.map(ByteVec::from))
            }
            Err(answer) => answer,
        }
    }

    async fn propose_for(&self, bytes: &[u8]) -> Result<Written, Forwarded> {
        let declined = |error: WriteError| Forwarded::Declined(error.to_string());
        self.readiness.check().map_err(declined)?;
        if self.host.departure.is_draining() {
            return Err(declined(WriteError::Stopping));
        }
        if self.blobs.is_slow(self.identity.replica) {
            return Err(Forwarded::Declined("it is slow".to_owned()));
        }
        let command = Command::from_bytes(bytes).map_err(|error| Forwarded::Declined(error.to_string()))?;
        // What is about no key has no home. Above all an epoch begins by a Reconfig only: members stop at anything else.
        if command.op.first_key().is_none() {
            return Err(Forwarded::Declined("it writes no key".to_owned()));
        }
        if matches!(command.op, Op::Batch(_)) {
            return Err(Forwarded::Declined("only its coordinator forms a batch".to_owned()));
        }
        // Who hands it over may know of an epoch that is not known here yet.
        let judged = if command.judged.is_empty() { 0 } else { catalog::LOGIC_WITH_ACCESS };
        let needed = catalog::logic_needed(&command.op).max(command.logic).max(judged);
        self.is_understood(needed).map_err(declined)?;
        let counted = self.count(&command.op).map_err(declined)?;
        let accepted = self.prepare(command, random(), counted).map_err(declined)?;
        let answered = self.propose(accepted).map_err(declined)?;
        let unknown = |error: WriteError| match error {
            // The loop refused it before it was proposed.
            WriteError::SlowDown(_) | WriteError::NotReady(_) | WriteError::NoQuorum { .. } => declined(error),
            other => Forwarded::Unknown(other.to_string()),
        };
        let answer = self.commit(answered).await.map_err(unknown)?;
        self.ack(answer, Wait::Commit).await.map_err(|error| Forwarded::Unknown(error.to_string()))
    }
}
