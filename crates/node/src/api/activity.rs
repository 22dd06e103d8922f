//! The readiness, free space, clock and recent traffic of every member, collected on request.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use store::vault::DiskCondition;
use types::ReplicaId;

use super::Node;
use crate::group::handle::Group;
use crate::net::requests::{Request, ask_peer};

/// The first cluster version whose members know [`Request::Activity`].
const LOGIC_WITH_ACTIVITY: u32 = 5;
/// How long a member may take to respond, beyond two round trips.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The same for a suspected member. It may only be starting, but a dead one must not delay the status much.
const SUSPECT_TIMEOUT: Duration = Duration::from_millis(250);
/// Bytes of a member's response.
const RESPONSE_LEN_MAX: usize = 64 * 1024;
/// Disks that a response names, so that it stays within that length.
const DISKS_NAMED_MAX: usize = 24;

/// The health of one member (`docs/monitoring.md`). What the member has not reported is absent.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberHealth {
    /// The member.
    pub replica: u32,
    /// Whether it responds to this node.
    pub responding: bool,
    /// Whether it serves requests.
    pub ready: Option<bool>,
    /// Why it does not.
    pub reason: Option<String>,
    /// The version of its program.
    pub version: Option<String>,
    /// Free bytes of its data directory's file system.
    pub disk_free: Option<u64>,
    /// The free bytes below which it refuses writes.
    pub disk_reserve: Option<u64>,
    /// The state of each of its disks that is not online, by path.
    pub disk_states: Option<BTreeMap<String, String>>,
    /// Its wall clock minus the median of the members' wall clocks.
    pub clock_offset_ms: Option<i64>,
}

impl Node {
    /// One document for each member that responds in time (`docs/native.md`). Needs no quorum.
    pub async fn activity(&self) -> Vec<Value> {
        self.member_reports().await.into_iter().filter_map(|(_, report)| report).collect()
    }

    /// The health of every member, including those that do not respond. Needs no quorum.
    pub async fn member_health(&self) -> Vec<MemberHealth> {
        let (group, can_ask) = (self.group(), self.membership().logic >= LOGIC_WITH_ACTIVITY);
        let describe = |(member, report): (ReplicaId, Option<Value>)| {
            let replica = member.0;
            match report.and_then(|report| MemberHealth::deserialize(report).ok()) {
                Some(told) => MemberHealth { replica, responding: true, ready: Some(told.reason.is_none()), ..told },
                None => {
                    MemberHealth { replica, responding: !can_ask && group.links.is_up(member), ..Default::default() }
                }
            }
        };
        self.member_reports().await.into_iter().map(describe).collect()
    }

    async fn member_reports(&self) -> Vec<(ReplicaId, Option<Value>)> {
        let (group, membership) = (self.group(), self.membership());
        let mut asked = Vec::new();
        for member in &membership.members {
            asked.push(report_of(group, *member, membership.logic));
        }
        membership.members.iter().copied().zip(join_all(asked).await).collect()
    }
}

/// This member's own document.
pub(super) fn report(group: &Group) -> Value {
    let host = &group.host;
    let impaired = group.blobs.vault.disks().into_iter().filter(|disk| disk.condition != DiskCondition::Online);
    let disk_states: BTreeMap<String, &str> =
        impaired.take(DISKS_NAMED_MAX).map(|disk| (disk.path.display().to_string(), disk.condition.name())).collect();
    json!({
        "replica": group.identity.replica.0,
        "version": env!("CARGO_PKG_VERSION"),
        "started_ms": host.started_ms,
        "reason": group.ready().err().map(|error| error.to_string()),
        "disk_free": host.space.free(),
        "disk_reserve": host.space.reserve(),
        "disk_states": disk_states,
        "clock_offset_ms": host.cluster_clock.offset_ms(),
        "traffic": host.metrics.traffic.report(),
    })
}

async fn report_of(group: &Group, member: ReplicaId, cluster_version: u32) -> Option<Value> {
    if member == group.identity.replica {
        return Some(report(group));
    }
    let link = group.links.link_to(member).filter(|_| cluster_version >= LOGIC_WITH_ACTIVITY)?;
    let timeout = if group.links.is_up(member) { REQUEST_TIMEOUT } else { SUSPECT_TIMEOUT };
    let timeout = timeout + 2 * link.round_trip().unwrap_or_default();
    let text: String = ask_peer(link.as_ref(), &Request::Activity, RESPONSE_LEN_MAX, timeout).await.ok()?;
    serde_json::from_str(&text).ok()
}
