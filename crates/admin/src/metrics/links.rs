//! Metrics of the links to other nodes. They are read from the links report, so they always agree with the status.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::MetricType::{Counter, Gauge};
use serde_json::Value;

use crate::status::LinksReport;

/// Name, type, JSON pointer into a peer's document, the number of its units in one of the metric's, and help text.
const PER_PEER: [(&str, MetricType, &str, f64, &str); 12] = [
    ("mesh_link_up", Gauge, "/up", 1.0, "Whether the link to the peer is up"),
    ("mesh_link_relayed", Gauge, "/relayed", 1.0, "Whether packets to the peer take a relay"),
    ("mesh_round_trip_seconds", Gauge, "/round_trip_us/p50", 1e6, "Median round trip of the link on its route"),
    ("mesh_loss_ratio", Gauge, "/loss", 1.0, "Share of the link's recent probes that were lost"),
    ("mesh_sent_bytes", Counter, "/bytes_sent", 1.0, "Bytes sent on the current link"),
    ("mesh_received_bytes", Counter, "/bytes_received", 1.0, "Bytes received on the current link"),
    ("mesh_retransmitted_bytes", Counter, "/bytes_retransmitted", 1.0, "Bytes retransmitted on the current link"),
    ("mesh_route_changes", Counter, "/route_changes", 1.0, "Changes of the route to the peer"),
    ("mesh_links_lost", Counter, "/links_lost", 1.0, "Links to the peer that timed out"),
    ("mesh_qkd_keys", Counter, "/qkd/keys", 1.0, "QKD keys agreed on for the current link"),
    ("mesh_qkd_failures", Counter, "/qkd/failures", 1.0, "Failed attempts to get a QKD key for the current link"),
    ("mesh_qkd_key_age_seconds", Gauge, "/qkd/key_age_ms", 1e3, "Age of the QKD key in use"),
];

/// Collects the metrics of one links report.
#[derive(Debug)]
pub(crate) struct LinkCollector(pub(crate) LinksReport);

impl Collector for LinkCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let report = self.0.read();
        // Node names are DNS labels, so they need no escaping.
        let peers = report["peers"].as_array().into_iter().flatten();
        let peers = peers.map(|peer| {
            (peer, [("peer", peer["name"].as_str().unwrap_or("").to_owned()), ("replica", peer["replica"].to_string())])
        });
        let peers: Vec<_> = peers.collect();
        for (name, kind, pointer, units, help) in PER_PEER {
            let mut family = encoder.encode_descriptor(name, help, None, kind)?;
            for (peer, labels) in &peers {
                let Some(value) = peer.pointer(pointer).and_then(number) else { continue };
                let mut metric = family.encode_family(labels)?;
                match kind {
                    Counter => metric.encode_counter::<[(&str, &str); 0], _, u64>(&(value as u64), None)?,
                    _ => metric.encode_gauge(&(value / units))?,
                }
            }
        }
        let mut family =
            encoder.encode_descriptor("mesh_qkd_state", "1 for the link's current QKD state", None, Gauge)?;
        for (peer, [name, replica]) in &peers {
            if let Some(state) = peer["qkd"]["state"].as_str() {
                family
                    .encode_family(&[name.clone(), replica.clone(), ("state", state.to_owned())])?
                    .encode_gauge(&1_i64)?;
            }
        }
        let count = |value: &Value| value.as_u64().unwrap_or_default();
        encoder
            .encode_descriptor("mesh_forwarded_bytes", "Bytes relayed for other nodes", None, Counter)?
            .encode_counter::<[(&str, &str); 0], _, u64>(&count(&report["relay"]["forwarded_bytes"]), None)?;
        let mut family =
            encoder.encode_descriptor("mesh_dropped", "Relay packets and announcements dropped", None, Counter)?;
        for (reason, dropped) in report["relay"]["dropped"].as_object().into_iter().flatten() {
            let labels = [("reason", reason.as_str())];
            family.encode_family(&labels)?.encode_counter::<[(&str, &str); 0], _, u64>(&count(dropped), None)?;
        }
        Ok(())
    }
}

fn number(value: &Value) -> Option<f64> {
    value.as_f64().or_else(|| value.as_bool().map(f64::from))
}
