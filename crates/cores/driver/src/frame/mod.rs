//! The frames that replicas of a group send each other (`docs/internals/formats/peer.md`).
//!
//! A link has two lanes. The ordered lane is reliable and carries journals. The urgent lane carries everything else; it
//! keeps the order of frames but may drop them. A fetched command may be dropped too, but [is not urgent](Frame::is_bulky).

mod wire;

use dace::{Beat, Claims, Entry, Hello, Message, Notice, PeerBase, Record, Vouch};
use minicbor::{Decode, Encode};
use types::journal::BatchHead;
use types::{CommandId, Epoch, ReplicaId, Timestamp};

pub use wire::{FrameError, VERSION};

/// One message between replicas. A `session` names one attempt to stream a journal. `life` is a random number by which
/// a starting process recognises the responses to its own claims.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Frame {
    /// The writer offers its journal of `epoch`, which began with `entry`.
    Hello { epoch: Epoch, entry: Option<Entry>, session: u64, hello: Hello },
    /// The reader accepts the offer, and wants the records after `position`.
    Want { session: u64, position: u64, resume: Option<Resume> },
    /// The writer may send this many bytes of replayed records in the session, in all. From cluster version 9 on.
    Grant { session: u64, len: u64 },
    /// The sender makes progress with a state transfer or a replay. From cluster version 9 on.
    CatchingUp,
    /// The next piece of the journal.
    Piece(Piece),
    /// The reader ends the session. The writer may offer its journal again.
    Stop { session: u64 },
    /// The writer has unconfirmed proposals in its journal of this epoch, and asks for a receipt. From cluster version 6 on.
    Backlog(Epoch),
    /// The reader says how far it has read the journal. From cluster version 6 on.
    Receipt(Receipt),
    /// The reader will never read this replica's journal again, because its disk was rolled back or replaced.
    Refused { session: u64, reason: String },
    /// A message for the consensus core of an epoch.
    Message(Epoch, Message),
    /// A starting replica reports how long its journals are, for the rollback check.
    Claims { life: u64, claims: Claims },
    /// The sender confirms the claims for some epochs.
    Vouch { life: u64, vouch: Vouch },
    /// The sender has read more of a journal than the claims contain.
    Unvouched { life: u64, reason: String },
    /// The epochs that the sender knows, and the ledger heads that it has signed, in rising order.
    Notice(Notice, Vec<SignedHead>),
    /// The members that the sender can reach, with its round trips to them in nanoseconds. Sent only in epochs that may
    /// use echo commit.
    RoundTrips(Vec<(ReplicaId, u64)>),
    /// Asks for the receiver's clocks. `sent_ns` is the sender's monotonic time. From cluster version 6 on.
    ClockProbe { sent_ns: u64 },
    /// The response to a probe.
    ClockReply(ClockReply),
    /// Somebody waits for the ledger at the sender. From cluster version 7 on.
    Hurry,
    /// Measures how quickly two members respond to each other. From cluster version 8 on.
    Probe(Probe),
}

impl Frame {
    /// Whether the frame carries the body of a fetched command. It then queues on the ordered lane, because on a narrow link it
    /// would hold up the probes that reveal the reader's lag.
    #[must_use]
    pub fn is_bulky(&self) -> bool {
        matches!(self, Self::Message(_, Message::Fetched(_)))
    }
}

/// What a reader has already, so that the writer can leave it out. From cluster version 9 on.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Resume {
    /// The cut that the reader's state has reached.
    #[n(0)]
    pub cut: Timestamp,
    /// The reader has the body of each of these commands of the writer, and of the earlier ones of their incarnations.
    #[n(1)]
    pub bodies: Vec<CommandId>,
}

/// The state of the sender's disk, and the times from which the receiver derives a round trip.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Probe {
    /// The sender's monotonic time.
    #[n(0)]
    pub sent_ns: u64,
    /// The sender's typical journal flush, or the age of its oldest unfinished one if that is more.
    #[n(1)]
    pub flush_ns: u64,
    /// Whether the sender is stalled.
    #[n(2)]
    pub is_stalled: bool,
    /// Whether the sender finds the receiver slow.
    #[n(3)]
    pub finds_slow: bool,
    /// How late the sender's turns typically begin, because it waits for a CPU.
    #[n(4)]
    pub pause_ns: u64,
    /// `sent_ns` of the newest probe from the receiver, and how long ago that arrived.
    #[n(5)]
    pub echo: Option<(u64, u64)>,
    /// From cluster version 9 on.
    #[n(6)]
    pub progress: Option<JournalProgress>,
}

/// How far the journals of two members have been read, from which each derives its lag.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct JournalProgress {
    /// The sender's newest epoch, to which both positions belong.
    #[n(0)]
    pub epoch: Epoch,
    /// The position up to which a majority has read the sender's journal.
    #[n(1)]
    pub delivered: u64,
    /// The durable position up to which the sender has read the receiver's journal.
    #[n(2)]
    pub read: u64,
    /// The bytes that the sender has appended since its start.
    #[n(3)]
    pub written_len: u64,
    /// Whether writes have been waiting for admission at the sender for a while.
    #[n(4)]
    pub is_overloaded: bool,
    /// Whether the sender is itself seconds behind in some journal.
    #[n(5)]
    pub is_behind: bool,
}

/// What a node's clocks showed when a probe arrived.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct ClockReply {
    /// The value in the probe.
    #[n(0)]
    pub sent_ns: u64,
    /// The wall clock.
    #[n(1)]
    pub wall_ns: u64,
    /// The hybrid clock, if the node's core is running.
    #[n(2)]
    pub reading: Option<Timestamp>,
}

/// Consecutive records of a journal.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Piece {
    /// The session that it belongs to.
    pub session: u64,
    /// Present if the journal was trimmed: the records continue after this base.
    pub base: Option<PeerBase>,
    /// The records, in journal order.
    pub records: Vec<Record>,
    /// The heartbeat that follows the records. Absent while the reader is far behind.
    pub beat: Option<Beat>,
    /// The batches that became durable since the last piece, if the reader keeps up.
    pub seals: Vec<Seal>,
    /// The writer is idle, and its next heartbeat may come much later than usual. From cluster version 7 on.
    pub is_quiet: bool,
    /// The reader has fallen far behind, and has not caught up yet. The heartbeat then has the promise
    /// that the writer recorded at this position. From cluster version 9 on.
    pub is_replayed: bool,
}

/// How far a reader has come in a journal. It is no vote: the records need not be durable anywhere.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Receipt {
    /// The epoch of the journal.
    #[n(0)]
    pub epoch: Epoch,
    /// The last position that has arrived.
    #[n(1)]
    pub position: u64,
    /// Whether it was sent on the arrival of that position, so that it measures the delay.
    #[n(2)]
    pub is_prompt: bool,
    /// How late the reader's timers have recently run.
    #[n(3)]
    pub lag_ns: u64,
}

/// The signed head of a durable journal batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Seal {
    /// The head.
    pub head: BatchHead,
    /// The writer's Ed25519 signature.
    pub signature: [u8; 64],
}

impl Seal {
    /// The position of the last record in the batch.
    #[must_use]
    pub fn last(&self) -> u64 {
        self.head.position.saturating_add(u64::from(self.head.count)).saturating_sub(1)
    }
}

/// A ledger head that a member has signed.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct SignedHead {
    /// The number of entries.
    #[n(0)]
    pub size: u64,
    /// The Merkle root.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub root: [u8; 32],
    /// The `timestamped_signature` of C2SP `tlog-cosignature` over the checkpoint with this size and root.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub signature: [u8; 72],
}
