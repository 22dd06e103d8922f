//! Erasure coding on the members' own disks. A chunk is cut into shards with the code of the external vaults. In a cluster
//! the shards go to different members, and on a single node to different disks. [`bodies::shards`] has their format.
//!
//! | file | purpose |
//! | --- | --- |
//! | `holder.rs` | what a member does with its own shards when asked |
//! | `write.rs`, `read.rs` | writing and reading the shards of a chunk across members |

mod holder;

mod read;
mod write;

use std::time::Duration;

pub(crate) use placement::layout::Shard;
use types::ReplicaId;

use super::handle::Blobs;
use crate::net::RequestFailed;
use crate::net::requests::{Ask, AskError, Request, Response};

/// The longest that a member may take to store or send a shard.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

impl Blobs {
    /// Sends a request to a member, which may be this one. Gives up early on a member that becomes unreachable.
    async fn ask_holder<T: Response>(&self, member: ReplicaId, ask: Ask<T>) -> Result<T, AskError> {
        if member == self.replica
            && let Request::Shards(request) = &ask.request
        {
            let served = self.serve_shards(request.clone()).await;
            return Ok(T::from_bytes(served.map_err(|error| RequestFailed(error.to_string()))?)?);
        }
        let link = self.links.link_to(member).ok_or(AskError::Unreachable)?;
        // A node that is about to join, or has just left, suspects all members and is suspected by them.
        let membership = self.membership();
        let are_members = membership.has(member) && membership.has(self.replica);
        tokio::select! {
            response = ask.send(link.as_ref(), REQUEST_TIMEOUT) => response,
            () = self.links.lost(member), if are_members => Err(AskError::Unreachable),
        }
    }

    /// Only a single node reads its data shards by their tags. It runs the newest cluster version, whatever its epoch records.
    fn tags_shards(&self) -> bool {
        self.is_single_node()
    }

    fn is_up(&self, member: ReplicaId) -> bool {
        member == self.replica || self.links.is_up(member)
    }
}
