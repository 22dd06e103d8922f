//! The readiness, free space and recent traffic of every member, collected on request.

use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};
use types::ReplicaId;

use super::Node;
use crate::group::handle::Group;
use crate::net::requests::{Request, ask_peer};

/// The first cluster version whose members know [`Request::Activity`].
const LOGIC_WITH_ACTIVITY: u32 = 5;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Bytes of a member's response.
const RESPONSE_LEN_MAX: usize = 64 * 1024;

impl Node {
    /// One document for each member that responds in time (`docs/native.md`). Needs no quorum.
    pub async fn activity(&self) -> Vec<Value> {
        let (group, membership) = (self.group(), self.membership());
        let ask = async |member: ReplicaId| {
            if member == group.identity.replica {
                return Some(report(group));
            }
            let may_ask = membership.logic >= LOGIC_WITH_ACTIVITY && group.links.is_up(member);
            let link = group.links.link_to(member).filter(|_| may_ask)?;
            let text: String =
                ask_peer(link.as_ref(), &Request::Activity, RESPONSE_LEN_MAX, REQUEST_TIMEOUT).await.ok()?;
            serde_json::from_str(&text).ok()
        };
        let mut asked = Vec::new();
        for member in &membership.members {
            asked.push(ask(*member));
        }
        join_all(asked).await.into_iter().flatten().collect()
    }
}

/// This member's own document.
pub(super) fn report(group: &Group) -> Value {
    let host = &group.host;
    json!({
        "replica": group.identity.replica.0,
        "version": env!("CARGO_PKG_VERSION"),
        "started_ms": host.started_ms,
        "reason": group.readiness.check().err().map(|error| error.to_string()),
        "disk_free": host.space.free(),
        "disk_reserve": host.space.reserve(),
        "traffic": host.metrics.traffic.report(),
    })
}
