//! The node's group, and the delivery of the root's changes to the other groups, as metrics.

use std::fmt;

use api::groups::Outbox;
use node::{Node, NodeStatus};
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType::Gauge;
use types::groups::ROOT_NAME;

type Value = fn(&Outbox) -> f64;

const OUTBOX_GAUGES: [(&str, &str, Value); 3] = [
    ("group_outbox_changes", "Changes that a group has not confirmed", |outbox| outbox.pending_changes as f64),
    ("group_outbox_lag_seconds", "Age of the oldest change that a group has not confirmed", |outbox| {
        outbox.lag_ms as f64 / 1000.0
    }),
    ("group_orphaned_buckets", "Buckets in a group that the root does not know", |outbox| outbox.orphans as f64),
];

pub(super) fn encode(node: &Node, status: &NodeStatus, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let groups = crate::groups::status(node, status.started_ms);
    let (name, number) = (groups.as_ref().map_or(ROOT_NAME, |groups| &groups.name), status.group.to_string());
    let mut family = encoder.encode_descriptor("group_info", "The node's group", None, Gauge)?;
    family.encode_family(&[("group", name), ("number", number.as_str())])?.encode_gauge(&1_i64)?;
    let help = "Whether the node's group is a restored copy that was not released";
    encoder.encode_descriptor("quarantined", help, None, Gauge)?.encode_gauge(&i64::from(node.is_quarantined()))?;
    let Some(groups) = &groups else { return Ok(()) };
    if let Ok(moves) = node.local_moves() {
        let stuck = moves.busy.iter().filter(|busy| busy.trouble.is_some()).count();
        for (name, help, count) in [
            ("group_moving_buckets", "Buckets for which a move has work in the node's group", moves.busy.len()),
            (
                "group_spare_copies",
                "Moved buckets that the node's group keeps until the next backup",
                moves.spares.len(),
            ),
            ("group_stuck_moves", "Moves that this node drives, and that make no progress", stuck),
            (
                "group_missing_buckets",
                "Buckets of which a restore has lost keys that had moved here",
                moves.missing.len(),
            ),
        ] {
            encoder.encode_descriptor(name, help, None, Gauge)?.encode_gauge(&(count as f64))?;
        }
    }
    if let Some(age_ms) = groups.root_contact_age_ms {
        let help = "Time since the node last had all changes of the root group";
        let mut metric = encoder.encode_descriptor("group_root_contact_age_seconds", help, None, Gauge)?;
        return metric.encode_gauge(&(age_ms as f64 / 1000.0));
    }
    if let Ok(awaited) = catalog::groups::recovery::awaited(&node.read()) {
        let help = "Groups whose keys and buckets a restored root waits for";
        encoder.encode_descriptor("group_awaited_groups", help, None, Gauge)?.encode_gauge(&(awaited.len() as f64))?;
    }
    for (name, help, value) in OUTBOX_GAUGES {
        let mut family = encoder.encode_descriptor(name, help, None, Gauge)?;
        for outbox in &groups.outboxes {
            family.encode_family(&[("group", outbox.group.name.as_str())])?.encode_gauge(&value(outbox))?;
        }
    }
    Ok(())
}
