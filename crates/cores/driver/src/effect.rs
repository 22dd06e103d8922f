//! What the driver asks of its runtime.

use bytes::Bytes;
use dace::{Base, Kept, LeaseError, Membership, Notice, Record, StreamError, SubmitError, Zone};
use types::journal::RecordHeader;
use types::{Command, CommandId, Epoch, ReplicaId, Timestamp};

use crate::feed::Start;
use crate::frame::{Frame, Seal};
use crate::readiness::{Availability, Readiness};
use crate::reads::ReadPath;
use crate::retention::Retention;
use crate::tail::Heartbeat;

/// One thing for the runtime to do. `W` and `R` are the runtime's handles for a waiting write and a waiting read.
#[derive(Debug)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Effect<W, R> {
    /// Append a record to the journal of an epoch and to its [`crate::Tail`]. Report the flush with
    /// [`crate::Driver::handle_durable`], and then with [`crate::Tail::flushed`].
    Append(Epoch, Record),
    /// Call [`crate::Tail::omit_body`] for the record that was just appended.
    OmitBody { epoch: Epoch, position: u64, readers: Vec<ReplicaId> },
    /// Append the local copy of a peer's command. It must be durable no later than the next record.
    Keep(Epoch, Kept),
    /// Start writing the records appended so far. A runtime should collect records until this effect.
    Flush,
    /// Replace the beginning of a journal by `base`. Report a failure with [`crate::Driver::handle_trim_failed`].
    Trim { epoch: Epoch, base: Base },
    /// Keep these trimmed records of a journal, from now on. Until the first of these effects, none is kept.
    Retain(Epoch, Retention),
    /// Create the journal of an epoch, durably, unless it exists.
    BeginEpoch(Membership),
    /// Record durably that this epoch and all before it are over.
    EpochOver(Epoch),
    /// The epoch is no longer served. Its journal may be deleted, and its open writes have an unknown outcome.
    CloseEpoch(Epoch),

    /// Execute a committed command.
    Execute { epoch: Epoch, timestamp: Timestamp, id: CommandId, body: Bytes },
    /// Seal the executed commands at or below `cut` as a block.
    Cut { epoch: Epoch, cut: Timestamp },
    /// Whether blocks are to be sealed and their heads signed at once, as they are until the first of these effects.
    /// Otherwise nobody waits for the ledger, and several blocks can share that work.
    Hurry(bool),
    /// Make the sealed state durable soon, and report it with [`crate::Driver::handle_stored`].
    Checkpoint,
    /// Call [`crate::Driver::handle_founded`] if the state holds the genesis.
    LookUpGenesis,
    /// Call [`crate::Driver::handle_zones`] with the zones in the state.
    LookUpZones,
    /// Fetch a state at `cut` or later, trying the peers in this order. Report the result with
    /// [`crate::Driver::handle_fetched`].
    FetchSnapshot { cut: Timestamp, peers: Vec<ReplicaId> },

    /// Send a frame on the urgent lane.
    Send(ReplicaId, Frame),
    /// Send this notice, with the newest signed ledger heads, to every linked peer on the urgent lane.
    Announce(Notice),
    /// On the ordered lane, send the frames in `first`, then run a [`crate::Feed`] from `start`. Report its
    /// failure with [`crate::Driver::handle_feed_ended`].
    StartFeed { to: ReplicaId, epoch: Epoch, session: u64, start: Start, first: Vec<Frame> },
    /// Call [`crate::Tail::grant`] for the journal of an epoch, and wake the feeds of the reader.
    Grant { epoch: Epoch, reader: ReplicaId, session: u64, len: u64 },
    /// End the feed of a session.
    StopFeed { session: u64 },
    /// Call [`crate::Tail::publish`] for the journal of an epoch, and wake the feeds of the readers that it returns.
    Heartbeat(Epoch, Heartbeat),
    /// Call [`crate::Driver::handle_round_trip`] and [`crate::Driver::handle_shortest_round_trip`] for every linked peer.
    MeasureLinks,
    /// A peer has signed this batch of its journal. Receipts can quote it once the signature is checked.
    PeerBatch { seal: Seal, headers: Vec<RecordHeader> },

    /// These writes are admitted. Encode them as one command, a batch if they are several, and pass that to
    /// [`crate::Driver::handle_encoded`].
    Encode(Vec<W>),
    /// A command was proposed under `id`.
    Proposed { epoch: Epoch, id: CommandId, body: Bytes, proposer: Proposer<W> },
    /// A write was not proposed, and never will be.
    WriteRejected(W, Rejection),
    /// A command of this replica was dropped with its epoch and has no effect anywhere. Hand a client's write back with
    /// [`crate::Driver::handle_voided_write`].
    Voided(CommandId),
    /// An installed snapshot covers a command of this replica, so its outcome is unknown here.
    Covered(CommandId),
    /// The state now holds every write that this read must see.
    ReadReady(R, ReadPath),
    /// A read cannot be served.
    ReadRejected(R, Rejection),

    /// Publish a newer epoch.
    Membership(Membership),
    /// Publish whether requests are accepted.
    Availability(Availability),
    /// Something for logs and metrics.
    Observed(Observation),
    /// End the process. The driver must not be used again.
    Stop(Stop),
}

/// Who a proposed command is for.
#[derive(Debug)]
pub enum Proposer<W> {
    /// A client's write.
    Client(W),
    /// The driver itself: the genesis, or the barrier that orders a read.
    Driver(Box<Command>),
}

/// Why a request is rejected. It had no effect, and can be tried again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rejection {
    /// The consensus core does not accept it.
    Core(SubmitError),
    /// The queue of writes is full, or the write has waited in it for too long.
    Overloaded,
    /// The replica is not ready.
    Unavailable(Readiness),
    /// The epoch of a read ended.
    MembersChanged,
    /// A read of many slots found no moment without writes, and the cluster version has no barriers.
    Contended,
}

/// Why the replica cannot continue.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Stop {
    /// It was removed from the group, and no epoch needs it.
    Removed,
    /// A peer found that its disk was rolled back or replaced.
    Refused {
        /// The peer.
        by: ReplicaId,
        /// The peer's explanation.
        reason: String,
    },
    /// A peer's journal names a command of this replica that its own journal lacks.
    RolledBack {
        /// The peer.
        peer: ReplicaId,
        /// The command.
        id: CommandId,
    },
    /// It cannot read the journals of so many members that the rest are no quorum.
    Isolated(StreamError),
    /// The group moved to a cluster version that this build cannot execute.
    Outdated,
    /// The journal contradicts the stored state.
    Inconsistent(dace::StartError),
}

/// An event that needs no action.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Observation {
    /// The rollback check passed and the core starts. Unless `is_unanimous`, some members did not respond.
    Started { is_unanimous: bool },
    /// A peer is now suspected.
    Suspected { peer: ReplicaId, has_link: bool, silence_ns: u64 },
    /// A peer is no longer suspected. With `was_alive`, it was only slow: its link never went down.
    Trusted { peer: ReplicaId, was_alive: bool },
    /// [`crate::Driver::peer_health`] and [`crate::Driver::clock_report`] have new values.
    HealthUpdated,
    /// A member, which may be this replica, has become slow, stalled or healthy.
    ConditionChanged { member: ReplicaId, measure: crate::Measure },
    /// This replica has begun or ceased to lag, or to be outpaced.
    LagChanged(crate::Lag),
    /// Commands of this replica take the slow path, because a vote is late.
    VotesHedged { count: u64 },
    /// A peer's journal was rolled back, and its offer was refused.
    PeerRefused { peer: ReplicaId, reason: dace::Refused },
    /// The claims of a starting peer fall short of what was read here. They may only be late.
    ClaimsRefused { peer: ReplicaId, life: u64, reason: dace::Refused },
    /// A peer's journal cannot be read further in this session.
    StreamFailed { peer: ReplicaId, epoch: Epoch, error: StreamError },
    /// A peer's journal contradicts what is known here, or is malformed. The peer is suspected until it can be read.
    JournalUnreadable { peer: ReplicaId, error: StreamError },
    /// A recovery has given up a timestamp that execution had passed. More members have failed than the group tolerates.
    RecoveryOverruled,
    /// A peer began, or ceased, to describe an epoch with other members than are known here.
    Disagreement { peer: ReplicaId, is_resolved: bool },
    /// The replica is new, or too far behind to catch up from journals.
    SnapshotNeeded { cut: Timestamp },
    /// The core refuses to request a lease.
    LeaseRefused { zone: Zone, error: LeaseError },
    /// The wall clock jumped against the monotonic clock, which ended this replica's leases.
    ClockJumped { by_ns: u64 },
    /// The hybrid clock followed the wall clocks of a majority forward.
    ClockStepped { by_ns: u64 },
    /// The wall clocks of a majority are too far ahead for the hybrid clock to follow.
    ClockStepRefused { by_ns: u64 },
    /// The clock began, or ceased, to keep this replica from serving writes.
    ClockFault(Option<crate::ClockFault>),
    /// A read of many slots found no moment without writes, or its lease ended.
    ReadContended { was_leased: bool },
    /// A read is asked again, because its epoch ended.
    ReadRetried,
}
