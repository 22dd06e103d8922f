//! The space of this node and of all groups, as metrics. A figure that is unknown has no sample.

use std::fmt;

use node::{ClusterHealth, GroupSpace, Node};
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType::Gauge;

type Row = (&'static str, &'static str, fn(&GroupSpace) -> Option<u64>);

const OF_GROUP: [Row; 3] = [
    ("group_available_bytes", "Bytes that clients may still store on the members", |space| Some(space.available_len)),
    ("group_full_in_seconds", "Time until the first member is full, at most a year", |space| space.full_in_s),
    ("group_rebuild_shortfall_bytes", "Bytes that repair would lack after the tolerated failures", |space| {
        space.rebuild_shortfall_len
    }),
];

pub(super) fn encode(node: &Node, health: &ClusterHealth, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let gauge = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
    let help = "1 while the node refuses writes for lack of space";
    encoder.encode_descriptor("disk_full", help, None, Gauge)?.encode_gauge(&i64::from(node.is_full()))?;
    let help = "Bytes of large bodies that a class of writes may still store on the node";
    let mut family = encoder.encode_descriptor("disk_available_bytes", help, None, Gauge)?;
    for (class, len) in ["client", "repair", "move"].into_iter().zip(node.available_space()) {
        family.encode_family(&[("class", class)])?.encode_gauge(&gauge(len))?;
    }
    for (name, help, value) in OF_GROUP {
        let mut family = encoder.encode_descriptor(name, help, None, Gauge)?;
        for group in &health.groups {
            if let Some(value) = group.space.as_ref().and_then(value) {
                family.encode_family(&[("group", group.name.as_str())])?.encode_gauge(&gauge(value))?;
            }
        }
    }
    Ok(())
}
