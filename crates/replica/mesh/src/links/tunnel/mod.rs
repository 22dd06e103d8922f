//! TCP tunnels, which carry the mesh's datagrams where UDP does not pass. `docs/internals/formats/mesh.md`, TCP tunnels.
//!
//! Each TCP connection gets a tunnel address, which QUIC takes for the address of the other end. Everything above the
//! socket is therefore the same as over UDP: the handshake, the QKD keys, probes and relaying. A tunnel itself
//! authenticates nobody, so an accepted one has tight limits until a client has authenticated inside it.

mod listener;
mod queue;
mod wire;

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use queue::SendQueue;

pub use listener::TcpStatus;

pub(super) use listener::Listener;
#[cfg(test)]
pub(super) use wire::append_frame;
pub(super) use wire::{DATAGRAM_LEN_MAX, preamble};

/// Tunnel addresses lie in the multicast range 238.0.0.0/8, so no real peer can have one.
const ADDRESS_PREFIX: u8 = 238;
/// Received datagrams of all tunnels that wait for QUIC. When the queue is full, the tunnels stop reading.
const INBOX_MAX: usize = 256;
/// Bytes that wait to be written to one tunnel.
const QUEUE_LEN_MAX: usize = 1024 * 1024;
/// Bytes that a client may send before it has authenticated, and that may wait for it. A join exchange needs less.
const UNAUTHENTICATED_LEN_MAX: usize = 128 * 1024;
/// A closed tunnel stays open this long, so that QUIC's closing packet with its reason still arrives.
const LINGER: Duration = Duration::from_millis(250);

/// A received datagram, with the address of its tunnel.
pub(super) type Inbound = (SocketAddr, Vec<u8>);

/// The open tunnels of one socket.
#[derive(Debug)]
pub(super) struct Tunnels {
    /// The address of the UDP socket.
    local: SocketAddr,
    idle_timeout: Duration,
    next_id: AtomicU32,
    open: RwLock<HashMap<u32, Arc<Tunnel>>>,
    inbox: mpsc::Sender<Inbound>,
    closing: CancellationToken,
}

#[derive(Debug)]
struct Tunnel {
    id: u32,
    remote: SocketAddr,
    queue: SendQueue,
    /// The datagrams that have arrived.
    received: AtomicU64,
    /// Cancelled once the other end has authenticated, and from the start if this end dialled.
    trusted: CancellationToken,
    closing: CancellationToken,
}

/// A tunnel that this end has dialled. Dropping it closes the tunnel, unless [`Dialled::keep`] was called.
pub(super) struct Dialled {
    pub(super) address: SocketAddr,
    close: DropGuard,
}

impl Dialled {
    /// Leaves the tunnel open until it is idle or closed by its address.
    pub(super) fn keep(self) {
        self.close.disarm();
    }
}

/// Whether `address` stands for a tunnel.
pub(super) fn is_tunnel(address: SocketAddr) -> bool {
    id_of(address).is_some()
}

impl Tunnels {
    /// A tunnel closes when it has received nothing for `idle_timeout`, or when `closing` is cancelled.
    pub(super) fn new(
        local: SocketAddr,
        idle_timeout: Duration,
        closing: CancellationToken,
    ) -> (Arc<Self>, mpsc::Receiver<Inbound>) {
        let (inbox, received) = mpsc::channel(INBOX_MAX);
        let tunnels = Self { local, idle_timeout, next_id: AtomicU32::new(0), open: RwLock::default(), inbox, closing };
        (Arc::new(tunnels), received)
    }

    /// Opens a tunnel. It succeeds only if a mesh endpoint responds. `limit` applies to each of its two round trips.
    pub(super) async fn dial(self: &Arc<Self>, remote: SocketAddr, limit: Duration) -> io::Result<Dialled> {
        let mut stream = timeout(limit, TcpStream::connect(remote)).await??;
        // Dialling an unused local port can connect a socket to itself.
        if stream.local_addr()? == remote {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        wire::configure(&stream);
        stream.write_all(&preamble(self.local.port())).await?;
        timeout(limit, wire::read_preamble(&mut stream)).await??;
        let tunnel = self.add(remote);
        tunnel.trusted.cancel();
        let dialled = Dialled { address: self.address_of(tunnel.id), close: tunnel.closing.clone().drop_guard() };
        let tunnels = self.clone();
        tokio::spawn(async move { tunnels.carry(&tunnel, stream).await });
        Ok(dialled)
    }

    /// Queues the datagrams in `contents`, each `datagram_len` long except the last. What does not fit is lost, as on UDP.
    pub(super) fn send(&self, address: SocketAddr, contents: &[u8], datagram_len: usize) {
        let Some(tunnel) = self.get(address) else { return };
        let len_max = if tunnel.trusted.is_cancelled() { QUEUE_LEN_MAX } else { UNAUTHENTICATED_LEN_MAX };
        tunnel.queue.push(contents.chunks(datagram_len.max(1)), len_max);
    }

    /// The TCP address behind a tunnel address. Any other address is returned unchanged.
    pub(super) fn remote(&self, address: SocketAddr) -> SocketAddr {
        self.get(address).map_or(address, |tunnel| tunnel.remote)
    }

    /// The number of datagrams that have arrived through the tunnel at `address`, if that is an open one.
    pub(super) fn received(&self, address: SocketAddr) -> Option<u64> {
        self.get(address).map(|tunnel| tunnel.received.load(Ordering::Relaxed))
    }

    /// Lifts the limits of the tunnel at `address`, if it is one, because its client has authenticated.
    pub(super) fn trust(&self, address: SocketAddr) {
        self.get(address).inspect(|tunnel| tunnel.trusted.cancel());
    }

    /// Closes the tunnel at `address`, if it is one.
    pub(super) fn close(&self, address: SocketAddr) {
        self.get(address).inspect(|tunnel| tunnel.closing.cancel());
    }

    fn count(&self) -> usize {
        self.open.read().len()
    }

    fn get(&self, address: SocketAddr) -> Option<Arc<Tunnel>> {
        let id = id_of(address)?;
        self.open.read().get(&id).cloned()
    }

    /// The caller must run [`Tunnels::carry`], which removes the tunnel again.
    fn add(&self, remote: SocketAddr) -> Arc<Tunnel> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (trusted, closing) = (CancellationToken::new(), self.closing.child_token());
        let tunnel =
            Arc::new(Tunnel { id, remote, queue: SendQueue::default(), received: AtomicU64::new(0), trusted, closing });
        self.open.write().insert(id, tunnel.clone());
        tunnel
    }

    /// Moves datagrams in both directions until the tunnel ends.
    async fn carry(&self, tunnel: &Tunnel, mut stream: TcpStream) {
        let (reader, writer) = stream.split();
        let closed = async {
            tunnel.closing.cancelled().await;
            sleep(LINGER).await;
        };
        let ended = tokio::select! {
            ended = self.receive(tunnel, reader) => ended,
            ended = transmit(tunnel, writer) => ended,
            () = closed => Ok(()),
        };
        self.open.write().remove(&tunnel.id);
        if let Err(error) = ended {
            tracing::debug!(remote = %tunnel.remote, %error, "a TCP tunnel has ended");
        }
    }

    async fn receive(&self, tunnel: &Tunnel, reader: impl AsyncRead + Unpin) -> io::Result<()> {
        let (mut reader, source) = (BufReader::new(reader), self.address_of(tunnel.id));
        let mut received_len = 0_usize;
        loop {
            let datagram = timeout(self.idle_timeout, wire::read_frame(&mut reader)).await??;
            received_len = received_len.saturating_add(datagram.len());
            if received_len > UNAUTHENTICATED_LEN_MAX && !tunnel.trusted.is_cancelled() {
                return Err(io::Error::other("too many bytes before authentication"));
            }
            tunnel.received.fetch_add(1, Ordering::Relaxed);
            // If the socket is gone, the tunnel is closing and only has its queue left to write.
            let _ = self.inbox.send((source, datagram)).await;
        }
    }

    /// The address in the form that the UDP socket's address family reports.
    fn address_of(&self, id: u32) -> SocketAddr {
        let [a, b, c, d] = id.to_be_bytes();
        // QUIC refuses port 0.
        let (ip, port) = (Ipv4Addr::new(ADDRESS_PREFIX, a, b, c), u16::from_be_bytes([1, d]));
        if self.local.is_ipv6() { (ip.to_ipv6_mapped(), port).into() } else { (ip, port).into() }
    }
}

async fn transmit(tunnel: &Tunnel, mut writer: impl AsyncWrite + Unpin) -> io::Result<()> {
    loop {
        writer.write_all(&tunnel.queue.pop().await).await?;
    }
}

fn id_of(address: SocketAddr) -> Option<u32> {
    let IpAddr::V4(ip) = address.ip().to_canonical() else { return None };
    let ([ADDRESS_PREFIX, a, b, c], [1, d]) = (ip.octets(), address.port().to_be_bytes()) else { return None };
    Some(u32::from_be_bytes([a, b, c, d]))
}
