//! The keys that are registered for SSE-KMS, and those that stored versions need, as metrics.

use std::collections::BTreeMap;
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
    // By name only, because the versions of a key that is rotated daily would add a series a day.
    let mut versions = BTreeMap::<_, u64>::new();
    for needed in node.needed_kms_keys().into_iter().flatten() {
        let state =
            needed.state.map_or("unknown", |state| state.map_or_else(|error| error.fault.name(), |()| "usable"));
        *versions.entry((needed.key.name, state)).or_default() += needed.need.versions;
    }
    let help = "Stored versions that need a KMS key, by the result of this node's last check of their service key";
    let mut family = encoder.encode_descriptor("kms_key_versions", help, None, Gauge)?;
    for ((name, state), count) in versions {
        let count = i64::try_from(count).unwrap_or(i64::MAX);
        family.encode_family(&[("key", name.as_str()), ("state", state)])?.encode_gauge(&count)?;
    }
    Ok(())
}
