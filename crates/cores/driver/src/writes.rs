//! Proposing writes. A write that arrives between two epochs, or is dropped with one, waits here for the next.

use dace::{Submission, SubmitError};
use types::command::CodecError;
use types::journal::{BodyHash, begin_proposal, body_hash};
use types::limits::SUBMIT_QUEUE_MAX;
use types::{Command, CommandId, Epoch, Op};

use crate::context::Context;
use crate::effect::{Effect, Proposer, Rejection};

/// Encodes and hashes a command for the core. `salt` must be fresh and random: it keeps the hash in the journal from
/// revealing a command that was erased.
pub fn submission(command: &Command, salt: [u8; 32]) -> Result<Submission, CodecError> {
    submission_with(command, command.encoded_len(), salt, body_hash)
}

/// The same with another implementation of the hash. `len` is the encoded length of the command, or for a batch the
/// total of its commands.
pub fn submission_with(
    command: &Command,
    len: usize,
    salt: [u8; 32],
    hash: BodyHash,
) -> Result<Submission, CodecError> {
    /// Enough for the fields of a batch.
    const OUTER_LEN: usize = 64;
    let slots = command.slots();
    let mut body = begin_proposal(&slots, len + OUTER_LEN);
    command.append_to(&mut body)?;
    let body_hash = hash(&salt, &body);
    Ok(Submission { slots, salt, body: body.into(), body_hash })
}

/// Proposes a command of the driver itself.
pub(crate) fn propose_own<W, R>(context: &mut Context<W, R>, op: Op) -> Result<(Epoch, CommandId), SubmitError> {
    let salt = context.entropy.salt();
    let command = Command {
        salt,
        principal: String::new(),
        request: None,
        op,
        judged: Vec::new(),
        logic: 0,
        forwarded: None,
        deadline: None,
        in_flight: None,
        accepted: None,
    };
    let submission = submission(&command, context.entropy.salt()).expect("a barrier and a genesis are short");
    let body = submission.body.clone();
    let (epoch, id) = context.consensus.handle_submit(context.now, submission)?;
    context.emit(Effect::Proposed { epoch, id, body, proposer: Proposer::Driver(Box::new(command)) });
    Ok((epoch, id))
}

pub(crate) struct Writes<W> {
    /// Writes that the core did not accept yet, and when each arrived. At most [`SUBMIT_QUEUE_MAX`].
    held: Vec<(Submission, W, u64)>,
    /// Writes that were dropped with their epoch. Bounded by the core's limit on commands in flight.
    voided: Vec<(Submission, W)>,
}

impl<W> Writes<W> {
    pub(crate) fn new() -> Self {
        Self { held: Vec::new(), voided: Vec::new() }
    }

    pub(crate) fn propose<R>(&mut self, context: &mut Context<W, R>, submission: Submission, write: W, since_ns: u64) {
        let may_wait = self.held.len() < SUBMIT_QUEUE_MAX;
        if let Some(write) = try_propose(context, &submission, write, may_wait.then_some(since_ns)) {
            self.held.push((submission, write, since_ns));
        }
    }

    pub(crate) fn hold_voided(&mut self, submission: Submission, write: W) {
        self.voided.push((submission, write));
    }

    /// The bytes that will be proposed as soon as the core accepts them.
    pub(crate) fn waiting_len(&self) -> u64 {
        let held = self.held.iter().map(|(submission, ..)| submission);
        let voided = self.voided.iter().map(|(submission, _)| submission);
        held.chain(voided).map(|submission| submission.body.len() as u64).sum()
    }

    pub(crate) fn has_voided(&self) -> bool {
        !self.voided.is_empty()
    }

    /// Tries all waiting writes again.
    pub(crate) fn retry<R>(&mut self, context: &mut Context<W, R>) {
        for (submission, write) in core::mem::take(&mut self.voided) {
            if let Some(write) = try_propose(context, &submission, write, Some(context.now.mono_ns)) {
                self.voided.push((submission, write));
            }
        }
        for (submission, write, since_ns) in core::mem::take(&mut self.held) {
            self.propose(context, submission, write, since_ns);
        }
    }

    pub(crate) fn into_waiting(self) -> impl Iterator<Item = W> {
        self.held.into_iter().map(|(_, write, _)| write).chain(self.voided.into_iter().map(|(_, write)| write))
    }
}

/// Proposes or rejects a write, or returns it if it should wait. `waits_since_ns` is `None` if it cannot wait.
fn try_propose<W, R>(
    context: &mut Context<W, R>,
    submission: &Submission,
    write: W,
    waits_since_ns: Option<u64>,
) -> Option<W> {
    let effect = match context.consensus.handle_submit(context.now, submission.clone()) {
        Ok((epoch, id)) => {
            Effect::Proposed { epoch, id, body: submission.body.clone(), proposer: Proposer::Client(write) }
        }
        Err(error) if waits_since_ns.is_some_and(|since_ns| context.is_transient(error, since_ns)) => {
            return Some(write);
        }
        Err(error) => Effect::WriteRejected(write, Rejection::Core(error)),
    };
    context.emit(effect);
    None
}
