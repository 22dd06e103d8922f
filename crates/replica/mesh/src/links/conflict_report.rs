//! The conflicts that an endpoint reports. `conflict.rs` detects them.

use std::fmt;
use std::net::SocketAddr;

use types::{ClusterId, ReplicaId};

/// See [`super::Config::conflicts`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Conflict {
    /// This address was dialled as that of another cluster's node.
    OtherCluster(ForeignCall),
    /// This peer has a working link to another process with the identity of this endpoint.
    AlreadyRunning(ReplicaId),
}

/// An attempt to reach a node of another cluster. It is not authenticated: anybody can make one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ForeignCall {
    /// Where it came from.
    pub from: SocketAddr,
    /// The cluster that it named.
    pub cluster: ClusterId,
    /// The replica that it named.
    pub replica: ReplicaId,
}

impl fmt::Display for ForeignCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { from, cluster, replica } = self;
        write!(f, "the node at {from} expects replica {replica} of cluster {cluster} at this mesh address")
    }
}
