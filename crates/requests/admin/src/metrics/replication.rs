//! This group's copies of buckets in other stores, as metrics. They come from the replicated state, so every member reports the same.

use std::fmt;

use api::replication::BucketCopy;
use node::Node;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType::{Counter, Gauge};
use prometheus_client::metrics::counter::ConstCounter;

type Figure<T> = (&'static str, &'static str, fn(&BucketCopy) -> T);

const GAUGES: [Figure<f64>; 4] = [
    // Unlike NaN or a missing sample, infinity triggers every alert that compares the lag with a threshold.
    ("replication_lag_seconds", "Age of the oldest change that is not copied to a target", |copy| {
        if copy.lag_known { copy.lag_ms as f64 / 1000.0 } else { f64::INFINITY }
    }),
    ("replication_target_up", "1 unless the copying to a target fails", |copy| {
        f64::from(u8::from(copy.trouble.is_none()))
    }),
    ("replication_refused_objects", "Objects that cannot be copied to a target", |copy| copy.refused as f64),
    ("replication_held_objects", "Objects in a target that may be newer than their source", |copy| copy.held as f64),
];
const COUNTERS: [Figure<u64>; 2] = [
    ("replication_sent_objects", "Objects that were sent to a target", |copy| copy.objects),
    ("replication_sent_bytes", "Bytes of the objects that were sent to a target", |copy| copy.bytes),
];

pub(super) fn encode(node: &Node, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    // The other metrics matter most when the state cannot be read.
    let copies = replication::status::copies(node).unwrap_or_default();
    let own = || copies.iter().filter(|(_, has_keys)| *has_keys).map(|(copy, _)| copy);
    for (name, help, figure) in GAUGES {
        let mut family = encoder.encode_descriptor(name, help, None, Gauge)?;
        own().try_for_each(|copy| family.encode_family(&labels(copy))?.encode_gauge(&figure(copy)))?;
    }
    for (name, help, figure) in COUNTERS {
        let mut family = encoder.encode_descriptor(name, help, None, Counter)?;
        own().try_for_each(|copy| ConstCounter::new(figure(copy)).encode(family.encode_family(&labels(copy))?))?;
    }
    Ok(())
}

fn labels(copy: &BucketCopy) -> [(&str, &str); 2] {
    [("bucket", &copy.bucket), ("target", &copy.target)]
}
