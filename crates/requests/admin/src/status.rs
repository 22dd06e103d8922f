//! The status document of a node.

use std::fmt;
use std::sync::Arc;

use api::health::RegionLosses;
use api::host::NodeHost;
use api::mesh::Mesh;
use api::status::{Arbiters, GroupSpaces, LastTakeover, RepairWork, SlowMembers, Status, Takeover};
use api::tokens::Gateways;
use catalog::rows::TakeoverRow;
use node::Node;
use types::ReplicaId;
use types::takeover::StateSource;

use crate::host::HostReport;
use crate::{documents, groups};

/// Supplies the `mesh` field of a node's status: the state of its links to other nodes.
#[derive(Clone)]
pub struct LinksReport {
    mesh: Arc<dyn Fn() -> Mesh + Send + Sync>,
    gateways: Arc<dyn Fn() -> Gateways + Send + Sync>,
}

impl LinksReport {
    /// Calls `report` whenever the status is read.
    #[must_use]
    pub fn from_fn(report: impl Fn() -> Mesh + Send + Sync + 'static) -> Self {
        Self { mesh: Arc::new(report), gateways: Arc::new(Gateways::default) }
    }

    /// Calls `report` whenever the connected gateways are listed.
    #[must_use]
    pub fn with_gateways(self, report: impl Fn() -> Gateways + Send + Sync + 'static) -> Self {
        Self { gateways: Arc::new(report), ..self }
    }

    /// When the node's mesh certificate expires, in Unix seconds.
    #[must_use]
    pub fn certificate_expires_s(&self) -> Option<u64> {
        self.read().certificate_expires_s
    }

    pub(crate) fn read(&self) -> Mesh {
        (self.mesh)()
    }

    pub(crate) fn gateways(&self) -> Gateways {
        (self.gateways)()
    }
}

impl fmt::Debug for LinksReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LinksReport(..)")
    }
}

/// The status of a node, with its links if it belongs to a cluster.
pub(crate) fn of(node: &Node, links: Option<&LinksReport>) -> Status {
    let targets = events::targets::list(node).ok().filter(|targets| !targets.is_empty());
    let status = Status { quarantined: node.is_quarantined().then_some(true), ..documents::status(node.status()) };
    Status { mesh: links.map(LinksReport::read), targets, groups: groups::status(node, status.started_ms), ..status }
}

/// Like [`of`], and also asks every member for its health.
pub(crate) async fn with_members(node: &Node, links: Option<&LinksReport>) -> Status {
    let members = node.member_health().await;
    Status { member_health: Some(members.into_iter().map(documents::member_health).collect()), ..of(node, links) }
}

/// The response of the native route. The released [`Status`] cannot gain a field.
#[derive(serde::Serialize)]
pub(crate) struct NativeStatus {
    #[serde(flatten)]
    status: Status,
    #[serde(flatten)]
    slow: SlowMembers,
    #[serde(flatten)]
    regions: RegionLosses,
    #[serde(flatten)]
    roles: Arbiters,
    #[serde(flatten)]
    spaces: GroupSpaces,
    #[serde(flatten)]
    origin: LastTakeover,
    #[serde(flatten)]
    repair: RepairWork,
    #[serde(flatten)]
    host: NodeHost,
}

impl NativeStatus {
    pub(crate) fn new(node: &Node, status: Status, report: &HostReport) -> Self {
        let is_slow = |member: &u32| node.measure_of(ReplicaId(*member)).is_slow();
        let mut slow = SlowMembers::default();
        slow.slow_members.extend(status.members.iter().copied().filter(is_slow));
        slow.lagging_members.extend(node.lagging_members().iter().map(|member| member.0));
        let node::HealthStatus { cluster: health, repair, .. } = node.health();
        let (mut regions, mut spaces) = (RegionLosses::default(), GroupSpaces::default());
        regions.region_losses.extend(health.region_losses().into_iter().map(documents::region_loss));
        spaces.group_space.extend(health.groups.into_iter().filter_map(documents::group_space));
        let mut roles = Arbiters::default();
        roles.arbiters.extend(node.membership().arbiters.iter().map(|member| member.0));
        let mut origin = LastTakeover::default();
        origin.takeover = node.takeover().ok().flatten().map(takeover);
        let mut host = NodeHost::default();
        host.host = Some(report.read());
        Self { status, host, origin, slow, regions, roles, spaces, repair: documents::repair_work(repair) }
    }
}

fn takeover(row: TakeoverRow) -> Takeover {
    let mut shown = Takeover::default();
    (shown.at_ms, shown.last_entry_ms) = (row.at.unix_ms(), row.takeover.last_entry.unix_ms());
    (shown.source, shown.backup, shown.survivor) = match row.takeover.source {
        StateSource::Backup { id, .. } => ("backup".to_owned(), Some(id), None),
        StateSource::File => ("file".to_owned(), None, None),
        StateSource::Survivor(replica) => ("survivor".to_owned(), None, Some(replica.0)),
    };
    shown
}
