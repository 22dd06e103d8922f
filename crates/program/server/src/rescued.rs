//! The first start of a rescued node. Before it opens any port, it asks the old members whether they still have a quorum.
//!
//! It connects as a gateway, because members of every release tell a gateway whether they are ready.

use std::num::NonZeroU16;
use std::time::Duration;

use api::cluster::{TokenRequest, TokenRole};
use futures::future::join_all;
use mesh::links::identity::Identity;
use node::NodeConfig;
use node::stopped::{CUT_OFF, QUARANTINE, RESCUED, write_durably};
use types::GroupId;

use crate::cluster::{ClusterError, issue_token_for};
use crate::gateways::is_serving;

/// How long an old member's name may take to resolve.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(3);

/// Makes the node a read-only copy in quarantine if its source still serves. Does nothing at any other node or start.
pub(crate) async fn check_source(config: &NodeConfig) -> Result<(), ClusterError> {
    let addresses = match std::fs::read_to_string(config.data.join(RESCUED)) {
        Err(error) if config.data.join(RESCUED).exists() => {
            return Err(ClusterError::Read(config.data.join(RESCUED), error));
        }
        read => read.unwrap_or_default(),
    };
    if addresses.is_empty() {
        return Ok(());
    }
    let request = TokenRequest { role: TokenRole::Gateway, days: NonZeroU16::new(1), ..TokenRequest::default() };
    let token = &issue_token_for(&config.keys, &request.into())?;
    let group = GroupId::of(Identity::open(&config.keys)?.replica());
    let ask = |name: String| async move {
        let found = tokio::time::timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host(name.clone())).await.ok()?.ok()?;
        let asked: Vec<_> = found.map(|address| is_serving(token, address, group)).collect();
        join_all(asked).await.contains(&true).then_some(name)
    };
    let asked: Vec<_> = addresses.lines().map(str::to_owned).map(ask).collect();
    let write = |name: &str| {
        let path = config.data.join(name);
        write_durably(&path, b"").map_err(|error| ClusterError::Write(path, error))
    };
    if let Some(member) = join_all(asked).await.into_iter().flatten().next() {
        tracing::error!(
            member,
            "this node was rescued from a group that still has a quorum, so it is a read-only copy in quarantine; to replace a \
             member of that group, delete this copy and join a new node"
        );
        write(QUARANTINE)?;
        write(CUT_OFF)?;
    }
    // Old members that return later must not stop a node that has acknowledged writes.
    write(RESCUED)
}
