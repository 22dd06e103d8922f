//! Binding a port, and the errors that prevent a port from opening.

use std::net::SocketAddr;
use std::path::PathBuf;

use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket};

use crate::private_ca::CaError;

/// Connections that wait to be accepted. The kernel lowers this to `net.core.somaxconn`.
const BACKLOG: u32 = 4096;

/// Why a port could not be opened. Each message says what to do next.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// Another process listens there.
    #[error("{address} is in use by another process; stop that one, or choose another address")]
    InUse {
        /// The address.
        address: SocketAddr,
    },
    /// The address cannot be listened on.
    #[error(
        "cannot listen on {address}: {source}; choose an address of this machine and a port that this user may use"
    )]
    Address {
        /// The address.
        address: SocketAddr,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// The certificate or the key cannot be used.
    #[error("{path}: {reason}; give PEM files with a certificate chain and its private key")]
    Tls {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The private CA cannot issue a certificate.
    #[error(transparent)]
    PrivateCa(#[from] CaError),
    /// The access log cannot be opened.
    #[error("cannot write the access log {path}: {source}; choose a file in a directory that this user may write to")]
    AccessLog {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// A domain for virtual-hosted buckets is invalid.
    #[error(transparent)]
    Domain(Box<dyn std::error::Error + Send + Sync>),
}

/// Binds a TCP port. Returns the listener with the bound address, which differs from `address` if its port is 0.
/// `[::]` accepts IPv4 clients too.
pub async fn listen(address: SocketAddr) -> Result<(TcpListener, SocketAddr), BindError> {
    let failed = |source: std::io::Error| match source.kind() {
        std::io::ErrorKind::AddrInUse => BindError::InUse { address },
        _ => BindError::Address { address, source },
    };
    let listener = if address.is_ipv6() && address.ip().is_unspecified() {
        listen_dual_stack(address)
    } else {
        TcpListener::bind(address).await
    };
    let listener = listener.map_err(failed)?;
    let bound = listener.local_addr().map_err(failed)?;
    Ok((listener, bound))
}

fn listen_dual_stack(address: SocketAddr) -> std::io::Result<TcpListener> {
    let socket = TcpSocket::new_v6()?;
    // The default depends on `net.ipv6.bindv6only`. A system without dual-stack sockets still serves IPv6.
    let _ = SockRef::from(&socket).set_only_v6(false);
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr, TcpStream};

    use super::*;

    #[tokio::test]
    async fn the_ipv6_wildcard_accepts_both_families() {
        if std::net::TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_err() {
            // This machine has no IPv6.
            return;
        }
        let (_listener, bound) = listen((Ipv6Addr::UNSPECIFIED, 0).into()).await.unwrap();
        TcpStream::connect((Ipv6Addr::LOCALHOST, bound.port())).unwrap();
        TcpStream::connect((Ipv4Addr::LOCALHOST, bound.port())).unwrap();
        assert!(matches!(listen(bound).await, Err(BindError::InUse { .. })));
    }
}
