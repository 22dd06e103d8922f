//! The link matrix, routes and QKD state as the status document shows them. `api::mesh` has the fields.

use std::time::Duration;

use api::mesh::{AnnouncedLink, DirectPath, LinkKeys, PeerLink, Relay, TcpFallback, Topology, TopologyNode};
use mesh::links::keying::KeyStatus;
use mesh::links::{Endpoint, PeerStatus};
use mesh::routing::{LinkReport, RELAY_COST_US};
use types::ReplicaId;

use super::record::Record;

/// Every node that `is_shown` accepts, with the links that it has announced.
pub(super) fn topology(endpoint: &Endpoint, record: &Record, is_shown: impl Fn(ReplicaId) -> bool) -> Topology {
    let rows = endpoint.topology();
    let nodes = record.nodes.iter().filter(|node| is_shown(node.replica)).map(|node| {
        let row = rows.get(&node.replica);
        let links = row.map(|row| {
            let shown = row.links.iter().filter(|(peer, _)| is_shown(**peer));
            shown.map(|(peer, report)| link(*peer, report)).collect::<Vec<_>>()
        });
        let (name, region) = (node.name.clone(), node.region.clone());
        TopologyNode { replica: node.replica.0, name, region, relays: row.map(|row| row.relays), links }
    });
    Topology { replica: endpoint.identity().replica().0, relay_cost_us: RELAY_COST_US, nodes: nodes.collect() }
}

/// What this node has relayed for others, and what it has dropped.
pub(super) fn relay(endpoint: &Endpoint) -> Relay {
    let counters = endpoint.relay_counters();
    let dropped = [
        ("malformed", counters.malformed),
        ("unauthenticated", counters.unauthenticated),
        ("over_limit", counters.over_limit),
        ("no_path", counters.no_path),
        ("malformed_announcement", counters.malformed_announcements),
    ];
    Relay {
        forwarded_packets: counters.forwarded_packets,
        forwarded_bytes: counters.forwarded_bytes,
        dropped: dropped.map(|(reason, packets)| (reason.to_owned(), packets)).into(),
    }
}

pub(super) fn tcp(endpoint: &Endpoint) -> TcpFallback {
    let status = endpoint.tcp_status();
    let connections = status.connections as u64;
    TcpFallback { listening: status.is_listening, error: status.error, connections, rejected: status.rejected }
}

/// Adds the route and the QKD state to the document of one peer.
pub(super) fn add_route(document: &mut PeerLink, status: &PeerStatus) {
    let relay = status.route.relay().filter(|_| status.keys.is_some());
    document.relayed = Some(relay.is_some());
    document.via = relay.map(|relay| relay.0);
    document.transport = status.link.as_ref().map(|link| link.transport().name().into());
    document.udp_fault = status.udp_fault.map(|fault| fault.name().into());
    document.route_changes = Some(status.route_changes);
    document.links_lost = Some(status.links_lost);
    document.qkd = status.keys.as_ref().map(keys);
}

fn keys(status: &KeyStatus) -> LinkKeys {
    LinkKeys {
        policy: status.policy.name().into(),
        state: status.state.name().into(),
        fault: status.error.as_ref().map(|error| error.fault.name().to_owned()),
        error: status.error.as_ref().map(|error| error.detail.clone()),
        key_age_ms: status.key_age.as_ref().map(Duration::as_millis).and_then(|ms| u64::try_from(ms).ok()),
        keys: status.keys,
        failures: status.failures,
    }
}

fn link(peer: ReplicaId, report: &LinkReport) -> AnnouncedLink {
    let direct = report.direct.map(|path| DirectPath {
        round_trip_us: path.round_trip_us.into(),
        loss: f64::from(path.loss_permille) / 1000.0,
        bandwidth_bytes_per_s: u64::from(path.bandwidth_kib_per_s) * 1024,
        cost_us: path.cost_us(),
    });
    AnnouncedLink {
        replica: peer.0,
        connected: report.is_linked,
        via: report.route.relay().map(|relay| relay.0),
        reason: report.reason.name().into(),
        round_trip_us: Some(u64::from(report.round_trip_us)).filter(|us| *us > 0),
        direct,
        transport: report.is_linked.then(|| report.transport.name().into()),
        udp_fault: report.udp_fault.map(|fault| fault.name().into()),
        forwards: report.forwards,
        key_exchange: report.is_linked.then(|| mesh::links::identity::key_exchange_name().to_owned()),
        qkd: report.keys.name().into(),
        qkd_fault: report.key_fault.map(|fault| fault.name().to_owned()),
    }
}
