//! The usage and the quota of each bucket, as metrics.

use std::fmt;

use catalog::query;
use node::{Node, Usage};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use types::attributes::Quota;

type Value = fn(Option<Usage>, Quota) -> Option<u64>;

const GAUGES: [(&str, &str, Value); 4] = [
    ("bucket_objects", "Object versions in a bucket", |usage, _| usage.map(|usage| usage.objects)),
    ("bucket_bytes", "Bytes of the object versions in a bucket", |usage, _| usage.map(|usage| usage.bytes)),
    ("bucket_quota_objects", "The quota of a bucket, in object versions", |_, quota| quota.objects),
    ("bucket_quota_bytes", "The quota of a bucket, in bytes", |_, quota| quota.bytes),
];

pub(crate) struct UsageCollector(pub(crate) Node);

impl fmt::Debug for UsageCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("UsageCollector")
    }
}

impl Collector for UsageCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        // The other metrics matter most when the state cannot be read.
        let buckets = query::buckets(&self.0.read()).unwrap_or_default();
        for (name, help, value) in GAUGES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (bucket, row) in &buckets {
                let Some(value) = value(self.0.usage(bucket), row.quota) else { continue };
                let gauge = ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
                gauge.encode(family.encode_family(&[("bucket", bucket.as_str())])?)?;
            }
        }
        Ok(())
    }
}
