//! Why a node could not bootstrap, join, rescue or open its cluster.

use std::io::{self, ErrorKind};
use std::path::PathBuf;

use mesh::links::identity::{Fingerprint, IdentityError, JoinError};
use mesh::links::{BindError, ForeignCall};
use node::StartError;
use recovery::repository::RepositoryError;
use recovery::rescue::RescueError;
use types::ClusterId;
use types::state::ReadError;

use crate::credentials::CredentialsError;

/// Why an operation on a node's cluster files failed. Each message is complete and includes its cause.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// A file or directory cannot be read.
    #[error("{0}: {1}; make it readable for this user")]
    Read(PathBuf, io::Error),
    /// A file cannot be written.
    #[error("{0} cannot be written: {1}; check that this user may write to that directory")]
    Write(PathBuf, io::Error),
    /// The keys directory cannot be opened, sealed or unsealed.
    #[error("{0}: {1}")]
    Seal(PathBuf, node::kms::seal::SealError),
    /// `cluster.toml` is malformed.
    #[error("{0} {1}; restore it from a copy of the keys directory")]
    Record(PathBuf, FormatError),
    /// The `cluster` file of a data directory is malformed.
    #[error("{0} holds no cluster id; restore it from a backup of this directory")]
    ClusterId(PathBuf),
    /// The node's signing key or the cluster key cannot be used.
    #[error(transparent)]
    Keys(#[from] StartError),
    /// The node's certificate or the CA cannot be used.
    #[error("{}", explain_identity(.0))]
    Identity(#[from] IdentityError),
    /// The operation needs the cluster's CA, which this keys directory does not have.
    #[error("{0}; use another node, or copy authority.key and authority.crt from the keys directory of another node")]
    NoAuthority(IdentityError),
    /// The join token is bound to another node.
    #[error(
        "the join token admits only the node with the fingerprint {wanted}, whose key is not in {}; correct --keys, or create \
         a token for the output of `entangle cluster fingerprint` on this node",
        keys.display()
    )]
    OtherNode {
        /// This node's keys directory.
        keys: PathBuf,
        /// The node that the token admits.
        wanted: Fingerprint,
    },
    /// The threads of the mesh cannot be started.
    #[error("the mesh cannot start its threads: {0}; raise the limit on processes (ulimit -u)")]
    Threads(io::Error),
    /// The credentials file cannot be copied.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The replicated state cannot be read.
    #[error(transparent)]
    State(#[from] ReadError),
    /// The node name is not valid in a certificate.
    #[error("--name: {0}; use lower-case letters, digits and hyphens")]
    Name(IdentityError),
    /// Bootstrap was asked of a node that belongs to a cluster.
    #[error(
        "{keys} is the keys directory of a cluster node already; serve it with `entangle serve --data {data}`, or name \
         another directory with --data"
    )]
    AlreadyInCluster {
        /// The data directory.
        data: PathBuf,
        /// The keys directory.
        keys: PathBuf,
    },
    /// Bootstrap was asked of an empty node at the address of an existing cluster's node.
    #[error(
        "another cluster is using this address: {0}, so no new cluster was created. To bring this node back into that \
         cluster, start it with --join and a token (`entangle cluster token`) instead of --bootstrap. For a separate \
         cluster, choose another address with --mesh"
    )]
    AddressInUse(ForeignCall),
    /// The node stopped earlier because a majority had signed a different ledger. Holds the file that records this.
    #[error(
        "this node's ledger has diverged from the cluster's, and its directory may hold the only copy of acknowledged \
         writes: list and save them with `entangle cluster salvage`, then replace the node. To start it regardless, \
         delete {0}"
    )]
    Diverged(PathBuf),
    /// The data and the CA belong to different clusters.
    #[error("{data} belongs to another cluster than the CA in {keys}; give --data and --keys that belong together")]
    Mismatched {
        /// The data directory.
        data: PathBuf,
        /// The keys directory.
        keys: PathBuf,
    },
    /// A token was asked of a node that belongs to no cluster.
    #[error(
        "{0} is not the keys directory of a cluster node; create a cluster with `entangle cluster init`, or name the \
         data directory of a node with --data"
    )]
    NotInCluster(PathBuf),
    /// No address is known that a token could name.
    #[error("this node advertises no address; give --address HOST:PORT")]
    NoAddress,
    /// The node has joined a different cluster than the token's.
    #[error("{keys} is the keys directory of a node of cluster {own}, but the join token is for cluster {token}")]
    OtherCluster {
        /// The keys directory.
        keys: PathBuf,
        /// The node's cluster.
        own: ClusterId,
        /// The token's cluster.
        token: ClusterId,
    },
    /// A node of a group other than the root was to run another engine.
    #[error("a group other than the root requires `--engine dace`")]
    GroupEngine,
    /// A restore lacks a token of a running group.
    #[error(
        "this restore needs a join token of {0} in --join; print one with `entangle cluster token` at a node of that group"
    )]
    RestoreToken(&'static str),
    /// A backup has rotated keys that the running cluster lacks.
    #[error(
        "the backup was taken after a key rotation that the running cluster does not know; restore the root from a backup \
         that was taken after that rotation"
    )]
    NewerKeys,
    /// A joining node has data.
    #[error("{0} holds data already, and a node joins with an empty directory; name a new one with --data")]
    DataNotEmpty(PathBuf),
    /// The cluster was unreachable, or refused the node.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// The cluster admitted the node, but its response is malformed.
    #[error("the cluster's response {0}; use the same version of entangle on all nodes, and a new token")]
    Welcome(FormatError),
    /// The keys directory has a certificate but no `cluster.toml`.
    #[error(
        "{0} holds a mesh identity but no cluster.toml: a bootstrap or join was interrupted. Run `entangle cluster init` \
         again if this is the first node; otherwise remove {0} and join with a new token"
    )]
    Interrupted(PathBuf),
    /// The node's mesh key or certificate is missing.
    #[error(
        "{0} is missing: restore it from a copy of this keys directory. If there is none, join a new node and let it \
         replace this one (`entangle cluster replace`)"
    )]
    IdentityMissing(PathBuf),
    /// The CA's key is present without its certificate.
    #[error("{0} is missing: copy it from the keys directory of another node")]
    AuthorityCertificateMissing(PathBuf),
    /// The node has run before, but its data directory is empty. It would have forgotten its votes, and members that
    /// have restarted since could not detect that.
    #[error(
        "{0} is empty, but this node stored its data there before: mount or restore that directory. If it is lost, empty \
         the keys directory too and start the node under the same --name with --join and a new token, or replace it with \
         another node (`entangle cluster replace`)"
    )]
    DataMissing(PathBuf),
    /// The mesh endpoint cannot be bound.
    #[error("{}", explain_bind(.0))]
    Bind(#[from] BindError),
    /// The settings of the QKD key server cannot be used.
    #[error("{0}; check --qkd-url, --qkd-ca or --qkd-pin, --qkd-cert and --qkd-key")]
    KeyServer(#[from] qkd::client::OptionsError),
    /// The source of a rescue belongs to no cluster.
    #[error(
        "{0} is not the keys directory of a cluster node; name the member's with --from-keys. For a single node, use \
         `entangle backup`"
    )]
    RescueSource(PathBuf),
    /// The keys directory of a rescued or restored node is not empty.
    #[error(
        "{0} is not empty, and the new node needs its own keys; name a new directory with --keys, or another --data"
    )]
    KeysNotEmpty(PathBuf),
    /// The member's data could not be rescued.
    #[error(transparent)]
    Rescue(#[from] RescueError),
    /// The backup could not be restored.
    #[error(transparent)]
    Restore(#[from] RepositoryError),
}

/// What is wrong with `cluster.toml` or a join message. The text continues a sentence that names the document.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FormatError {
    /// It is not UTF-8.
    #[error("is not UTF-8")]
    NotText,
    /// It is not TOML. Holds the parser's message without the input, which may contain keys.
    #[error("is not valid TOML: {0}")]
    Syntax(String),
    /// It has another format version.
    #[error("has format {0}, and this build reads {known}", known = super::record::FORMAT)]
    Version(i64),
    /// A field is missing or has the wrong type.
    #[error("has no {0}")]
    Missing(&'static str),
    /// A text is empty, too long, or contains spaces or control characters.
    #[error("has a {0} that cannot be used")]
    Text(&'static str),
    /// A key is not 32 bytes in hex.
    #[error("has no {0} of 64 hex digits")]
    Key(&'static str),
    /// It lists more nodes than this limit.
    #[error("names more than {0} nodes")]
    TooManyNodes(usize),
    /// Two nodes have the same replica number.
    #[error("names a replica twice")]
    DuplicateReplica,
}

fn explain_identity(error: &IdentityError) -> String {
    match error {
        IdentityError::Io { .. } => {
            format!("{error}; check that the directory exists and that this user may write to it")
        }
        _ => error.to_string(),
    }
}

fn explain_bind(error: &BindError) -> String {
    match error {
        BindError::Socket { address, source } if source.kind() == ErrorKind::AddrInUse => format!(
            "the UDP port of {address} is in use by another process; stop that one, or choose another address with --mesh"
        ),
        BindError::Socket { .. } => format!("{error} (with --mesh)"),
        BindError::Identity(_) => format!("{error}; restore mesh.key and mesh.crt from a copy"),
    }
}
