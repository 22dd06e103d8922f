//! The keys that are registered for SSE-KMS, as metrics.

use std::fmt;

use node::Node;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType::Gauge;

pub(super) fn encode(node: &Node, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let help = "1 if this node's last check of a registered KMS key succeeded";
    let mut family = encoder.encode_descriptor("kms_key_usable", help, None, Gauge)?;
    for (name, state) in node.kms_key_states() {
        family.encode_family(&[("key", name.as_str())])?.encode_gauge(&i64::from(state.is_ok()))?;
    }
    Ok(())
}
