//! A link to one peer: the handle through which its user sends.

use core::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Semaphore;
use types::ReplicaId;
use types::limits::{
    MESH_JOURNAL_FRAME_LEN_MAX, MESH_JOURNAL_QUEUE_LEN_MAX, MESH_PUSH_LEN_MAX, MESH_REQUEST_LEN_MAX,
    MESH_URGENT_LEN_MAX,
};

use super::frame::Kind;
use super::identity::key_exchange_name;
use super::link_state::{LinkState, Queued, SendError};
use super::probe::Observation;
use super::request::{RequestError, Response};
use super::send_order::{SHORT_PRIORITY, URGENT_PRIORITY};
use super::stream::StreamError;
use super::transfers::Allocator;
use super::version::TRANSFERS_VERSION;
use crate::routing::Transport;

/// Seconds of a day.
const DAY_S: i64 = 24 * 60 * 60;

/// A link to a peer, while it is up. Clones are the same link.
#[derive(Clone)]
pub struct Link {
    pub(super) inner: Arc<LinkState>,
}

impl Link {
    pub(super) fn new(state: LinkState) -> Self {
        Self { inner: Arc::new(state) }
    }

    /// The peer.
    #[must_use]
    pub fn peer(&self) -> ReplicaId {
        self.inner.peer
    }

    /// The protocol version that both use.
    #[must_use]
    pub fn version(&self) -> u16 {
        self.inner.version
    }

    /// The transport of the link's direct path.
    #[must_use]
    pub fn transport(&self) -> Transport {
        self.inner.transport
    }

    /// If the direct path is down and a relay carries the link: that relay, and for how long the link has needed one.
    #[must_use]
    pub fn detour(&self) -> Option<(ReplicaId, Duration)> {
        self.inner.detour.lock().map(|(relay, since)| (relay, self.inner.now().saturating_sub(since)))
    }

    /// Whether the link is up; once it is not, it never is again.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.inner.connection().is_ok_and(|connection| connection.close_reason().is_none())
    }

    /// Whether the link may carry payload, which it may not while it waits for a QKD key.
    pub(super) fn is_ready(&self) -> bool {
        self.inner.keys.ready.is_cancelled()
    }

    /// Sends a small message ahead of everything else. Never waits: where too many wait already, the oldest is dropped, and
    /// counted in [`Observation::urgent_dropped`].
    ///
    /// # Errors
    /// When the link is down or the message longer than [`types::limits::MESH_URGENT_LEN_MAX`].
    pub fn send_urgent(&self, bytes: Bytes) -> Result<(), SendError> {
        check_len(bytes.len(), MESH_URGENT_LEN_MAX)?;
        if !self.is_up() {
            return Err(SendError::Down);
        }
        self.inner.urgent.push(Kind::Urgent, None, bytes);
        Ok(())
    }

    /// Sends a frame of the journal stream, after those before it; waits while the queue is full. A frame that the queue
    /// has taken is lost if the link goes down; if this is dropped while it waits, the frame was not taken.
    ///
    /// # Errors
    /// When the link is down or the frame longer than [`types::limits::MESH_JOURNAL_FRAME_LEN_MAX`].
    pub async fn send_journal(&self, bytes: Bytes) -> Result<(), SendError> {
        check_len(bytes.len(), MESH_JOURNAL_FRAME_LEN_MAX)?;
        let inner = &self.inner;
        let connection = inner.connection()?;
        // a frame that is longer than the whole room takes all of it, and so waits alone
        let want = u32::try_from(bytes.len().min(MESH_JOURNAL_QUEUE_LEN_MAX)).expect("the room is far below 4 GiB");
        let queued = async {
            let permit = inner.journal_capacity.clone().acquire_many_owned(want).await.map_err(|_| SendError::Down)?;
            inner.journal.send(Queued { bytes, permit }).await.map_err(|_| SendError::Down)
        };
        tokio::select! {
            biased;
            _ = connection.closed() => Err(SendError::Down),
            sent = queued => sent,
        }
    }

    /// Asks the peer for something. Waits while [`types::limits::MESH_REQUESTS_MAX`] requests are open.
    ///
    /// # Errors
    /// When the link is down or goes down, or the request is longer than [`types::limits::MESH_PUSH_LEN_MAX`].
    pub async fn request(&self, bytes: Bytes) -> Result<Response, RequestError> {
        self.ask(vec![bytes], (&self.inner.requests, 1), SHORT_PRIORITY).await
    }

    /// Like [`Link::request`], but overtakes the journal, whose backlog holds up all other requests. For rare, short questions.
    ///
    /// # Errors
    /// When the link is down or goes down, or the request is longer than [`types::limits::MESH_REQUEST_LEN_MAX`].
    pub async fn request_urgently(&self, bytes: Bytes) -> Result<Response, RequestError> {
        check_len(bytes.len(), MESH_REQUEST_LEN_MAX)?;
        self.ask(vec![bytes], (&self.inner.brief_requests, 1), URGENT_PRIORITY).await
    }

    /// Pushes or fetches a body: sends these parts as one request, whose answer has about `response_len` bytes at most. Waits
    /// while [`types::limits::MESH_TRANSFERS_LEN_MAX`] bytes are on their way in the same direction. The caller must read the
    /// answer as it arrives.
    ///
    /// # Errors
    /// As [`Link::request`].
    pub async fn transfer(&self, parts: Vec<Bytes>, response_len: usize) -> Result<Response, RequestError> {
        let inner = &self.inner;
        // An older peer relies on the limit of requests to bound its memory.
        let cost = if inner.version < TRANSFERS_VERSION {
            (&inner.requests, 1)
        } else {
            inner.transfers.cost(parts.iter().map(Bytes::len).sum(), response_len)
        };
        self.ask(parts, cost, SHORT_PRIORITY).await
    }

    /// Receives the peer's long requests into buffers of this allocator. Only the first call has an effect.
    pub fn set_allocator(&self, allocator: Arc<dyn Allocator>) {
        self.inner.transfers.allocator.get_or_init(|| allocator);
    }

    /// Asks for something without waiting behind other requests, and takes the whole answer, of up to `len_max` bytes. `None`:
    /// nothing was sent, because the link is down, [`types::limits::MESH_BRIEF_REQUESTS_MAX`] of these are open, or the peer takes no more.
    ///
    /// # Errors
    /// As [`Link::request`] and [`Response::collect`].
    pub async fn request_briefly(&self, bytes: Bytes, len_max: usize) -> Result<Option<Bytes>, RequestError> {
        check_len(bytes.len(), MESH_REQUEST_LEN_MAX)?;
        let Ok(slot) = self.inner.brief_requests.clone().try_acquire_owned() else { return Ok(None) };
        let Ok(connection) = self.inner.connection() else { return Ok(None) };
        let stream = tokio::select! {
            biased;
            Ok(stream) = connection.open_bi() => stream,
            () = std::future::ready(()) => return Ok(None),
        };
        let response = Response::request(self.inner.clone(), stream, vec![bytes], slot, SHORT_PRIORITY).await;
        response.map_err(|_| SendError::Down)?.collect(len_max).await.map(Some)
    }

    async fn ask(
        &self,
        parts: Vec<Bytes>,
        (limit, cost): (&Arc<Semaphore>, u32),
        priority: i32,
    ) -> Result<Response, RequestError> {
        check_len(parts.iter().map(Bytes::len).sum(), MESH_PUSH_LEN_MAX)?;
        let connection = self.inner.connection()?;
        let waited = async {
            let slot = limit.clone().acquire_many_owned(cost).await.map_err(|_| StreamError::GivenUp)?;
            let stream = connection.open_bi().await?;
            Response::request(self.inner.clone(), stream, parts, slot, priority).await
        };
        tokio::select! {
            biased;
            _ = connection.closed() => Err(SendError::Down.into()),
            asked = waited => Ok(asked.map_err(|_| SendError::Down)?),
        }
    }

    /// How the link does.
    #[must_use]
    pub fn observation(&self) -> Observation {
        let inner = &self.inner;
        let stats = inner.stats();
        let (urgent_waiting, urgent_dropped) = inner.urgent.counts();
        let now = inner.now();
        let record = inner.record.lock();
        let certificate_expires_s = inner.certificate_expires_s.load(Ordering::Relaxed);
        let left_s = i128::from(certificate_expires_s) - i128::from(inner.clock.now_s());
        let days_left = left_s.div_euclid(i128::from(DAY_S));
        Observation {
            peer: inner.peer,
            name: inner.name.clone(),
            up_for: now,
            round_trip: record.round_trip(),
            packet_round_trip: stats.path.rtt,
            probe_loss: record.loss(),
            packets_sent: stats.path.sent_packets,
            packets_lost: stats.path.lost_packets,
            bytes_lost: stats.path.lost_bytes,
            bytes_sent: stats.udp_tx.bytes,
            bytes_received: stats.udp_rx.bytes,
            congestion_window: stats.path.cwnd,
            urgent_dropped,
            urgent_waiting,
            journal_waiting_len: MESH_JOURNAL_QUEUE_LEN_MAX - inner.journal_capacity.available_permits(),
            suspicion: record.phi(now),
            key_exchange: key_exchange_name(),
            certificate_expires_s,
            certificate_days_left: i64::try_from(days_left).unwrap_or(i64::MAX),
        }
    }
}

fn check_len(len: usize, max: usize) -> Result<(), SendError> {
    if len > max { Err(SendError::TooLong { len, max }) } else { Ok(()) }
}

impl fmt::Debug for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Link(to {}, {:016x})", self.inner.peer, self.inner.id)
    }
}
