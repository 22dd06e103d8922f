//! The state of one link, shared by its handle and its tasks: the connection, the send queues and the reason for closing.

use core::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use rustls_pki_types::CertificateDer;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use types::ReplicaId;
use types::limits::{MESH_BRIEF_REQUESTS_MAX, MESH_JOURNAL_QUEUE_LEN_MAX, MESH_JOURNAL_QUEUE_MAX, MESH_REQUESTS_MAX};

use super::clock::Clock;
use super::config::Config;
use super::connect::transport_of;
use super::identity::{Member, PublicKey};
use super::keying::Session;
use super::probe::Record;
use super::refusal::{Refusal, RefusalKind, truncate_reason};
use super::relay;
use super::send_order::SendOrder;
use super::transfers::Transfers;
use super::urgent::UrgentQueue;
use crate::routing::Transport;

/// Why a link went down.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DownReason {
    /// Nothing arrived within the idle timeout, or the peer no longer knows the connection.
    #[error("the peer stopped responding: {0}")]
    Lost(String),
    /// One side closed the link and gave a reason.
    #[error(transparent)]
    Refused(Refusal),
    /// A new connection replaced it: the peer restarted, both sides dialled, or a better path was found.
    #[error("a new connection replaced it")]
    Replaced,
    /// The peer is no longer among those of [`super::Endpoint::set_peers`].
    #[error("it is no longer a peer")]
    Removed,
    /// This endpoint was closed.
    #[error("this endpoint was closed")]
    Closed,
}

/// Why a message was not sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The link is down, or the peer has cancelled the request that was being responded to.
    #[error("the link is down")]
    Down,
    /// The message exceeds the limit of its class.
    #[error("the message is too long: {len} bytes, of {max} at most")]
    TooLong {
        /// The length of the message.
        len: usize,
        /// The limit, from `types::limits`.
        max: usize,
    },
}

/// A frame that waits for the journal stream, with its share of the queue's byte limit.
pub(super) struct Queued {
    pub(super) bytes: Bytes,
    pub(super) permit: OwnedSemaphorePermit,
}

pub(super) struct LinkState {
    pub(super) peer: ReplicaId,
    /// The peer's name, from its certificate.
    pub(super) name: String,
    pub(super) id: u64,
    pub(super) version: u16,
    /// Whether the connection was dialled through a relay. Such a connection never takes the direct path.
    pub(super) is_virtual: bool,
    pub(super) transport: Transport,
    pub(super) urgent: UrgentQueue,
    /// Messages that wait for the control stream.
    pub(super) control: UrgentQueue,
    pub(super) journal: mpsc::Sender<Queued>,
    /// Free bytes in the journal queue.
    pub(super) journal_capacity: Arc<Semaphore>,
    pub(super) requests: Arc<Semaphore>,
    pub(super) brief_requests: Arc<Semaphore>,
    pub(super) transfers: Transfers,
    pub(super) send_order: SendOrder,
    pub(super) keys: Session,
    pub(super) record: Mutex<Record>,
    /// The relay that stands in for a direct path that is down, and the time of the link from which that counts.
    pub(super) detour: Mutex<Option<(ReplicaId, Duration)>>,
    pub(super) certificate_expires_s: AtomicU64,
    /// The key that this node has proved in the handshake. A link outlives the rotation that replaces the key.
    pub(super) own_key: PublicKey,
    /// The last certificate that the peer has presented since the handshake.
    pub(super) newest_certificate: Mutex<Option<CertificateDer<'static>>>,
    /// The endpoint's trust version under which the peer was last checked.
    pub(super) trust_version: AtomicU64,
    /// Cancelled when the link is down and removed from the peer table.
    pub(super) down: CancellationToken,
    /// Cancelled when the link's last event has been delivered.
    pub(super) finished: CancellationToken,
    pub(super) clock: Clock,
    /// `None` once the link is down, so that a remaining handle does not keep the socket open.
    connection: RwLock<Option<quinn::Connection>>,
    last_stats: Mutex<quinn::ConnectionStats>,
    began: Instant,
    cause: Mutex<Option<DownReason>>,
}

impl LinkState {
    /// Returns the state of a new link, and the receiving end of its journal queue.
    pub(super) fn new(
        connection: quinn::Connection,
        member: Member,
        own_key: PublicKey,
        (id, version): (u64, u16),
        keys: Session,
        config: &Config,
    ) -> (Self, mpsc::Receiver<Queued>) {
        let (journal, queue) = mpsc::channel(MESH_JOURNAL_QUEUE_MAX);
        let state = Self {
            peer: member.replica,
            name: member.name,
            id,
            version,
            is_virtual: relay::peer_at(connection.remote_address()).is_some(),
            transport: transport_of(&connection),
            urgent: UrgentQueue::default(),
            control: UrgentQueue::default(),
            journal,
            journal_capacity: Arc::new(Semaphore::new(MESH_JOURNAL_QUEUE_LEN_MAX)),
            requests: Arc::new(Semaphore::new(MESH_REQUESTS_MAX as usize)),
            brief_requests: Arc::new(Semaphore::new(MESH_BRIEF_REQUESTS_MAX as usize)),
            transfers: Transfers::new(),
            send_order: SendOrder::default(),
            keys,
            record: Mutex::new(Record::new(config.probe_interval, config.idle_timeout, Duration::ZERO)),
            detour: Mutex::default(),
            certificate_expires_s: AtomicU64::new(member.expires_s),
            own_key,
            newest_certificate: Mutex::default(),
            trust_version: AtomicU64::new(0),
            down: CancellationToken::new(),
            finished: CancellationToken::new(),
            clock: config.clock.clone(),
            connection: RwLock::new(Some(connection)),
            last_stats: Mutex::default(),
            began: Instant::now(),
            cause: Mutex::new(None),
        };
        (state, queue)
    }

    pub(super) fn connection(&self) -> Result<quinn::Connection, SendError> {
        self.connection.read().clone().ok_or(SendError::Down)
    }

    /// The connection's counters; their last values once the link is down.
    pub(super) fn stats(&self) -> quinn::ConnectionStats {
        self.connection().map_or_else(|_| *self.last_stats.lock(), |connection| connection.stats())
    }

    /// Drops the closed connection.
    pub(super) fn release(&self) {
        if let Some(connection) = self.connection.write().take() {
            *self.last_stats.lock() = connection.stats();
        }
    }

    /// Time since the link came up.
    pub(super) fn now(&self) -> Duration {
        self.began.elapsed()
    }

    /// Closes the connection and sends the cause to the peer. The `Down` event reports the first cause given.
    pub(super) fn close(&self, cause: DownReason) {
        let (kind, reason) = match &cause {
            DownReason::Refused(refusal) => (refusal.kind, refusal.reason.clone()),
            DownReason::Replaced => (RefusalKind::Duplicate, cause.to_string()),
            DownReason::Removed => (RefusalKind::NotAPeer, "no longer a peer".to_owned()),
            DownReason::Closed | DownReason::Lost(_) => (RefusalKind::Closing, RefusalKind::Closing.to_string()),
        };
        self.cause.lock().get_or_insert(cause);
        if let Ok(connection) = self.connection() {
            connection.close(kind.wire_code(), truncate_reason(&reason).as_bytes());
        }
    }

    /// Closes the link because the peer violated the protocol.
    pub(super) fn refuse_garbage(&self, what: &dyn fmt::Display) {
        tracing::warn!(peer = %self.peer, %what, "a link is closed");
        self.close(DownReason::Refused(Refusal::ours(RefusalKind::Garbage, what.to_string())));
    }

    /// Why the link is down, once `connection` is closed.
    pub(super) fn cause(&self, connection: &quinn::Connection) -> DownReason {
        if let Some(cause) = self.cause.lock().clone() {
            return cause;
        }
        let Some(error) = connection.close_reason() else { return DownReason::Closed };
        match Refusal::from_connection(&error) {
            Some(refusal) if refusal.kind == RefusalKind::Duplicate => DownReason::Replaced,
            Some(refusal) => DownReason::Refused(refusal),
            None => DownReason::Lost(error.to_string()),
        }
    }
}
