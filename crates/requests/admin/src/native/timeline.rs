//! The last day of this node, minute by minute.

use api::timeline::{Interval, Timeline};
use http::Uri;
use node::Node;
use node::metrics::Sample;
use s3s::{S3Result, s3_error};

pub(super) fn list(node: &Node, uri: &Uri) -> S3Result<Timeline> {
    let mut query = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
    let after_ms = query.find(|(name, _)| name == "after_ms").map_or(Ok(0), |(_, value)| value.parse());
    let after_ms = after_ms.map_err(|_| s3_error!(InvalidArgument, "after_ms must be a time in Unix milliseconds."))?;
    let mut timeline = Timeline::default();
    (timeline.replica, timeline.intervals) =
        (node.replica().0, node.metrics().timeline.after(after_ms).iter().map(describe).collect());
    Ok(timeline)
}

fn describe(sample: &Sample) -> Interval {
    let mut interval = Interval::default();
    (interval.end_ms, interval.duration_ms, interval.disk_free) = (sample.end_ms, sample.duration_ms, sample.disk_free);
    [interval.reads, interval.writes, interval.errors] = sample.counts;
    [(interval.read_p50_us, interval.read_p99_us), (interval.write_p50_us, interval.write_p99_us)] =
        sample.latencies.map(|latency| latency.map(|latency| (latency.p50_us, latency.p99_us)).unzip());
    interval
}
