//! Writes on their way into the loop, and who waits for them.

use driver::admission::Ticket;
use driver::leases::Leases;
use tokio::sync::oneshot;
use types::Command;
use types::command::Batch;

use crate::error::WriteError;
use crate::group::ledger::receipts::Answer;
use crate::host::keys::random;
use crate::replica::backlog::Counted;
use crate::replica::command::{encode, submission};

/// A command that is to be ordered and executed.
pub(crate) enum Write {
    /// It is proposed by itself.
    Alone(Box<Proposal>),
    /// It may share a proposal, so it is not encoded yet.
    Put(Box<Put>),
}

impl Write {
    pub(crate) fn command(&self) -> &Command {
        match self {
            Self::Alone(proposal) => &proposal.command,
            Self::Put(put) => &put.command,
        }
    }

    pub(crate) fn ticket(&self, leases: &Leases) -> Ticket {
        match self {
            Self::Alone(proposal) => Ticket::new(&proposal.command, proposal.submission.body.len(), false, leases),
            Self::Put(put) => Ticket::new(&put.command, put.len, true, leases),
        }
    }

    /// A proposal for this write alone. Its client gets the error if there is none.
    pub(crate) fn into_proposal(self) -> Option<Box<Proposal>> {
        match self {
            Self::Alone(proposal) => Some(proposal),
            Self::Put(put) => Proposal::new(submission(&put.command), put.command, put.answer),
        }
    }

    pub(crate) fn into_asker(self) -> Asker {
        match self {
            Self::Alone(proposal) => proposal.answer,
            Self::Put(put) => put.answer,
        }
    }
}

/// A put that is small enough for a batch, or a delete of one key.
pub(crate) struct Put {
    pub(crate) command: Command,
    /// The length of the encoded command.
    pub(crate) len: usize,
    pub(crate) answer: Asker,
}

/// An encoded command, and who waits for it.
pub(crate) struct Proposal {
    pub(crate) command: Command,
    pub(crate) submission: dace::Submission,
    pub(crate) answer: Asker,
}

impl Proposal {
    /// One proposal for the writes that the driver has put together. Their clients get the error if there is none.
    pub(crate) fn of(mut writes: Vec<Write>) -> Option<Box<Self>> {
        if writes.len() == 1 {
            return writes.pop()?.into_proposal();
        }
        let mut parts_len = 0;
        let part = |write| match write {
            Write::Put(put) => {
                parts_len += put.len;
                (put.command, put.answer)
            }
            Write::Alone(_) => unreachable!("only the ticket of a put allows a batch"),
        };
        let (commands, askers) = writes.into_iter().map(part).unzip();
        let command = Batch::command(commands);
        let submission = encode(&command, parts_len, random());
        Self::new(submission, command, Asker::Batch(askers))
    }

    fn new(submission: Result<dace::Submission, WriteError>, command: Command, answer: Asker) -> Option<Box<Self>> {
        match submission {
            Ok(submission) => Some(Box::new(Self { command, submission, answer })),
            Err(error) => {
                let _ = answer.send(Err(error));
                None
            }
        }
    }
}

/// Who waits for a command.
pub(crate) enum Asker {
    /// One client. Its entries count until it has its answer, also when the client has gone away.
    Client { answer: oneshot::Sender<Result<Answer, WriteError>>, _counted: Counted },
    /// The clients of a batch, in the order of its commands.
    Batch(Vec<Self>),
}

impl Asker {
    pub(crate) fn new(answer: oneshot::Sender<Result<Answer, WriteError>>, counted: Counted) -> Self {
        Self::Client { answer, _counted: counted }
    }

    /// Answers. An error if nobody waits for it any more.
    pub(crate) fn send(self, answer: Result<Answer, WriteError>) -> Result<(), ()> {
        match self {
            Self::Client { answer: client, .. } => client.send(answer).map_err(drop),
            Self::Batch(askers) => {
                let part = |item| answer.as_ref().map(|answer| answer.of_item(item)).map_err(Clone::clone);
                (0..).zip(askers).map(|(item, asker)| asker.send(part(item))).fold(Err(()), Result::or)
            }
        }
    }

    /// Whether nobody waits any more.
    #[cfg(feature = "raft")]
    pub(crate) fn has_gone(&self) -> bool {
        match self {
            Self::Client { answer, .. } => answer.is_closed(),
            Self::Batch(askers) => askers.iter().all(Self::has_gone),
        }
    }
}
