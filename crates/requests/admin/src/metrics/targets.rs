//! The delivery of bucket notifications, as metrics. They come from the replicated state, so every member reports the same.

use std::fmt;

use node::Node;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType::{Counter, Gauge};
use prometheus_client::metrics::counter::ConstCounter;

pub(super) fn encode(node: &Node, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    // The other metrics matter most when the state cannot be read.
    let targets = events::targets::list(node).unwrap_or_default();
    let help = "1 unless delivery to a notification target fails";
    let mut family = encoder.encode_descriptor("notification_target_up", help, None, Gauge)?;
    for target in &targets {
        family.encode_family(&[("target", &*target.name)])?.encode_gauge(&i64::from(target.trouble.is_none()))?;
    }
    let help = "Age of the oldest event that a target has not confirmed";
    let mut family = encoder.encode_descriptor("notification_lag_seconds", help, None, Gauge)?;
    for target in &targets {
        // Unlike NaN or a missing sample, infinity triggers every alert that compares the lag with a threshold.
        let lag = if target.lag_known == Some(false) { f64::INFINITY } else { target.lag_ms as f64 / 1000.0 };
        family.encode_family(&[("target", &*target.name)])?.encode_gauge(&lag)?;
    }
    let mut family =
        encoder.encode_descriptor("notification_events", "Events that a target confirmed", None, Counter)?;
    for target in &targets {
        let counter = ConstCounter::new(target.delivered);
        counter.encode(family.encode_family(&[("target", &*target.name)])?)?;
    }
    Ok(())
}
