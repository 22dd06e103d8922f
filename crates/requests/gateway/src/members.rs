//! A gateway's view of the members. `server` implements it over the mesh.

use std::sync::Arc;

pub use api::gateway::ConnectedMember as MemberStatus;
use s3wire::delegation::Duplex;
use types::GroupId;

/// The connections of a node or a gateway to the groups other than its own.
pub trait Groups: Send + Sync + 'static {
    /// The members of a group. The first call starts to connect and does not wait, so there may be no members yet.
    fn members(&self, group: GroupId) -> Option<Arc<dyn Members>>;
}

/// The members that a gateway is connected to.
pub trait Members: Send + Sync + 'static {
    /// The connection to the best ready member whose replica number is not in `tried`. One connection is always the same `Arc`.
    fn choose(&self, tried: &[u32]) -> Option<Arc<dyn MemberLink>>;

    /// The state of each connected member.
    fn status(&self) -> Vec<MemberStatus>;
}

/// One connection to a member.
#[async_trait::async_trait]
pub trait MemberLink: Send + Sync + 'static {
    /// The member's replica number.
    fn replica(&self) -> u32;

    /// Opens a stream, whether the member is ready or not.
    async fn open(&self) -> Option<Box<dyn Duplex>>;

    /// Whether the member serves batch streams. Members before 0.3.0 do not.
    fn accepts_batches(&self) -> bool;

    /// About what the clock in the member's heartbeats shows now. Members before 0.6.0 send none.
    fn clock_ms(&self) -> Option<u64>;

    /// Whether another connection has replaced this one, which then closes with its last stream.
    fn is_replaced(&self) -> bool;

    /// Whether the member has said that it has responded to every request that it has started, and will start no other.
    fn is_drained(&self) -> bool;
}
