//! Connections from stateless gateways, on the mesh port. A gateway is not a peer: it proves a gateway token, and can then
//! open byte streams and nothing else (`docs/formats/gateway.md`).

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use quinn::{VarInt, WriteError};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use zeroize::Zeroizing;

use super::clock::Clock;
use super::credentials::Credentials;
use super::identity::{self, Ticket, Token};
use super::refusal::{Refusal, RefusalKind, truncate_reason};
use super::transport;

/// Streams that a gateway may have open to one member.
pub const STREAMS_MAX: u32 = 4096;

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

/// Either end of a connection between a gateway and a member. It closes when its clones and streams are dropped.
#[derive(Clone, Debug)]
pub struct GatewayLink(quinn::Connection);

impl GatewayLink {
    /// Connects to a member and presents the token. Returns the link and its first stream. The member may still refuse
    /// the token; reading the stream then fails, and [`GatewayLink::closed`] gives the reason.
    pub async fn dial(token: &Token, address: SocketAddr, clock: &Clock) -> Result<(Self, Stream), LinkError> {
        let failed = |error: &dyn std::fmt::Display| LinkError::Unreachable(error.to_string());
        let (tls, name) = identity::gateway(token, clock).map_err(|error| failed(&error))?;
        let endpoint = transport::client_endpoint(address).map_err(|error| failed(&error))?;
        let connecting = endpoint.connect_with(transport::gateway_config(tls), address, &name);
        let link = Self(connecting.map_err(|error| failed(&error))?.await?);
        let mut control = link.open().await?;
        control.send.write_all(token.ticket.as_bytes()).await.map_err(|error| failed(&error))?;
        Ok((link, control))
    }

    /// Opens a stream. The member learns of it with its first bytes.
    pub async fn open(&self) -> Result<Stream, LinkError> {
        Ok(Stream { discards: true, ..Stream::new(self.0.open_bi().await?) })
    }

    /// The next stream that the gateway has opened.
    pub async fn accept(&self) -> Result<Stream, LinkError> {
        Ok(Stream::new(self.0.accept_bi().await?))
    }

    /// The smoothed round-trip time.
    #[must_use]
    pub fn round_trip(&self) -> Duration {
        self.0.rtt()
    }

    /// The address of the other end.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.0.remote_address()
    }

    /// Closes the connection with all its streams, and tells the other end why.
    pub fn close(&self, kind: RefusalKind, reason: &str) {
        self.0.close(kind.wire_code(), truncate_reason(reason).as_bytes());
    }

    /// Waits until the connection is closed, and returns the reason.
    pub async fn closed(&self) -> LinkError {
        self.0.closed().await.into()
    }
}

/// A gateway that has proved its token.
pub struct Accepted {
    /// The connection.
    pub link: GatewayLink,
    /// Its first stream, after the ticket.
    pub control: Stream,
    /// The token that the gateway has proved.
    pub pass: Pass,
}

/// A gateway token that was valid when its gateway connected.
pub struct Pass {
    ticket: Ticket,
    credentials: Weak<Credentials>,
}

impl Pass {
    /// The token's ID.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.ticket.id()
    }

    /// Checks that the token has not expired, and that the cluster still has the CA that issued it.
    pub fn check(&self) -> Result<(), RefusalKind> {
        let credentials = self.credentials.upgrade().ok_or(RefusalKind::Closing)?;
        let authority = credentials.authority().ok_or(RefusalKind::NoAuthority)?;
        authority.check_gateway(&self.ticket, credentials.clock.now_s())
    }
}

/// Checks the token of a gateway, and hands its connection to the endpoint's user.
pub(super) async fn accept(
    credentials: &Arc<Credentials>,
    gateways: Option<&mpsc::Sender<Accepted>>,
    connection: &quinn::Connection,
) -> Result<(), Refusal> {
    let refuse = |kind: RefusalKind| Refusal::ours(kind, kind.to_string());
    let gateways = gateways.ok_or_else(|| refuse(RefusalKind::Version))?;
    let link = GatewayLink(connection.clone());
    let mut control = link.accept().await.map_err(|_| refuse(RefusalKind::Garbage))?;
    let mut ticket = Zeroizing::new([0; Ticket::LEN]);
    control.receive.read_exact(ticket.as_mut_slice()).await.map_err(|_| refuse(RefusalKind::Garbage))?;
    let pass = Pass { ticket: Ticket::from_bytes(ticket), credentials: Arc::downgrade(credentials) };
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
