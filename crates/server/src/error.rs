//! Why a server did not start, or stopped.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use frontend::BindError;
use node::{StartError, StopReason, WriteError};
use types::Refusal;
use types::state::ReadError;

use crate::cluster::ClusterError;
use crate::credentials::CredentialsError;

/// Why a server could not start or stop. Each message is complete and includes its cause.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The node's cluster files or its mesh endpoint cannot be used.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The credentials file cannot be used.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// A single node's keys have been used, but its data directory is empty.
    #[error(
        "{data} is empty, but this node stored its data there before: mount that directory, or restore a backup \
         (`entangle restore --data {data} --keys {keys}`). A new store needs its own keys: name a new directory with --keys"
    )]
    DataMissing {
        /// The data directory.
        data: PathBuf,
        /// The keys directory.
        keys: PathBuf,
    },
    /// The node refused its data directory or its keys.
    #[error("{source}{}", advice(source, data, *in_cluster))]
    Node {
        /// The node's reason.
        source: StartError,
        /// The data directory.
        data: PathBuf,
        /// Whether other members have the data.
        in_cluster: bool,
    },
    /// The HTTP ports could not be opened.
    #[error("{}", explain_bind(source, *s3))]
    Ports {
        /// The cause.
        source: BindError,
        /// The configured S3 address; any other address is the admin port.
        s3: SocketAddr,
    },
    /// The stored access keys could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The write of the root access key failed.
    #[error("the first access key could not be stored: {0}")]
    RootKeyWrite(WriteError),
    /// The cluster refused the root access key.
    #[error("the first access key could not be stored: {0:?}; remove another one")]
    RootKeyRefused(Refusal),
    /// The policy file could not be written.
    #[error("{0} cannot be written: {1}; check that this user may write there")]
    PolicyFile(PathBuf, io::Error),
    /// The node panicked during its start.
    #[error("the node panicked while it started")]
    NodePanicked,
    /// The task that serves the HTTP ports panicked while it finished its requests.
    #[error("the HTTP server panicked while it drained")]
    PortsPanicked,
}

/// Why a running server stopped without being asked to.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Stopped {
    /// The node stopped, for this reason.
    #[error("{0}")]
    Node(StopReason),
    /// The task that serves the HTTP ports returned.
    #[error("the HTTP server exited")]
    PortsExited,
    /// The task that serves the HTTP ports panicked.
    #[error("the HTTP server panicked")]
    PortsPanicked,
}

/// Most of the node's errors include advice. For damaged data, the advice depends on whether other members exist.
fn advice(error: &StartError, data: &std::path::Path, in_cluster: bool) -> String {
    use StartError::{Core, Journal, Ledger, State, Vault};
    let verify = format!("`entangle ledger verify --data {}` shows what is damaged", data.display());
    match error {
        Journal(_) | State(_) | Ledger(_) | Vault(_) | Core(_) if in_cluster => format!(
            "; this node belongs to a cluster: {verify}, and a new node can replace this one (`entangle cluster replace`) \
             and copy all data from the other members"
        ),
        Journal(_) | State(_) | Ledger(_) | Vault(_) | Core(_) => {
            format!("; {verify}, and `entangle restore` creates a new data directory from a backup")
        }
        _ => String::new(),
    }
}

fn explain_bind(error: &BindError, s3: SocketAddr) -> String {
    let flag = |address: &SocketAddr| if *address == s3 { "--s3" } else { "--admin" };
    match error {
        BindError::InUse { address } => format!(
            "{address} is in use by another process; stop that one, or choose another address with {}",
            flag(address)
        ),
        BindError::Address { address, .. } => format!("{error} (with {})", flag(address)),
        _ => error.to_string(),
    }
}
