//! Binding a port, and the errors that prevent a port from opening.

use std::net::SocketAddr;
use std::path::PathBuf;

use tokio::net::TcpListener;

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
pub async fn listen(address: SocketAddr) -> Result<(TcpListener, SocketAddr), BindError> {
    let failed = |source: std::io::Error| match source.kind() {
        std::io::ErrorKind::AddrInUse => BindError::InUse { address },
        _ => BindError::Address { address, source },
    };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    let bound = listener.local_addr().map_err(failed)?;
    Ok((listener, bound))
}
