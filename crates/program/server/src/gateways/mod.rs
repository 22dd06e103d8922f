//! Connects stateless gateways to members (`docs/internals/formats/gateway.md`), and nodes to the members of other groups
//! (`docs/internals/formats/groups-exchange.md`). The crates `gateway` and `frontend` handle the requests themselves.

mod accept;
mod call;
mod caller;
mod connection;
mod groups;
mod pool;
mod probe;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

pub use accept::{ACCEPT_QUEUE_MAX, serve_accepted};
pub(crate) use accept::{Acceptor, Connected};
pub use groups::GroupPools;
pub use pool::{MemberPool, Rejected};
pub(crate) use probe::is_serving;

/// Bytes of a heartbeat.
const HEARTBEAT_LEN_MAX: u32 = 64 * 1024;

/// The byte with which a gateway confirms a heartbeat that says `drained`.
const DRAINED_ACK: u8 = 1;

/// What a member tells each gateway, twice a second.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Heartbeat {
    replica: u32,
    ready: bool,
    busy: bool,
    /// The mesh addresses of all members.
    members: Vec<String>,
    /// The highest version of batch streams that the member serves; 0 for none.
    #[serde(default)]
    batches: u32,
    /// The gateway has received the response to every request that the member has started, and the member will start no other.
    #[serde(default)]
    drained: bool,
    /// A rescue has made this member, so members with lower numbers belong to the group that it was rescued from.
    #[serde(default)]
    rescued: bool,
    /// The member responds much more slowly than the others of its group.
    #[serde(default)]
    slow: bool,
    /// The member is an arbiter.
    #[serde(default)]
    arbiter: bool,
    /// The member's monotonic clock, by which gateways date writes.
    #[serde(default)]
    clock_ms: Option<u64>,
}

impl Heartbeat {
    async fn write(&self, stream: &mut (impl AsyncWrite + Unpin)) -> std::io::Result<()> {
        let json = serde_json::to_vec(self)?;
        let len = u32::try_from(json.len()).map_err(std::io::Error::other)?;
        stream.write_all(&[&len.to_be_bytes()[..], &json].concat()).await
    }

    async fn read(stream: &mut (impl AsyncRead + Unpin)) -> std::io::Result<Self> {
        let len = stream.read_u32().await?;
        if len > HEARTBEAT_LEN_MAX {
            return Err(std::io::ErrorKind::InvalidData.into());
        }
        let mut json = vec![0; len as usize];
        stream.read_exact(&mut json).await?;
        Ok(serde_json::from_slice(&json)?)
    }
}
