//! Connections from stateless gateways, on the mesh port. A gateway is not a peer: it proves a gateway token, and can then
//! open byte streams and nothing else (`docs/internals/formats/gateway.md`).

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use quinn::{VarInt, WriteError};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use types::ReplicaId;
use zeroize::Zeroizing;

use super::clock::Clock;
use super::connect::{ConnectError, Connector, Target, transport_of};
use super::credentials::{Credentials, PeerCertificate};
use super::identity::{self, Ticket, Token};
use super::refusal::{Refusal, RefusalKind, truncate_reason};
use super::transport;
use crate::routing::Transport;

/// Streams that a gateway may have open to one member.
pub const STREAMS_MAX: u32 = 4096;

pub(super) const IDLE_TIMEOUT: Duration = Duration::from_millis(transport::GATEWAY_IDLE_TIMEOUT_MS as u64);
/// Time between two checks of whether a link on TCP can return to UDP.
pub(super) const UDP_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A UDP link is examined for a stall this often. It is twice the time between a member's heartbeats.
const MTU_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Why a gateway has no connection to a member.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// The member refused the gateway, or the gateway the member's certificate.
    #[error(transparent)]
    Refused(Refusal),
    /// The member did not respond, or the connection broke.
    #[error("{0}")]
    Unreachable(String),
}

impl From<quinn::ConnectionError> for LinkError {
    fn from(error: quinn::ConnectionError) -> Self {
        Refusal::from_connection(&error).map_or_else(|| Self::Unreachable(error.to_string()), Self::Refused)
    }
}

impl From<ConnectError> for LinkError {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Refused(refusal) => Self::Refused(refusal),
            other => unreachable(other),
        }
    }
}

/// Either end of a connection to a member from a gateway, or from a node of another group. It closes when its clones and streams are dropped.
#[derive(Clone, Debug)]
pub struct GatewayLink {
    pub(super) connection: quinn::Connection,
    pub(super) address: SocketAddr,
    /// `None` at the member's end.
    pub(super) connector: Option<Connector>,
}

impl GatewayLink {
    /// Connects to a member, over UDP or else TCP, and presents the token. Returns the link and its first stream. The member
    /// may still refuse the token; reading the stream then fails, and [`GatewayLink::closed`] gives the reason.
    pub async fn dial(token: &Token, address: SocketAddr, clock: &Clock) -> Result<(Self, Stream), LinkError> {
        let connector = Connector::client(address, IDLE_TIMEOUT).map_err(unreachable)?;
        let connection = Box::pin(connector.connect(&target(token, address, clock)?)).await?;
        Self { connection, address, connector: Some(connector) }.present(token).await
    }

    /// At the gateway's end, waits until the other transport is better, and returns a new link on it: UDP passes again, or
    /// the UDP path no longer carries large datagrams. Streams on a TCP link may finish; a stalled UDP link is closed.
    pub async fn replacement(&self, token: &Token, clock: &Clock) -> (Self, Stream) {
        loop {
            if let Ok(replacement) = Box::pin(self.change_transport(token, clock)).await {
                if self.transport() == Transport::Udp {
                    self.close(RefusalKind::Duplicate, "the path's MTU is too small");
                }
                return replacement;
            }
            tokio::time::sleep(UDP_CHECK_INTERVAL).await;
        }
    }

    async fn change_transport(&self, token: &Token, clock: &Clock) -> Result<(Self, Stream), LinkError> {
        self.other_transport_is_better().await;
        let address = self.address;
        // A socket of its own, because a member tells gateways apart by their addresses.
        let connector = Connector::client(address, IDLE_TIMEOUT).map_err(unreachable)?;
        let target = target(token, address, clock)?;
        let connection = match self.transport() {
            Transport::Udp => connector.connect_tcp(&target).await?,
            Transport::Tcp => connector.connect_udp(&target).await?,
        };
        Self { connection, address, connector: Some(connector) }.present(token).await
    }

    pub(super) async fn other_transport_is_better(&self) {
        let Some(current) = &self.connector else { return std::future::pending().await };
        if self.transport() == Transport::Udp {
            return current.mtu_too_small(&self.connection, MTU_CHECK_INTERVAL).await;
        }
        let mut passed = 0;
        while passed < 2 {
            tokio::time::sleep(UDP_CHECK_INTERVAL).await;
            passed = if current.check_udp(self.address, &self.connection).await.is_none() { passed + 1 } else { 0 };
        }
    }

    async fn present(self, token: &Token) -> Result<(Self, Stream), LinkError> {
        let mut control = self.open().await?;
        control.send.write_all(token.ticket.as_bytes()).await.map_err(unreachable)?;
        Ok((self, control))
    }

    /// What carries the connection.
    #[must_use]
    pub fn transport(&self) -> Transport {
        transport_of(&self.connection)
    }

    /// Opens a stream. The member learns of it with its first bytes.
    pub async fn open(&self) -> Result<Stream, LinkError> {
        Ok(Stream { discards: true, ..Stream::new(self.connection.open_bi().await?) })
    }

    /// The next stream that the gateway has opened.
    pub async fn accept(&self) -> Result<Stream, LinkError> {
        Ok(Stream::new(self.connection.accept_bi().await?))
    }

    /// The bytes of all packets that have arrived, including acknowledgements.
    #[must_use]
    pub fn received_len(&self) -> u64 {
        self.connection.stats().udp_rx.bytes
    }

    /// The smoothed round-trip time.
    #[must_use]
    pub fn round_trip(&self) -> Duration {
        self.connection.rtt()
    }

    /// The address of the other end.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Closes the connection with all its streams, and tells the other end why.
    pub fn close(&self, kind: RefusalKind, reason: &str) {
        self.connection.close(kind.wire_code(), truncate_reason(reason).as_bytes());
    }

    /// Waits until the connection is closed, and returns the reason.
    pub async fn closed(&self) -> LinkError {
        self.connection.closed().await.into()
    }
}

fn target(token: &Token, address: SocketAddr, clock: &Clock) -> Result<Target, LinkError> {
    let (tls, name) = identity::gateway(token, clock).map_err(unreachable)?;
    Ok(Target { address, name, in_tunnel: None, config: transport::gateway_config(tls), timeout: IDLE_TIMEOUT })
}

pub(super) fn unreachable(error: impl std::fmt::Display) -> LinkError {
    LinkError::Unreachable(error.to_string())
}

/// A gateway that has proved its token, or a node of another group that has proved its certificate.
pub struct Accepted {
    /// The connection.
    pub link: GatewayLink,
    /// Its first stream, after the ticket.
    pub control: Stream,
    /// What the other end has proved.
    pub pass: Pass,
}

/// A gateway token or a node certificate that was valid when its holder connected.
pub struct Pass {
    pub(super) proof: Proof,
    pub(super) credentials: Weak<Credentials>,
}

pub(super) enum Proof {
    Token(Ticket),
    Certificate(PeerCertificate),
}

impl Pass {
    /// The ID of a gateway's token; 0 for a node.
    #[must_use]
    pub fn id(&self) -> u64 {
        match &self.proof {
            Proof::Token(ticket) => ticket.id(),
            Proof::Certificate(_) => 0,
        }
    }

    /// Whether the other end is a gateway whose token allows no administration.
    #[must_use]
    pub fn is_data_only(&self) -> bool {
        matches!(&self.proof, Proof::Token(ticket) if ticket.is_data_only())
    }

    /// The node of another group that has connected; `None` for a gateway.
    #[must_use]
    pub fn node(&self) -> Option<ReplicaId> {
        match &self.proof {
            Proof::Token(_) => None,
            Proof::Certificate(peer) => Some(peer.replica),
        }
    }

    /// Checks that a token has not expired, and that the cluster still has the CA that issued the token or certificate.
    pub fn check(&self) -> Result<(), RefusalKind> {
        let credentials = self.credentials.upgrade().ok_or(RefusalKind::Closing)?;
        match &self.proof {
            Proof::Token(ticket) => {
                let authority = credentials.authority().ok_or(RefusalKind::NoAuthority)?;
                authority.check_gateway(ticket, credentials.clock.now_s())
            }
            Proof::Certificate(peer) => peer.check(&credentials),
        }
    }
}

/// Checks the token of a gateway, and hands its connection to the endpoint's user.
pub(super) async fn accept(
    credentials: &Arc<Credentials>,
    gateways: Option<&mpsc::Sender<Accepted>>,
    connection: &quinn::Connection,
    address: SocketAddr,
) -> Result<(), Refusal> {
    let refuse = |kind: RefusalKind| Refusal::ours(kind, kind.to_string());
    let gateways = gateways.ok_or_else(|| refuse(RefusalKind::Version))?;
    let link = GatewayLink { connection: connection.clone(), address, connector: None };
    let mut control = link.accept().await.map_err(|_| refuse(RefusalKind::Garbage))?;
    let mut ticket = Zeroizing::new([0; Ticket::LEN]);
    control.receive.read_exact(ticket.as_mut_slice()).await.map_err(|_| refuse(RefusalKind::Garbage))?;
    let pass = Pass { proof: Proof::Token(Ticket::from_bytes(ticket)), credentials: Arc::downgrade(credentials) };
    pass.check().map_err(refuse)?;
    connection.set_max_concurrent_bi_streams(VarInt::from_u32(STREAMS_MAX));
    gateways.try_send(Accepted { link, control, pass }).map_err(|_| refuse(RefusalKind::Busy))
}

/// A byte stream in both directions.
///
/// Bytes that a gateway writes after the member has stopped reading are discarded without an error, because the member may
/// have sent a response that explains why. Shutting down waits until the other end has received everything.
pub struct Stream {
    send: quinn::SendStream,
    receive: quinn::RecvStream,
    delivered: Option<Pin<Box<dyn Future<Output = ()> + Send + Sync>>>,
    discards: bool,
}

impl Stream {
    fn new((send, receive): (quinn::SendStream, quinn::RecvStream)) -> Self {
        Self { send, receive, delivered: None, discards: false }
    }
}

impl AsyncRead for Stream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        AsyncRead::poll_read(Pin::new(&mut self.receive), cx, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(match ready!(quinn::SendStream::poll_write(Pin::new(&mut self.send), cx, bytes)) {
            Err(WriteError::Stopped(_)) if self.discards => Ok(bytes.len()),
            written => written.map_err(io::Error::from),
        })
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { send, delivered, .. } = &mut *self;
        let waiting = delivered.get_or_insert_with(|| {
            // Fails only if the stream is finished already.
            let _ = send.finish();
            let stopped = send.stopped();
            Box::pin(async move { drop(stopped.await) })
        });
        ready!(waiting.as_mut().poll(cx));
        *delivered = None;
        Poll::Ready(Ok(()))
    }
}
