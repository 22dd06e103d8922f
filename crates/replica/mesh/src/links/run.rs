//! One link while it is up: what reads its streams, writes its queues and probes it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use rustls_pki_types::CertificateDer;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use types::limits::{MESH_RECEIVED_LEN_MAX, MESH_RECEIVED_MAX};

use super::event::{Event, Received};
use super::frame::{FrameError, Kind};
use super::identity;
use super::keying::Message;
use super::link::Link;
use super::link_state::{DownReason, LinkState, Queued};
use super::probe::{Datagram, ticks};
use super::refusal::{Refusal, RefusalKind};
use super::request::Responder;
use super::send_order::{JOURNAL_PRIORITY, URGENT_PRIORITY};
use super::shared::Shared;
use super::stream::{Outgoing, StreamError, link_frames};
use super::version::ROUTING_VERSION;
use super::{key_exchange, renew};
use crate::routing::Transport;

/// A link that begins, and what its life needs.
pub(super) struct Beginning {
    pub(super) shared: Arc<Shared>,
    pub(super) link: Link,
    pub(super) queue: mpsc::Receiver<Queued>,
    /// The acceptor's half of the greeting, and its answer.
    pub(super) welcome: Option<(Outgoing, Bytes)>,
    /// The link before: its last event comes before our first.
    pub(super) before: Option<CancellationToken>,
}

impl Beginning {
    /// Runs the link to its end.
    pub(super) async fn run(self) {
        let Self { shared, link, queue, welcome, before } = self;
        let inner = link.inner.clone();
        let Ok(connection) = inner.connection() else { return };
        if inner.transport == Transport::Tcp {
            tracing::warn!(peer = %inner.peer, "UDP to a peer does not pass; the link uses TCP");
        }
        super::transport::raise_limits(&connection);
        let mut tasks = JoinSet::new();
        if let Some((mut stream, answer)) = welcome {
            tasks.spawn(async move {
                stream.write(Kind::Welcome, answer).await?;
                stream.finish()
            });
        }
        tasks.spawn(write_urgent(connection.clone(), inner.clone()));
        tasks.spawn(write_journal(connection.clone(), inner.clone(), queue));
        let exchange =
            key_exchange::run(inner.clone(), shared.credentials.identity().replica(), shared.config.qkd.clone());
        tasks.spawn(async move {
            exchange.await;
            Ok(())
        });
        if inner.version >= ROUTING_VERSION {
            tasks.spawn(write_control(connection.clone(), inner.clone()));
        }
        let told = CancellationToken::new();
        let telling = {
            let (shared, link, told) = (shared.clone(), link.clone(), told.clone());
            async move {
                if let Some(before) = before {
                    before.cancelled().await;
                }
                // The user never hears of a link that ends while it waits for a QKD key.
                tokio::select! {
                    biased;
                    () = link.inner.keys.ready.cancelled() => {}
                    () = link.inner.down.cancelled() => return,
                }
                shared.emit(Event::Up { peer: link.peer(), link }).await;
                told.cancel();
            }
        };
        // probes and their echoes must go on while the user is slow to hear of the link
        let mut telling = std::pin::pin!(telling);
        let mut life = Life {
            shared: shared.clone(),
            inner: inner.clone(),
            connection: connection.clone(),
            tasks,
            told: told.clone(),
            has: Arc::default(),
        };
        tokio::select! {
            () = life.live() => {}
            () = &mut telling => life.live().await,
        }
        life.tasks.shutdown().await;
        let reason = inner.cause(&connection);
        let is_told = life.told.is_cancelled();
        shared.connector.socket.tunnels.close(connection.remote_address());
        drop((life, connection));
        inner.release();
        shared.peers.link_ended(&inner, &reason);
        if !is_told {
            telling.await;
        }
        if matches!(reason, DownReason::Lost(_)) {
            tracing::warn!(peer = %inner.peer, %reason, "link lost; check the peer and the network");
        } else {
            tracing::info!(peer = %inner.peer, %reason, "link down");
        }
        if told.is_cancelled() {
            shared.emit(Event::Down { peer: inner.peer, reason }).await;
        }
        inner.finished.cancel();
    }
}

/// Which one-way streams the peer has opened.
#[derive(Debug, Default)]
struct Opened {
    urgent: AtomicBool,
    journal: AtomicBool,
    control: AtomicBool,
}

struct Life {
    shared: Arc<Shared>,
    inner: Arc<LinkState>,
    connection: quinn::Connection,
    tasks: JoinSet<Result<(), StreamError>>,
    /// The user knows of the link: its messages may be given to it.
    told: CancellationToken,
    has: Arc<Opened>,
}

impl Life {
    /// Returns when the connection is closed, by whomever. May be dropped and called again.
    async fn live(&mut self) {
        let inner = self.inner.clone();
        let connection = self.connection.clone();
        let mut probe = ticks(self.shared.config.probe_interval);
        loop {
            tokio::select! {
                biased;
                _ = connection.closed() => return,
                datagram = connection.read_datagram() => {
                    if let Ok(datagram) = datagram {
                        self.hear(&datagram);
                    }
                }
                _ = probe.tick() => self.probe(),
                stream = connection.accept_uni() => {
                    if let Ok(stream) = stream {
                        self.tasks.spawn(self.receiver().receive(stream));
                    }
                }
                stream = connection.accept_bi() => {
                    if let Ok((send, receive)) = stream {
                        self.tasks.spawn(self.receiver().answer(send, receive));
                    }
                }
                Some(ended) = self.tasks.join_next() => match ended {
                    Ok(Err(StreamError::Frame(garbage))) => inner.refuse_garbage(&garbage),
                    // the connection's end comes by itself; one stream's end is that stream's affair
                    Ok(Ok(()) | Err(StreamError::Connection(_) | StreamError::GivenUp)) => {}
                    Err(panicked) => {
                        tracing::error!(%panicked, "a task of a link has failed");
                        inner.close(DownReason::Refused(Refusal::ours(RefusalKind::Other, "an internal failure")));
                    }
                },
            }
        }
    }

    fn receiver(&self) -> Receiver {
        Receiver {
            shared: self.shared.clone(),
            inner: self.inner.clone(),
            told: self.told.clone(),
            has: self.has.clone(),
        }
    }

    fn hear(&self, datagram: &[u8]) {
        let now = self.inner.now();
        match Datagram::decode(datagram) {
            Some(Datagram::Probe(number)) => {
                self.inner.record.lock().heard(now);
                // an echo that cannot be sent is a lost one
                let _ = self.connection.send_datagram(Datagram::Echo(number).encode());
            }
            Some(Datagram::Echo(number)) => self.inner.record.lock().echoed(number, now),
            None => self.inner.refuse_garbage(&"a datagram is not a probe"),
        }
    }

    fn probe(&self) {
        let inner = &self.inner;
        renew::check_trust(&self.shared.credentials, inner);
        let expires_s = inner.certificate_expires_s.load(Ordering::Relaxed);
        let now_s = self.shared.config.clock.now_s();
        if now_s > expires_s {
            let reason = format!("the peer's certificate expired {} s ago", now_s - expires_s);
            inner.close(DownReason::Refused(Refusal::ours(RefusalKind::Expired, reason)));
            return;
        }
        if !inner.keys.satisfies(self.shared.qkd_policy(inner.peer, &inner.name)) {
            inner.close(DownReason::Refused(Refusal::ours(RefusalKind::Other, "the link's QKD policy has changed")));
            return;
        }
        if !inner.keys.check(&self.shared.config.qkd) {
            inner.close(DownReason::Refused(Refusal::ours(RefusalKind::NoKey, RefusalKind::NoKey.to_string())));
            return;
        }
        let number = inner.record.lock().tick(inner.now());
        if let Some(number) = number {
            let _ = self.connection.send_datagram(Datagram::Probe(number).encode());
        }
    }
}

async fn write_urgent(connection: quinn::Connection, inner: Arc<LinkState>) -> Result<(), StreamError> {
    let mut stream = Outgoing::of_link(connection.open_uni().await?, URGENT_PRIORITY, &inner.keys);
    loop {
        let (kind, bytes) = inner.urgent.pop().await;
        stream.write(kind, bytes).await?;
    }
}

async fn write_control(connection: quinn::Connection, inner: Arc<LinkState>) -> Result<(), StreamError> {
    let mut stream = Outgoing::of_link(connection.open_uni().await?, URGENT_PRIORITY, &inner.keys);
    loop {
        let (kind, bytes) = inner.control.pop().await;
        stream.write(kind, bytes).await?;
    }
}

async fn write_journal(
    connection: quinn::Connection,
    inner: Arc<LinkState>,
    mut queue: mpsc::Receiver<Queued>,
) -> Result<(), StreamError> {
    let mut stream = Outgoing::of_link(connection.open_uni().await?, JOURNAL_PRIORITY, &inner.keys);
    while let Some(Queued { bytes, permit }) = queue.recv().await {
        stream.write(Kind::Journal, bytes).await?;
        drop(permit);
    }
    Ok(())
}

/// What reads one stream that the peer opened.
struct Receiver {
    shared: Arc<Shared>,
    inner: Arc<LinkState>,
    told: CancellationToken,
    has: Arc<Opened>,
}

impl Receiver {
    /// A one-way stream: urgent messages, journal frames or control messages; its first frame tells.
    async fn receive(self, stream: quinn::RecvStream) -> Result<(), StreamError> {
        let mut stream = link_frames(stream, &self.inner.keys);
        let room = Arc::new(Semaphore::new(MESH_RECEIVED_LEN_MAX));
        let mut class = None;
        while let Some(header) = stream.header().await? {
            let (of, taken) = match header.kind {
                Kind::Urgent | Kind::Certificate => (Kind::Urgent, &self.has.urgent),
                Kind::Journal => (Kind::Journal, &self.has.journal),
                Kind::Announcement | Kind::Keying if self.inner.version >= ROUTING_VERSION => {
                    (Kind::Announcement, &self.has.control)
                }
                other => return Err(FrameError::Misplaced(other).into()),
            };
            let first = class.is_none();
            if *class.get_or_insert(of) != of || (first && taken.swap(true, Ordering::Relaxed)) {
                return Err(FrameError::Misplaced(header.kind).into());
            }
            // Control messages do not wait for the user.
            if of == Kind::Announcement {
                match stream.expect(&[header.kind]).await? {
                    (Kind::Keying, bytes) => {
                        self.inner.keys.received(Message::decode(&bytes).ok_or(FrameError::Content(Kind::Keying))?);
                    }
                    (_, bytes) => self.shared.router.announced(&self.inner, &bytes),
                }
                continue;
            }
            if header.kind.is_payload() {
                self.told.cancelled().await;
            }
            let permit = take_room(&room, header.len).await;
            let (_, bytes) = stream.expect(&[header.kind]).await?;
            let peer = self.inner.peer;
            let event = match header.kind {
                Kind::Certificate => {
                    self.hear_certificate(&bytes)?;
                    continue;
                }
                Kind::Journal => Event::Journal { peer, bytes: Received::new(bytes, permit) },
                _ => Event::Urgent { peer, bytes: Received::new(bytes, permit) },
            };
            self.shared.emit(event).await;
        }
        Ok(())
    }

    /// The peer has a new certificate for the key that it proved in the handshake.
    fn hear_certificate(&self, bytes: &Bytes) -> Result<(), StreamError> {
        let content = || StreamError::Frame(FrameError::Content(Kind::Certificate));
        let connection = self.inner.connection().map_err(|_| StreamError::GivenUp)?;
        let shown = super::transport::peer_certificate(&connection).ok_or_else(content)?;
        let own = self.shared.credentials.identity();
        let certificate = CertificateDer::from(bytes.to_vec());
        let renewed = identity::member(&own, &certificate, &self.shared.config.clock).map_err(|_| content())?;
        let same = identity::key_of(&shown) == Some(renewed.key) && renewed.replica == self.inner.peer;
        if !same {
            return Err(content());
        }
        *self.inner.newest_certificate.lock() = Some(certificate);
        self.inner.certificate_expires_s.store(renewed.expires_s, Ordering::Relaxed);
        Ok(())
    }

    /// A stream in both directions: a request, of the user or for a certificate.
    async fn answer(self, send: quinn::SendStream, receive: quinn::RecvStream) -> Result<(), StreamError> {
        let mut frames = link_frames(receive, &self.inner.keys);
        let header = frames.header().await?.ok_or(FrameError::Torn)?;
        if header.kind != Kind::Request {
            frames.expect(&[Kind::Renew]).await?;
            let mut stream = Outgoing::new(send);
            let renewed = renew::issue_for_peer(&self.shared.credentials, &self.inner);
            return match renewed {
                Ok(certificate) => stream.write(Kind::Renewed, certificate).await,
                Err(reason) => stream.write(Kind::AnswerFailed, reason).await,
            };
        }
        let received = self.inner.transfers.receive(frames, header).await?;
        self.told.cancelled().await;
        let Some((bytes, permit)) = received else {
            let refused =
                Responder::new(&self.inner, send, None).fail("too many earlier transfers are unfinished").await;
            return refused.map_err(|_| StreamError::GivenUp);
        };
        let responder = Responder::new(&self.inner, send, permit);
        self.shared.emit(Event::Request { peer: self.inner.peer, bytes, responder }).await;
        Ok(())
    }
}

/// Waits until the user has let go of enough. The least that a message costs bounds their number; one that is longer than
/// the whole room takes all of it.
async fn take_room(room: &Arc<Semaphore>, len: usize) -> Option<OwnedSemaphorePermit> {
    let want = len.clamp(MESH_RECEIVED_LEN_MAX / MESH_RECEIVED_MAX, MESH_RECEIVED_LEN_MAX);
    let want = u32::try_from(want).expect("the room is far below 4 GiB");
    room.clone().acquire_many_owned(want).await.ok()
}

/// How long a closing connection waits for the reason that may be right behind the end of a stream.
pub(super) const REASON_WAIT: Duration = Duration::from_millis(500);
