//! A gateway's view of the members. `server` implements it over the mesh.

pub use api::gateway::ConnectedMember as MemberStatus;
use s3wire::delegation::Duplex;

/// The members that a gateway is connected to.
#[async_trait::async_trait]
pub trait Members: Send + Sync + 'static {
    /// Opens a stream to the best ready member that is not in `tried`, and returns it with the member's replica number.
    async fn open(&self, tried: &[u32]) -> Option<(u32, Box<dyn Duplex>)>;

    /// Opens a stream to this member, ready or not.
    async fn open_to(&self, replica: u32) -> Option<Box<dyn Duplex>>;

    /// The state of each connected member.
    fn status(&self) -> Vec<MemberStatus>;
}
