//! The usage and the quota of each bucket, as metrics. A sharded bucket's usage is that of the node's group.

use std::fmt;

use catalog::query;
use catalog::rows::BucketRow;
use node::{Node, Usage};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

type Value = fn(&Node, &str, &BucketRow) -> Option<u64>;

const GAUGES: [(&str, &str, Value); 8] = [
    ("bucket_objects", "Object versions in a bucket", |node, name, _| Some(node.usage(name)?.objects)),
    ("bucket_bytes", "Bytes of the object versions in a bucket", |node, name, _| Some(node.usage(name)?.bytes)),
    ("bucket_upload_bytes", "Bytes of the unfinished multipart uploads in a bucket", |node, name, _| {
        node.upload_len(name)
    }),
    ("bucket_quota_objects", "The quota of a bucket, in object versions", |_, _, row| row.quota.objects),
    ("bucket_quota_bytes", "The quota of a bucket, in bytes", |_, _, row| row.quota.bytes),
    ("bucket_retained_objects", "Object versions that only a bucket's history holds", |node, name, row| {
        Some(retained(node, name, row)?.objects)
    }),
    ("bucket_retained_bytes", "Bytes that only a bucket's history holds", |node, name, row| {
        Some(retained(node, name, row)?.bytes)
    }),
    ("bucket_settling", "Whether a rollback or a detach of a bucket is in progress", |_, _, row| {
        row.history.as_ref().map(|_| row.base().is_some_and(|base| base.is_settling).into())
    }),
];

/// `None` for a bucket without history, which would only add series of zeros.
fn retained(node: &Node, name: &str, row: &BucketRow) -> Option<Usage> {
    node.retained(name).filter(|retained| row.history.is_some() || retained.objects > 0)
}

pub(crate) struct UsageCollector(pub(crate) Node);

impl fmt::Debug for UsageCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("UsageCollector")
    }
}

impl Collector for UsageCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        // The other metrics matter most when the state cannot be read.
        let mut buckets = query::buckets(&self.0.read()).unwrap_or_default();
        // The root also has the rows of the buckets in other groups.
        buckets.retain(|(_, row)| row.route().is_none_or(|route| route.has(self.0.group_id())));
        buckets.retain(|(_, row)| !crate::groups::is_orphan(&self.0, row));
        for (name, help, value) in GAUGES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (bucket, row) in &buckets {
                let Some(value) = value(&self.0, bucket, row) else { continue };
                let gauge = ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
                gauge.encode(family.encode_family(&[("bucket", bucket.as_str())])?)?;
            }
        }
        Ok(())
    }
}
