//! Counts the requests that this node has sent to other groups.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use gateway::Delivery;
use node::Node;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use types::GroupId;

/// The counts by group and result. A cluster of one group has none, and does not export the metric.
#[derive(Clone)]
pub(crate) struct ForwardedCounts {
    /// Knows the names of the groups.
    node: Node,
    counts: Arc<Mutex<BTreeMap<(GroupId, &'static str), u64>>>,
}

impl ForwardedCounts {
    pub(crate) fn new(node: Node) -> Self {
        Self { node, counts: Arc::default() }
    }

    pub(super) fn add(&self, group: GroupId, delivery: &Delivery) {
        let result = match delivery {
            Delivery::Served(_) => "served",
            Delivery::Misrouted(_) => "rerouted",
            Delivery::Unreachable => "unreachable",
            Delivery::Failed(_) => "unknown",
        };
        *self.counts.lock().entry((group, result)).or_default() += 1;
    }
}

impl fmt::Debug for ForwardedCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ForwardedCounts")
    }
}

impl Collector for ForwardedCounts {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let counts = self.counts.lock().clone();
        if counts.is_empty() {
            return Ok(());
        }
        let help = "Requests sent to other groups";
        let mut family = encoder.encode_descriptor("group_forwarded_requests", help, None, MetricType::Counter)?;
        let map = self.node.map();
        for ((group, result), count) in counts {
            // A removed group has no name, and its name may have gone to a new one.
            let Some(group) = map.group(group) else { continue };
            let labels = [("group", group.name.clone()), ("result", result.to_owned())];
            ConstCounter::new(count).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
