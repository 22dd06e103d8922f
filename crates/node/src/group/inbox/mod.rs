//! The messages to the engine's loop: requests from clients ([`Submitted`]) and notifications from the rest of the
//! node ([`Event`]). Both engines read the same inbox.

mod queue;

use std::sync::Arc;
use std::sync::mpsc::SyncSender;

use dace::{Reconfig, Zone};
use store::journal::{Flushed, Kept};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use types::command::Batch;
use types::{Command, CommandId, Epoch, ReplicaId, SlotSet, Timestamp};

use crate::error::{ChangeError, WriteError};
use crate::group::ledger::receipts::Answer;
use crate::group::state::Copied;
use crate::group::transfer::fetch::Incoming;
use crate::host::Host;
use crate::host::keys::random;
use crate::net::Link;
use crate::replica::backlog::Counted;
use crate::replica::command::unencodable;
use crate::replica::overlay::View;
use crate::replica::seal::CopyView;
use driver::Frame;
use queue::{Queue, Rejected};

/// The queue that the engine's loop reads.
pub(crate) type Inbox = Queue<Submitted, Event>;

impl Inbox {
    /// Queues a request for the loop, or returns the error for its client.
    pub(crate) fn request(&self, host: &Host, submitted: Submitted) -> Result<(), WriteError> {
        self.submit(submitted).map_err(|rejected| match rejected {
            Rejected::Full => WriteError::SlowDown("its queue of commands is full"),
            Rejected::Closed => host.stop_error(),
        })
    }
}

/// What the loop is asked to do.
pub(crate) enum Submitted {
    /// Order and execute a command.
    Write(Box<Proposal>),
    /// Say when the state here may be read.
    Read(Reading),
    /// Say when the state here has reached a place in the order.
    Follow(Following),
    /// Change the members of the group.
    Change(Changing),
}

impl Submitted {
    /// Answers with an error.
    pub(crate) fn refuse(self, error: WriteError) {
        // The receiver may be gone: its client went away.
        match self {
            Self::Write(proposal) => drop(proposal.answer.send(Err(error))),
            Self::Read(reading) => drop(reading.answer.send(Err(error))),
            Self::Follow(following) => drop(following.answer.send(Err(error))),
            Self::Change(changing) => drop(changing.answer.send(Err(ChangeError::Refused(error)))),
        }
    }
}

/// A command on its way into the loop, and who waits for it.
pub(crate) struct Proposal {
    pub(crate) command: Command,
    pub(crate) submission: dace::Submission,
    pub(crate) answer: Asker,
}

impl Proposal {
    /// One proposal for the puts that `driver::batching` chose. Their clients get the error if there is none.
    #[expect(clippy::vec_box, reason = "they wait in boxes, and only their commands are moved out")]
    pub(crate) fn batch(puts: Vec<Box<Self>>) -> Option<Self> {
        let parts_len = puts.iter().map(|put| put.submission.body.len()).sum();
        let (commands, askers) = puts.into_iter().map(|put| (put.command, put.answer)).unzip();
        let (command, answer) = (Batch::command(commands), Asker::Batch(askers));
        match driver::batch_submission(&command, parts_len, random()) {
            Ok(submission) => Some(Self { command, submission, answer }),
            Err(error) => {
                let _ = answer.send(Err(unencodable(error)));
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

/// A read that waits until the state here has all that it must see.
pub(crate) struct Reading {
    /// Its slots.
    pub(crate) slots: SlotSet,
    /// The zone under whose lease it may be answered, if that is held.
    pub(crate) zone: Option<Zone>,
    /// See [`driver::Read::keys`].
    pub(crate) keys: Option<Zone>,
    /// Whether it is of more than one slot, and so needs the state of one instant.
    pub(crate) whole: bool,
    /// When it was asked for, in ns of the monotonic clock.
    pub(crate) since_ns: u64,
    pub(crate) answer: oneshot::Sender<Result<Option<View>, WriteError>>,
}

/// Who waits until the state here has everything at or below a place in some slots.
pub(crate) struct Following {
    pub(crate) slots: SlotSet,
    pub(crate) place: (Timestamp, CommandId),
    pub(crate) answer: oneshot::Sender<Result<(), WriteError>>,
}

/// A change of members, and who waits for it.
pub(crate) struct Changing {
    pub(crate) next: Reconfig,
    pub(crate) answer: oneshot::Sender<Result<(Epoch, CommandId), ChangeError>>,
}

/// What the loop is told, beside what is submitted.
pub(crate) enum Event {
    /// A batch of the journal of an epoch is durable.
    Durable(Epoch, Arc<Flushed>),
    /// The journal failed: nothing can be acknowledged any more.
    JournalFailed(String),
    /// State and log are durable up to this cut: make the base that lets the journal be trimmed.
    Trim(Timestamp),
    /// Keep this head of the log: with the next records, or soon.
    Keep(Kept),
    /// This node has signed heads of the log.
    Signed,
    /// The autopilot's plan has changed.
    Zones,
    /// Something came of another node.
    Peer(ReplicaId, Heard),
    /// Store what is sealed now.
    Store,
    /// Give a view of the stored state, to be copied.
    Copy(SyncSender<CopyView>),
    /// A copy of the stored state is there, to go on with.
    Copied(Box<Copied>),
    /// The state of another member was fetched, or could not be.
    Fetched(Option<Box<Incoming>>),
    /// The sealer ended by a failure, which it has reported.
    SealingFailed,
    /// Something has changed that the loop is to look at. Of the engine `raft` alone.
    #[cfg(feature = "raft")]
    Look,
    /// End after what is in flight.
    Stop,
}

/// What the loop hears of a peer.
pub(crate) enum Heard {
    /// A link is up. One before it is not used any more.
    Up(Arc<dyn Link>),
    /// The link is down.
    Down,
    /// A frame came; the permit is room in the queue of this peer.
    Frame(Box<Frame>, OwnedSemaphorePermit),
}
