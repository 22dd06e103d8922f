//! Metrics of the links to other nodes. They are read from the links report, so they always agree with the status.

use std::fmt;

use api::mesh::{PeerLink, Transport};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::MetricType::{Counter, Gauge};

use crate::status::LinksReport;

/// Reads a metric's value from a link; `None` while the link has no such measurement.
type Reader = fn(&PeerLink) -> Option<f64>;

/// Name, type, value and help text.
const PER_PEER: [(&str, MetricType, Reader, &str); 13] = [
    ("mesh_link_up", Gauge, |link| Some(link.up.into()), "Whether the link to the peer is up"),
    ("mesh_link_relayed", Gauge, |link| link.relayed.map(f64::from), "Whether packets to the peer take a relay"),
    (
        "mesh_link_tcp",
        Gauge,
        |link| Some((*link.transport.as_ref()? == Transport::Tcp).into()),
        "Whether the link uses TCP",
    ),
    (
        "mesh_round_trip_seconds",
        Gauge,
        |link| Some(link.round_trip_us.as_ref()?.p50 as f64 / 1e6),
        "Median round trip of the link on its route",
    ),
    ("mesh_loss_ratio", Gauge, |link| link.loss, "Share of the link's recent probes that were lost"),
    ("mesh_sent_bytes", Counter, |link| Some(link.bytes_sent? as f64), "Bytes sent on the current link"),
    ("mesh_received_bytes", Counter, |link| Some(link.bytes_received? as f64), "Bytes received on the current link"),
    (
        "mesh_retransmitted_bytes",
        Counter,
        |link| Some(link.bytes_retransmitted? as f64),
        "Bytes retransmitted on the current link",
    ),
    ("mesh_route_changes", Counter, |link| Some(link.route_changes? as f64), "Changes of the route to the peer"),
    ("mesh_links_lost", Counter, |link| Some(link.links_lost? as f64), "Links to the peer that timed out"),
    ("mesh_qkd_keys", Counter, |link| Some(link.qkd.as_ref()?.keys as f64), "QKD keys agreed on for the current link"),
    (
        "mesh_qkd_failures",
        Counter,
        |link| Some(link.qkd.as_ref()?.failures as f64),
        "Failed attempts to get a QKD key for the current link",
    ),
    (
        "mesh_qkd_key_age_seconds",
        Gauge,
        |link| Some(link.qkd.as_ref()?.key_age_ms? as f64 / 1e3),
        "Age of the QKD key in use",
    ),
];

/// Collects the metrics of one links report.
#[derive(Debug)]
pub(crate) struct LinkCollector(pub(crate) LinksReport);

impl Collector for LinkCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let report = self.0.read();
        // Node names are DNS labels, so they need no escaping.
        let labels =
            |peer: &PeerLink| [("peer", peer.name.clone().unwrap_or_default()), ("replica", peer.replica.to_string())];
        let peers: Vec<_> = report.peers.iter().map(|peer| (peer, labels(peer))).collect();
        for (name, kind, read, help) in PER_PEER {
            let mut family = encoder.encode_descriptor(name, help, None, kind)?;
            for (peer, labels) in &peers {
                let Some(value) = read(peer) else { continue };
                let mut metric = family.encode_family(labels)?;
                match kind {
                    Counter => metric.encode_counter::<[(&str, &str); 0], _, u64>(&(value as u64), None)?,
                    _ => metric.encode_gauge(&value)?,
                }
            }
        }
        let mut family =
            encoder.encode_descriptor("mesh_qkd_state", "1 for the link's current QKD state", None, Gauge)?;
        for (peer, [name, replica]) in &peers {
            if let Some(keys) = &peer.qkd {
                family
                    .encode_family(&[name.clone(), replica.clone(), ("state", keys.state.to_string())])?
                    .encode_gauge(&1_i64)?;
            }
        }
        let mut family = encoder.encode_descriptor(
            "mesh_udp_fault",
            "1 for the reason why UDP does not reach the peer",
            None,
            Gauge,
        )?;
        for (peer, [name, replica]) in &peers {
            if let Some(fault) = &peer.udp_fault {
                family
                    .encode_family(&[name.clone(), replica.clone(), ("fault", fault.to_string())])?
                    .encode_gauge(&1_i64)?;
            }
        }
        let tcp = report.tcp.unwrap_or_default();
        encoder
            .encode_descriptor("mesh_tcp_listening", "Whether the mesh port accepts TCP connections", None, Gauge)?
            .encode_gauge(&i64::from(tcp.listening))?;
        encoder
            .encode_descriptor("mesh_tcp_rejected", "TCP connections closed because of a limit", None, Counter)?
            .encode_counter::<[(&str, &str); 0], _, u64>(&tcp.rejected, None)?;
        let relay = report.relay.unwrap_or_default();
        encoder
            .encode_descriptor("mesh_forwarded_bytes", "Bytes relayed for other nodes", None, Counter)?
            .encode_counter::<[(&str, &str); 0], _, u64>(&relay.forwarded_bytes, None)?;
        let mut family =
            encoder.encode_descriptor("mesh_dropped", "Relay packets and announcements dropped", None, Counter)?;
        for (reason, dropped) in &relay.dropped {
            let labels = [("reason", reason.as_str())];
            family.encode_family(&labels)?.encode_counter::<[(&str, &str); 0], _, u64>(dropped, None)?;
        }
        Ok(())
    }
}
