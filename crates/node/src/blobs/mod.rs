//! Large bodies. A body is split into chunks, and each chunk is stored in the vaults of several members before a
//! command refers to it.

mod chunks;
pub(crate) mod renew;
mod successor;
pub(crate) mod writer;

use std::sync::Arc;

use dace::Membership;
use store::vault::Vault;
use tokio::sync::{Semaphore, watch};
use types::limits::BODIES_MAX;

use crate::host::Host;
use crate::net::Links;
use renew::Placed;

pub(crate) use chunks::ChunkError;

/// The local vault, and what is needed to replicate its chunks to other members.
pub(crate) struct Blobs {
    pub(crate) host: Arc<Host>,
    pub(crate) vault: Vault,
    links: Arc<Links>,
    /// The members that store copies.
    membership: watch::Receiver<Arc<Membership>>,
    /// Permits for bodies that are being received.
    bodies: Arc<Semaphore>,
    /// Permits for chunks on their way to the disk, beyond the first of each body.
    chunks_ahead: Arc<Semaphore>,
    placed: Placed,
}

impl Blobs {
    pub(crate) fn new(
        host: Arc<Host>,
        vault: Vault,
        links: Arc<Links>,
        membership: watch::Receiver<Arc<Membership>>,
    ) -> Self {
        Self {
            chunks_ahead: Arc::new(Semaphore::new(host.memory.plan().chunks_ahead)),
            host,
            vault,
            links,
            membership,
            bodies: Arc::new(Semaphore::new(BODIES_MAX)),
            placed: Placed::default(),
        }
    }

    fn membership(&self) -> Arc<Membership> {
        self.membership.borrow().clone()
    }
}
