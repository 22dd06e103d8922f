//! Probes the mesh ports of other hosts, and lets their nodes call this host's.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use futures::future::{Either, join_all, select};
use mesh::links::port_check;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket, lookup_host};
use tokio::time::{interval, timeout};

use crate::settings::is_local;

/// For each probe.
const TIMEOUT: Duration = Duration::from_secs(5);
/// For a name, whose lookup may have to try several servers.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);
const RESEND_INTERVAL: Duration = Duration::from_millis(200);
/// The IP addresses of a name that are tried.
const ADDRESSES_MAX: usize = 8;
const DATAGRAM_LEN_MAX: usize = 2048;

/// What is at a mesh address, with the clearest sign of a node first.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::commands) enum Contact {
    /// A node responds over UDP.
    Running(SocketAddr),
    /// A node responds over TCP only.
    UdpClosed,
    /// There may or may not be a node, for this reason.
    Unknown(String),
    /// The host refuses connections to the port.
    NotRunning,
}

/// What came of asking a node to call this host's mesh port.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Call {
    Arrived,
    Lost,
    /// The node sees this host at an IP address that is not the member's.
    OtherAddress(IpAddr),
    /// The node has ignored the request.
    Unsupported,
}

/// This host's mesh port. While it is held, neither a node nor a second `entangle up` can start on it.
pub(super) struct OwnPort {
    socket: UdpSocket,
    /// The member's address in the cluster file.
    advertised: Vec<SocketAddr>,
}

impl OwnPort {
    pub(super) async fn bind(listen: SocketAddr, advertised: Vec<SocketAddr>) -> io::Result<Self> {
        Ok(Self { socket: UdpSocket::bind(listen).await?, advertised })
    }

    /// Asks the node at `peer` to call. The request leaves from another port, so that it opens no firewall for the call.
    pub(super) async fn await_call(&self, peer: SocketAddr) -> io::Result<Call> {
        // Debian resolves a host's own name to a loopback address, which says nothing about how others reach it.
        let own = self.advertised.iter().map(SocketAddr::ip).filter(|ip| ip.is_loopback() == peer.ip().is_loopback());
        let own: Vec<IpAddr> = own.collect();
        let source = own.iter().copied().find(|ip| ip.is_ipv4() == peer.is_ipv4() && is_local(*ip));
        let sender = connect(source, peer).await?;
        let nonce = u64::from_be_bytes(node::keys::random());
        let request = port_check::call_request(nonce, self.advertised.first().map_or(0, SocketAddr::port));
        let (mut called, mut has_arrived) = (None, false);
        let exchange = async {
            let (mut response, mut call) = (vec![0; DATAGRAM_LEN_MAX], vec![0; DATAGRAM_LEN_MAX]);
            let mut resend = interval(RESEND_INTERVAL);
            while called.is_none() || !has_arrived {
                tokio::select! {
                    // A request that cannot be sent is like one that is lost.
                    _ = resend.tick() => drop(sender.send(&request).await),
                    Ok(len) = sender.recv(&mut response) => {
                        called = called.or(port_check::called_address(&response[..len], nonce));
                    }
                    Ok((len, _)) = self.socket.recv_from(&mut call) => {
                        has_arrived |= port_check::is_response(&call[..len], nonce);
                    }
                }
            }
        };
        // What has not happened in time is the result.
        let _ = timeout(TIMEOUT, exchange).await;
        Ok(match called {
            Some(ip) if !own.is_empty() && !own.contains(&ip) => Call::OtherAddress(ip),
            _ if has_arrived => Call::Arrived,
            Some(_) => Call::Lost,
            None => Call::Unsupported,
        })
    }
}

/// The IP addresses of `host:port`, at least one; or why there are none.
pub(super) async fn resolve(address: &str) -> Result<Vec<SocketAddr>, String> {
    let found = timeout(LOOKUP_TIMEOUT, lookup_host(address)).await.ok().and_then(Result::ok);
    let found: Vec<SocketAddr> = found.into_iter().flatten().take(ADDRESSES_MAX).collect();
    if found.is_empty() { Err("its name does not resolve".to_owned()) } else { Ok(found) }
}

/// Probes every IP address of `host:port`. A running node is reported at one in the family of `own`, if possible.
pub(in crate::commands) async fn contact(address: &str, own: &[SocketAddr]) -> Contact {
    let addresses = match resolve(address).await {
        Ok(addresses) => addresses,
        Err(reason) => return Contact::Unknown(reason),
    };
    let mut contacts = join_all(addresses.into_iter().map(probe)).await;
    contacts.sort();
    let is_own_family = |at: &SocketAddr| own.iter().any(|own| own.is_ipv4() == at.is_ipv4());
    let preferred = contacts.iter().position(|contact| matches!(contact, Contact::Running(at) if is_own_family(at)));
    contacts.swap_remove(preferred.unwrap_or(0))
}

async fn probe(address: SocketAddr) -> Contact {
    let udp = Box::pin(timeout(TIMEOUT, responds_to_udp(address)));
    let tcp = Box::pin(timeout(TIMEOUT, responds_to_tcp(address)));
    let (udp, tcp) = match select(udp, tcp).await {
        Either::Left((Ok(Ok(())), _)) => return Contact::Running(address),
        Either::Left((udp, tcp)) => (udp.is_ok_and(|udp| udp.is_ok()), tcp.await),
        Either::Right((tcp, udp)) => (udp.await.is_ok_and(|udp| udp.is_ok()), tcp),
    };
    match tcp {
        _ if udp => Contact::Running(address),
        // The node may have started between the two probes.
        Ok(Ok(true)) if matches!(timeout(TIMEOUT, responds_to_udp(address)).await, Ok(Ok(()))) => {
            Contact::Running(address)
        }
        Ok(Ok(true)) => Contact::UdpClosed,
        Ok(Ok(false)) => Contact::Unknown("another program listens on that port".to_owned()),
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Contact::NotRunning,
        Ok(Err(error)) => Contact::Unknown(error.to_string()),
        Err(_) => Contact::Unknown("no response over UDP or TCP".to_owned()),
    }
}

/// Repeats the request until there is a response or the network reports an error.
async fn responds_to_udp(address: SocketAddr) -> io::Result<()> {
    let socket = connect(None, address).await?;
    let nonce = u64::from_be_bytes(node::keys::random());
    let (request, mut response) = (port_check::request(nonce), vec![0; DATAGRAM_LEN_MAX]);
    loop {
        socket.send(&request).await?;
        if let Ok(received) = timeout(RESEND_INTERVAL, socket.recv(&mut response)).await
            && port_check::is_response(&response[..received?], nonce)
        {
            return Ok(());
        }
    }
}

/// Whether the program that accepts a connection is a node.
async fn responds_to_tcp(address: SocketAddr) -> io::Result<bool> {
    let mut stream = TcpStream::connect(address).await?;
    let mut greeting = port_check::tcp_greeting();
    stream.write_all(&greeting).await?;
    Ok(stream.read_exact(&mut greeting).await.is_ok() && port_check::is_tcp_greeting(&greeting))
}

async fn connect(source: Option<IpAddr>, peer: SocketAddr) -> io::Result<UdpSocket> {
    let any = if peer.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((source.unwrap_or(any), 0)).await?;
    socket.connect(peer).await?;
    Ok(socket)
}
