//! The messages to the engine's loop: requests from clients ([`Submitted`]) and notifications from the rest of the
//! node ([`Event`]). Both engines read the same inbox.

mod queue;
mod write;

use std::sync::Arc;
use std::sync::mpsc::SyncSender;

use dace::{Reconfig, Zone};
use store::journal::{Flushed, Kept};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use types::object::PlacementId;
use types::{CommandId, Epoch, ReplicaId, SlotSet, Timestamp};

use crate::error::{ChangeError, WriteError};
use crate::group::state::Copied;
use crate::group::transfer::fetch::Incoming;
use crate::host::Host;
use crate::net::Link;
use crate::replica::Prepared;
use crate::replica::overlay::View;
use crate::replica::seal::CopyView;
use driver::Frame;
use queue::{Queue, Rejected};
pub(crate) use write::{Asker, Proposal, Put, Write};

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
    Write(Write),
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
            Self::Write(write) => drop(write.into_asker().send(Err(error))),
            Self::Read(reading) => drop(reading.answer.send(Err(error))),
            Self::Follow(following) => drop(following.answer.send(Err(error))),
            Self::Change(changing) => drop(changing.answer.send(Err(ChangeError::Refused(error)))),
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
    /// The epoch whose members `next` was derived from. In any later one, `next` would undo another change.
    pub(crate) base: Epoch,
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
    /// The journal of an epoch could not be trimmed.
    TrimFailed(Epoch),
    /// Keep this head of the log: with the next records, or soon.
    Keep(Kept),
    /// This node has signed heads of the log.
    Signed,
    /// Somebody has begun to wait for the ledger.
    LedgerAwaited,
    /// The first chunk of a body is durable here.
    Body(PlacementId),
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
    /// A frame came, with its decoded proposals. The permit counts it against the limit of this peer's queue.
    Frame(Box<Frame>, Vec<(CommandId, Prepared)>, OwnedSemaphorePermit),
}
