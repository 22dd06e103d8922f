//! Why a server did not start, or stopped.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use frontend::BindError;
use mesh::links::ForeignCall;
use node::{StartError, StopReason, WriteError};
use types::state::ReadError;
use types::{Refusal, ReplicaId};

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
    #[error("{}", explain_bind(source, *s3, *website))]
    Ports {
        /// The cause.
        source: BindError,
        /// The configured S3 address.
        s3: SocketAddr,
        /// The configured website address. Any other address is that of the admin port.
        website: Option<SocketAddr>,
    },
    /// The node must not serve.
    #[error("{0}; {advice}", advice = .0.advice(true))]
    Conflict(Stopped),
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
    /// The cluster is new and empty, and its address is that of another cluster's node.
    #[error("another cluster is using this address: {0}")]
    OtherCluster(ForeignCall),
    /// The node is a clone: this peer is connected to the original.
    #[error("replica {0} is connected to another process that runs as this node")]
    AlreadyRunning(ReplicaId),
    /// The task that serves the HTTP ports returned.
    #[error("the HTTP server exited")]
    PortsExited,
    /// The task that serves the HTTP ports panicked.
    #[error("the HTTP server panicked")]
    PortsPanicked,
}

impl Stopped {
    /// What the operator should do. A node cannot know what the other members hold, so this makes no promise about it.
    #[must_use]
    pub fn advice(&self, is_in_cluster: bool) -> &'static str {
        match self {
            Self::OtherCluster(_) => {
                "this node's new cluster holds no objects. To bring the node back into the other cluster, empty both of \
                 its directories and start it with --join and a token (`entangle cluster token`). For a separate \
                 cluster, choose another address with --mesh"
            }
            Self::AlreadyRunning(_) => {
                "these directories are a copy of a running node's, and must not be started; a further node joins with \
                 empty directories and a token (`entangle cluster token`)"
            }
            Self::Node(StopReason::Refused { .. }) => {
                "if these directories are a clone or an old snapshot, start the original instead. If another member has \
                 exited too, start this node again, because the quorum may need it. Replace it only while the others \
                 serve without it: keep its directories until `entangle cluster salvage` shows that they hold no writes \
                 that the cluster lacks; then join with empty directories under the same name, or use \
                 `entangle cluster replace`"
            }
            Self::Node(StopReason::RolledBack { .. }) => {
                "acknowledged writes may have been lost. Keep these directories and start this node again, because the \
                 quorum may need it. If another member exits as diverged, `entangle cluster salvage` saves the writes \
                 that only that member has"
            }
            Self::Node(StopReason::Isolated(_)) => {
                "this directory may hold the only copy of acknowledged writes. While the others serve without this node, \
                 save those writes with `entangle cluster salvage`; then join with empty directories under the same \
                 name, or use `entangle cluster replace`. If the others have no quorum, start this node again"
            }
            Self::Node(StopReason::Diverged { .. }) => {
                "if another member was rolled back to a disk snapshot, this directory may hold the only copy of \
                 acknowledged writes. Keep it and do not start it again: `entangle cluster salvage` lists and saves \
                 those writes. Start any member that has exited for another reason. Once the others serve, join with \
                 empty directories under the same name, or use `entangle cluster replace`"
            }
            _ if is_in_cluster => {
                "see its log, and restart it once the cause is fixed. If it cannot be restarted, replace it \
                 (`entangle cluster replace`), and keep its directories until `entangle cluster salvage` shows that \
                 they hold no writes that the cluster lacks"
            }
            _ => "see its log; restart it once the cause is fixed; acknowledged writes are safe",
        }
    }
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

fn explain_bind(error: &BindError, s3: SocketAddr, website: Option<SocketAddr>) -> String {
    let flag = |address: &SocketAddr| match *address {
        address if Some(address) == website => "--website",
        address if address == s3 => "--s3",
        _ => "--admin",
    };
    match error {
        BindError::InUse { address } => format!(
            "{address} is in use by another process; stop that one, or choose another address with {}",
            flag(address)
        ),
        BindError::Address { address, .. } => format!("{error} (with {})", flag(address)),
        _ => error.to_string(),
    }
}
