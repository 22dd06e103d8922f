//! Opens QUIC connections: over UDP if it passes, and otherwise through a TCP tunnel. Members, joining nodes and gateways
//! all dial this way.

use std::future::pending;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::refusal::Refusal;
use super::socket::Socket;
use super::transport;
use super::tunnel::{Dialled, is_tunnel};
use crate::routing::{Transport, UdpFault};

/// TCP is tried when the UDP handshake has not completed after this long.
const UDP_HEAD_START: Duration = Duration::from_millis(500);
/// After a tunnel has opened, UDP gets as long as that took, within these limits. An unused tunnel would time out.
const UDP_GRACE: (Duration, Duration) = (Duration::from_millis(300), Duration::from_secs(1));
/// How long a UDP check waits for responses, in addition to two round trips.
const CHECK_WAIT: Duration = Duration::from_millis(200);

/// A connection that looks healthy is still checked once in this many intervals. A sender whose large packets are all
/// dropped counts no loss, because that takes the acknowledgement of a later packet.
const ROUTINE_CHECK_ROUNDS: u32 = 10;

/// A QUIC endpoint with its socket.
#[derive(Debug, Clone)]
pub(super) struct Connector {
    pub(super) quinn: quinn::Endpoint,
    pub(super) socket: Arc<Socket>,
    pub(super) uses_tcp: bool,
}

/// What to dial.
pub(super) struct Target {
    pub(super) address: SocketAddr,
    /// The TLS server name.
    pub(super) name: String,
    pub(super) config: quinn::ClientConfig,
    /// Replaces the transport settings of `config` in a TCP tunnel.
    pub(super) in_tunnel: Option<Arc<quinn::TransportConfig>>,
    /// The limit for each step that takes one round trip.
    pub(super) timeout: Duration,
}

/// Why there is no connection.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectError {
    #[error(transparent)]
    Refused(Refusal),
    #[error("{0}")]
    Unreachable(String),
    /// Small datagrams pass, and TCP failed for the given reason.
    #[error("no response: the path drops UDP datagrams of 1,200 bytes, so its MTU is too small; TCP: {0}")]
    SmallMtu(String),
}

/// The transport that carries a connection.
pub(super) fn transport_of(connection: &quinn::Connection) -> Transport {
    if is_tunnel(connection.remote_address()) { Transport::Tcp } else { Transport::Udp }
}

impl Connector {
    /// A connector on a new socket that only dials addresses of the family of `target`.
    pub(super) fn client(target: SocketAddr, idle_timeout: Duration) -> io::Result<Self> {
        let any: SocketAddr = match target {
            SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
            SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
        };
        let socket = Socket::bind(any, idle_timeout + UDP_GRACE.1)?;
        Ok(Self { quinn: transport::endpoint(socket.clone(), None)?, socket, uses_tcp: true })
    }

    /// Completes a handshake over UDP, or else over TCP.
    pub(super) async fn connect(&self, target: &Target) -> Result<quinn::Connection, ConnectError> {
        let check = self.socket.checks.begin(target.address);
        let diagnose = async {
            sleep(UDP_HEAD_START).await;
            check.run(Duration::ZERO).await;
            pending().await
        };
        let fallback = async {
            let deadline = Instant::now() + target.timeout;
            sleep(UDP_HEAD_START).await;
            let reason = match self.open_tunnel(target).await {
                Ok((tunnel, took)) => {
                    // The peer may have started a moment ago, while the first handshake waits to retransmit.
                    let over_tcp = async {
                        sleep(took.clamp(UDP_GRACE.0, UDP_GRACE.1)).await;
                        self.connect_through(tunnel, target).await
                    };
                    return tokio::select! {
                        biased;
                        connected = self.handshake(target.address, target) => connected,
                        connected = over_tcp => connected,
                    };
                }
                Err(reason) => reason,
            };
            tokio::time::sleep_until(deadline).await;
            Err(match check.fault() {
                Some(UdpFault::SmallMtu) => ConnectError::SmallMtu(reason),
                _ => ConnectError::Unreachable(format!("no response over UDP; TCP: {reason}")),
            })
        };
        tokio::select! {
            biased;
            connected = self.handshake(target.address, target) => connected,
            connected = Box::pin(fallback) => connected,
            never = diagnose => never,
        }
    }

    /// Completes a handshake without falling back.
    pub(super) async fn connect_udp(&self, target: &Target) -> Result<quinn::Connection, ConnectError> {
        let connected = timeout(target.timeout, self.handshake(target.address, target)).await;
        connected.unwrap_or_else(|_| Err(ConnectError::Unreachable("no response".to_owned())))
    }

    /// Completes a handshake without trying UDP.
    pub(super) async fn connect_tcp(&self, target: &Target) -> Result<quinn::Connection, ConnectError> {
        let (tunnel, _) = self.open_tunnel(target).await.map_err(ConnectError::SmallMtu)?;
        self.connect_through(tunnel, target).await
    }

    /// Checks the UDP path to `address`, whose round trip is about that of `connection`.
    pub(super) async fn check_udp(&self, address: SocketAddr, connection: &quinn::Connection) -> Option<UdpFault> {
        self.socket.checks.begin(address).run(CHECK_WAIT + 2 * connection.rtt()).await
    }

    /// Returns once the path of a UDP connection carries small datagrams but no large ones. Keepalives still pass on such a
    /// path, so the connection would stall without timing out. The other end must send something in every `interval`.
    pub(super) async fn mtu_too_small(&self, connection: &quinn::Connection, interval: Duration) {
        let (mut stats, mut was_small, mut round) = (connection.stats(), false, 0);
        loop {
            sleep(interval).await;
            let before = std::mem::replace(&mut stats, connection.stats());
            round = (round + 1) % ROUTINE_CHECK_ROUNDS;
            let is_small = (round == 0 || was_small || is_struggling(&before, &stats))
                && self.check_udp(connection.remote_address(), connection).await == Some(UdpFault::SmallMtu);
            // A full router queue also drops large datagrams first, so one result is not enough.
            if is_small && was_small {
                return;
            }
            was_small = is_small;
        }
    }

    /// Returns the tunnel and the time that opening it took, which is two round trips.
    async fn open_tunnel(&self, target: &Target) -> Result<(Dialled, Duration), String> {
        if !self.uses_tcp {
            return Err("turned off".to_owned());
        }
        let began = Instant::now();
        match self.socket.tunnels.dial(target.address, target.timeout).await {
            Ok(tunnel) => Ok((tunnel, began.elapsed())),
            Err(error) => Err(match error.kind() {
                io::ErrorKind::UnexpectedEof => "the connection was closed".to_owned(),
                io::ErrorKind::TimedOut => "no response".to_owned(),
                _ => error.to_string(),
            }),
        }
    }

    async fn connect_through(&self, tunnel: Dialled, target: &Target) -> Result<quinn::Connection, ConnectError> {
        let silent = |_| ConnectError::Unreachable("no response to the handshake over TCP".to_owned());
        let connection = timeout(target.timeout, self.handshake(tunnel.address, target)).await.map_err(silent)??;
        tunnel.keep();
        Ok(connection)
    }

    /// Never returns if nothing responds; the caller sets the time limit.
    async fn handshake(&self, address: SocketAddr, target: &Target) -> Result<quinn::Connection, ConnectError> {
        let mut config = target.config.clone();
        if let Some(transport) = target.in_tunnel.as_ref().filter(|_| is_tunnel(address)) {
            config.transport_config(transport.clone());
        }
        let connecting = self.quinn.connect_with(config, address, &target.name);
        match connecting.map_err(|error| ConnectError::Unreachable(error.to_string()))?.await {
            Err(quinn::ConnectionError::TimedOut) => pending().await,
            connected => connected.map_err(|error| ConnectError::from(&error)),
        }
    }
}

/// Whether a connection has lost packets between two readings, or has received no payload.
fn is_struggling(before: &quinn::ConnectionStats, now: &quinn::ConnectionStats) -> bool {
    let payloads = |stats: &quinn::ConnectionStats| stats.frame_rx.stream + stats.frame_rx.datagram;
    now.path.lost_packets > before.path.lost_packets || payloads(now) == payloads(before)
}

impl From<&quinn::ConnectionError> for ConnectError {
    fn from(error: &quinn::ConnectionError) -> Self {
        Refusal::from_connection(error).map_or_else(|| Self::Unreachable(error.to_string()), Self::Refused)
    }
}
