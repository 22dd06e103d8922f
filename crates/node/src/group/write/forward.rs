//! Forwards a write to the preferred coordinator (the *home*) of its key range, so that one coordinator orders those
//! writes without conflicts.
//!
//! A forwarded command is proposed locally only if the home reports that it did not propose it. Otherwise it could
//! execute twice, perhaps around another write of the key. If the response is lost, the outcome is unknown.
//!
//! The home is only a preference. A command that is too large for a request, or that exceeds the limit of requests,
//! is proposed locally.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use types::limits::MESH_REQUEST_LEN_MAX;
use types::{Command, Op, OrderKey, Outcome, Refusal, ReplicaId};

use super::Writes;
use super::accept::Wait;
use super::ack::Written;
use crate::error::WriteError;
use crate::host::keys::random;
use crate::net::Link;
use crate::net::requests::{Request, decode, encode};
use crate::replica::command::unencodable;

/// Bytes of an answer: an outcome of a multi-delete is the longest.
const ANSWER_LEN_MAX: usize = 4 << 20;
/// Between two looks whether the home is still there.
const LOOK: Duration = Duration::from_millis(20);

/// What the home of a zone says of a command that it was handed.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) enum Forwarded {
    /// Executed: outcome, order key of its first entry, commit receipt.
    #[n(0)]
    Done(#[n(0)] Box<Outcome>, #[n(1)] OrderKey, #[n(2)] Option<ByteVec>),
    /// It has not proposed it, and will not.
    #[n(1)]
    Declined(#[n(0)] String),
    /// It has proposed it, and cannot tell what came of it.
    #[n(2)]
    Unknown(#[n(0)] String),
}

impl Writes {
    /// The home of what a command writes, if that is another member which can be reached.
    pub(super) fn home(&self, command: &Command) -> Option<(ReplicaId, Arc<dyn Link>)> {
        let (bucket, key) = command.op.first_key()?;
        let home = self.leased.home(bucket, key).filter(|home| *home != self.identity.replica)?;
        let is_there = self.members.current().has(home) && !self.members.is_suspected(home);
        let link = self.links.link_to(home).filter(|_| is_there)?;
        Some((home, link))
    }

    /// Hands a command to the home of its zone. `None`: it is to be proposed here.
    pub(super) async fn forward(
        &self,
        (home, link): (ReplicaId, Arc<dyn Link>),
        command: &Command,
    ) -> Result<Option<Written>, WriteError> {
        let request = Request::Propose(ByteVec::from(command.to_bytes().map_err(unencodable)?)).to_bytes();
        if request.len() > MESH_REQUEST_LEN_MAX {
            return Ok(None);
        }
        let asked = link.request_briefly(request, ANSWER_LEN_MAX);
        let answer = tokio::select! {
            answer = asked => answer,
            () = self.lost(home) => return Err(WriteError::TimedOut),
            () = tokio::time::sleep(self.host.config.write_timeout) => return Err(WriteError::TimedOut),
        };
        // Whether a link that broke had delivered the command is not known.
        let Some(answer) = answer.map_err(|_| WriteError::TimedOut)? else { return Ok(None) };
        match decode::<Forwarded>(&answer).map_err(|error| WriteError::Failed(error.to_string()))? {
            Forwarded::Done(outcome, order, receipt) => {
                self.host.metrics.forwarded();
                let refused =
                    (*outcome == Outcome::Refused(Refusal::AccessChanged)).then(|| Box::new(command.op.clone()));
                Ok(Some(Written { outcome: *outcome, order, receipt: receipt.map(Vec::from), refused }))
            }
            Forwarded::Declined(reason) => {
                tracing::debug!(%home, %reason, "the home of a key range did not accept a write");
                Ok(None)
            }
            Forwarded::Unknown(_) => Err(WriteError::TimedOut),
        }
    }

    /// Returns when the home is suspected, or the link to it is down.
    async fn lost(&self, home: ReplicaId) {
        while !self.members.is_suspected(home) && self.links.link_to(home).is_some() {
            tokio::time::sleep(LOOK).await;
        }
    }

    /// Another member hands over a command of a zone that this one is the home of.
    pub(crate) async fn serve_forwarded(&self, bytes: &[u8]) -> Bytes {
        encode(&match self.propose_for(bytes).await {
            Ok(written) => {
                Forwarded::Done(Box::new(written.outcome), written.order, written.receipt.map(ByteVec::from))
            }
            Err(answer) => answer,
        })
    }

    async fn propose_for(&self, bytes: &[u8]) -> Result<Written, Forwarded> {
        let declined = |error: WriteError| Forwarded::Declined(error.to_string());
        self.readiness.check().map_err(declined)?;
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
