//! Accepts tunnels on the TCP port that has the number of the mesh's UDP port, and limits the unauthenticated ones.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, timeout_at};
use types::limits::{MESH_HANDSHAKES_MAX, MESH_PEER_HANDSHAKES_MAX};

use super::{Tunnels, wire};

/// Unauthenticated connections from one address at which no peer is expected.
const PENDING_PER_ADDRESS_MAX: usize = 16;
/// With this many tunnels open, only expected addresses can open more.
const TUNNELS_MAX: usize = 2048;
const BACKLOG: i32 = 128;
const BIND_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// `accept` fails at once, again and again, while the process has no file descriptor left.
const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The state of an endpoint's TCP fallback.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TcpStatus {
    /// Whether the endpoint accepts TCP connections.
    pub is_listening: bool,
    /// Why the port cannot be bound. The endpoint keeps trying.
    pub error: Option<String>,
    /// Open tunnels, dialled and accepted.
    pub connections: usize,
    /// Accepted connections whose client has not authenticated yet.
    pub unauthenticated: usize,
    /// Connections that were closed at once because a limit was reached.
    pub rejected: u64,
}

#[derive(Debug)]
pub(in crate::links) struct Listener {
    tunnels: Arc<Tunnels>,
    /// The time that a client has to authenticate.
    deadline: Duration,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    is_listening: bool,
    error: Option<String>,
    /// The clients that have not authenticated yet.
    pending: Vec<Client>,
    rejected: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Client {
    ip: IpAddr,
    is_expected: bool,
}

/// Counts a client as pending until it is dropped.
struct Pending(Arc<Listener>, Client);

impl Listener {
    pub(in crate::links) fn new(tunnels: Arc<Tunnels>, deadline: Duration) -> Arc<Self> {
        Arc::new(Self { tunnels, deadline, state: Mutex::default() })
    }

    pub(in crate::links) fn bind(address: SocketAddr) -> io::Result<TcpListener> {
        let socket = socket2::Socket::new(socket2::Domain::for_address(address), socket2::Type::STREAM, None)?;
        if address.is_ipv6() {
            // As with the UDP socket, `[::]` also serves IPv4 where the system allows it.
            let _ = socket.set_only_v6(false);
        }
        // The connections of a previous process must not block the port.
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;
        socket.set_nonblocking(true)?;
        TcpListener::from_std(socket.into())
    }

    pub(in crate::links) fn status(&self) -> TcpStatus {
        let state = self.state.lock();
        TcpStatus {
            is_listening: state.is_listening,
            error: state.error.clone(),
            connections: self.tunnels.count(),
            unauthenticated: state.pending.len(),
            rejected: state.rejected,
        }
    }

    /// Records the result of the first bind, and returns the task that accepts connections until it is dropped.
    pub(in crate::links) fn start(
        self: Arc<Self>,
        mut bound: io::Result<TcpListener>,
        is_expected: impl Fn(IpAddr) -> bool,
    ) -> impl Future<Output = ()> {
        let address = self.tunnels.local;
        if let Err(error) = &bound {
            tracing::warn!(%address, %error, "cannot listen on the mesh's TCP port; until it is free, peers and gateways can reach this node only over UDP");
        }
        self.record(&bound);
        async move {
            let listener = loop {
                if let Ok(listener) = bound {
                    break listener;
                }
                sleep(BIND_RETRY_INTERVAL).await;
                bound = Self::bind(address).inspect(|_| tracing::info!(%address, "listening on the mesh's TCP port"));
                self.record(&bound);
            };
            loop {
                let Ok((stream, remote)) = listener.accept().await else {
                    sleep(ACCEPT_RETRY_INTERVAL).await;
                    continue;
                };
                let ip = remote.ip().to_canonical();
                if let Some(pending) = self.admit(Client { ip, is_expected: is_expected(ip) }) {
                    tokio::spawn(self.clone().serve(stream, remote, pending));
                }
            }
        }
    }

    fn record(&self, bound: &io::Result<TcpListener>) {
        let mut state = self.state.lock();
        (state.is_listening, state.error) = (bound.is_ok(), bound.as_ref().err().map(io::Error::to_string));
    }

    /// Expected addresses have a limit of their own, so that other clients cannot lock members out.
    fn admit(self: &Arc<Self>, client: Client) -> Option<Pending> {
        let mut state = self.state.lock();
        let alike = state.pending.iter().filter(|other| other.is_expected == client.is_expected);
        let fits = if client.is_expected {
            alike.count() < MESH_PEER_HANDSHAKES_MAX
        } else {
            alike.clone().count() < MESH_HANDSHAKES_MAX
                && alike.filter(|other| other.ip == client.ip).count() < PENDING_PER_ADDRESS_MAX
                && self.tunnels.count() < TUNNELS_MAX.min(files::Descriptors::of_process().tunnels)
        };
        if !fits {
            state.rejected += 1;
            return None;
        }
        state.pending.push(client);
        Some(Pending(self.clone(), client))
    }

    async fn serve(self: Arc<Self>, mut stream: TcpStream, remote: SocketAddr, pending: Pending) {
        let deadline = Instant::now() + self.deadline;
        wire::configure(&stream);
        let greet = async {
            let udp_port = wire::read_preamble(&mut stream).await?;
            stream.write_all(&wire::preamble(self.tunnels.local.port())).await.map(|()| udp_port)
        };
        let greeted = self.tunnels.closing.run_until_cancelled(timeout_at(deadline, greet)).await;
        let Some(Ok(Ok(udp_port))) = greeted else { return };
        tracing::debug!(%remote, udp_port, "accepted a TCP tunnel");
        let tunnel = self.tunnels.add(remote);
        let supervise = async {
            if timeout_at(deadline, tunnel.trusted.cancelled()).await.is_ok() {
                drop(pending);
            } else {
                tunnel.closing.cancel();
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = self.tunnels.carry(&tunnel, stream) => {}
            () = supervise => {}
        }
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        let pending = &mut self.0.state.lock().pending;
        if let Some(at) = pending.iter().position(|client| *client == self.1) {
            pending.swap_remove(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio_util::sync::CancellationToken;

    use super::*;

    #[test]
    fn unknown_clients_cannot_take_the_slots_of_peers() {
        let (tunnels, _) = Tunnels::new(([127, 0, 0, 1], 1).into(), Duration::ZERO, CancellationToken::new());
        let listener = Listener::new(tunnels, Duration::ZERO);
        let admit = |host: u8, is_expected| listener.admit(Client { ip: [127, 0, 0, host].into(), is_expected });
        let from_one: Vec<_> = (0..100).filter_map(|_| admit(1, false)).collect();
        let from_many: Vec<_> = (2..=200).filter_map(|host| admit(host, false)).collect();
        let from_peer: Vec<_> = (0..200).filter_map(|_| admit(255, true)).collect();
        assert_eq!(from_one.len(), PENDING_PER_ADDRESS_MAX);
        assert_eq!(from_one.len() + from_many.len(), MESH_HANDSHAKES_MAX);
        assert_eq!(from_peer.len(), MESH_PEER_HANDSHAKES_MAX);
        drop((from_one, from_many, from_peer));
        assert_eq!(listener.status().unauthenticated, 0);
    }
}
