//! The operations that a node's disks have not finished, as metrics.

use std::fmt;

use node::Node;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType::Gauge;

pub(super) fn encode(node: &Node, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let help = "Age of the oldest unfinished operation on a disk";
    let mut family = encoder.encode_descriptor("disk_oldest_operation_seconds", help, None, Gauge)?;
    for (disk, part, age) in node.oldest_disk_operations() {
        family.encode_family(&[("disk", disk.as_str()), ("part", part)])?.encode_gauge(&age.as_secs_f64())?;
    }
    let (disk, is_stalled) = node.data_disk_stall();
    let labels = [("disk", disk)];
    let help = "Whether the disk of the data directory has stalled";
    let mut family = encoder.encode_descriptor("disk_stalled", help, None, Gauge)?;
    family.encode_family(&labels)?.encode_gauge(&i64::from(is_stalled))
}
