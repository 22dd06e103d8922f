//! Divides the limit on open files. Clients must not be able to use it up: a node exits if its journal cannot open a file.

use rustix::process::{Resource, getrlimit};

/// The most file descriptors for each use. The rest is for journals, the ledger, disks and outgoing connections.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Descriptors {
    /// Connections to the S3 port. The website port gets a quarter as many again.
    pub clients: usize,
    /// Connections to the admin port.
    pub admin: usize,
    /// TCP tunnels of the mesh.
    pub tunnels: usize,
    /// Files that the state store keeps open.
    pub state: usize,
    /// Journal segments that are kept for members that are behind.
    pub journal: usize,
    /// Threads for blocking calls, each of which may have a file open.
    pub threads: usize,
}

impl Descriptors {
    /// The shares of this process's soft limit.
    #[must_use]
    pub fn of_process() -> Self {
        let limit = getrlimit(Resource::Nofile).current.and_then(|limit| usize::try_from(limit).ok());
        let share = |divisor: usize| (limit.unwrap_or(usize::MAX) / divisor).max(16);
        Self {
            clients: share(4),
            admin: share(32),
            tunnels: share(16),
            state: share(8),
            journal: share(16),
            threads: share(16),
        }
    }
}
