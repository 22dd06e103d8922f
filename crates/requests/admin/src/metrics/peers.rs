//! How quickly the other members respond, as this node measures it, and how far it is behind them.

use std::fmt;

use node::peer::Measure;
use node::{Node, NodeStatus};
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType::{Counter, Gauge};
use types::ReplicaId;

type Reader = fn(Measure) -> Option<f64>;

const PER_PEER: [(&str, Reader, &str); 2] = [
    (
        "peer_response_seconds",
        |measure| Some(measure.response_ns? as f64 / 1e9),
        "Time that the member takes to respond durably",
    ),
    ("peer_slow", |measure| Some(measure.is_slow().into()), "1 while the member is slow or stalled"),
];

pub(crate) fn encode(node: &Node, status: &NodeStatus, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    for (name, read, help) in PER_PEER {
        let mut family = encoder.encode_descriptor(name, help, None, Gauge)?;
        for member in status.members.iter().filter(|member| **member != status.replica) {
            if let Some(value) = read(node.measure_of(ReplicaId(*member))) {
                family.encode_family(&[("replica", member.to_string())])?.encode_gauge(&value)?;
            }
        }
    }
    let lag = node.lag();
    let own = [
        (
            "lag_seconds",
            lag.age_ns.map(|ns| ns as f64 / 1e9),
            "Time for which a majority has had a record that this member lacks",
        ),
        (
            "lagging",
            Some((lag.is_lagging || node.needs_state()).into()),
            "1 while this member lags or needs a state transfer",
        ),
        (
            "lag_outpaced",
            Some(lag.outpaced.is_some().into()),
            "1 while writes arrive faster than this member catches up",
        ),
    ];
    for (name, value, help) in own {
        if let Some(value) = value {
            encoder.encode_descriptor(name, help, None, Gauge)?.encode_gauge(&value)?;
        }
    }
    encoder
        .encode_descriptor("votes_hedged", "Commands that took the slow path because a vote was late", None, Counter)?
        .encode_counter::<[(&str, &str); 0], _, u64>(&node.metrics().hedged_votes(), None)
}
