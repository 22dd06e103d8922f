//! Erasure coding on the members' own disks. A chunk is cut into shards with the code of the external vaults. In a cluster
//! the shards go to different members, and on a single node to different disks. [`bodies::shards`] has their format.
//!
//! | file | purpose |
//! | --- | --- |
//! | `layout.rs` | which member holds which shard, and how many failures some shards survive |
//! | `holder.rs` | what a member does with its own shards when asked |
//! | `write.rs`, `read.rs` | writing and reading the shards of a chunk across members |

mod holder;
pub(crate) mod layout;
mod read;
mod write;

use std::time::Duration;

use bytes::Bytes;
use store::external::Shape;
use types::ReplicaId;
use types::versions::LOGIC_WITH_SHARD_TAGS;

use super::Blobs;
use crate::net::RequestFailed;
use crate::net::repair::ShardRequest;
use crate::net::requests::{AskError, Request};

pub(super) use write::SlowMembers;
pub(crate) use write::Written;

/// A shard of a chunk on one member.
pub(crate) type Shard = (ReplicaId, Shape);

/// The longest that a member may take to store or send a shard.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

impl Blobs {
    /// Sends a request to a member, which may be this one. Gives up early on a member that becomes unreachable.
    async fn ask_holder(&self, member: ReplicaId, request: ShardRequest, len_max: usize) -> Result<Bytes, AskError> {
        if member == self.replica {
            return Ok(self.serve_shards(request).await.map_err(|error| RequestFailed(error.to_string()))?);
        }
        let link = self.links.link_to(member).ok_or(AskError::Unreachable)?;
        let response =
            tokio::time::timeout(REQUEST_TIMEOUT, link.request(Request::Shards(request).to_bytes(), len_max));
        // A node that is about to join, or has just left, suspects all members and is suspected by them.
        let membership = self.membership();
        let are_members = membership.has(member) && membership.has(self.replica);
        tokio::select! {
            response = response => Ok(response.map_err(|_| AskError::TimedOut)??),
            () = self.links.lost(member), if are_members => Err(AskError::Unreachable),
        }
    }

    /// Only a single node reads its data shards by their tags.
    fn tags_shards(&self) -> bool {
        self.is_single_node() && self.membership().logic >= LOGIC_WITH_SHARD_TAGS
    }

    fn is_up(&self, member: ReplicaId) -> bool {
        member == self.replica || self.links.is_up(member)
    }
}
