//! The journal that is kept for other members, and this node's own state transfer, as metrics.

use std::fmt;

use node::Node;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType::Gauge;
use prometheus_client::registry::Unit;

pub(super) fn encode(node: &Node, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let (help, len) = ("Trimmed journal that is kept for members that are behind", node.retained_journal_len());
    let mut retained = encoder.encode_descriptor("journal_retained", help, Some(&Unit::Bytes), Gauge)?;
    retained.encode_gauge(&i64::try_from(len).unwrap_or(i64::MAX))?;
    let Some(transfer) = node.state_transfer() else { return Ok(()) };
    if let Some(percent) = transfer.percent {
        let help = "The part of the running state transfer that is done";
        let mut done = encoder.encode_descriptor("state_transfer_progress_ratio", help, None, Gauge)?;
        done.encode_gauge(&(f64::from(percent) / 100.0))?;
    }
    if let Some(remaining) = transfer.remaining {
        let help = "The estimated time until the running state transfer ends";
        let mut left = encoder.encode_descriptor("state_transfer_remaining", help, Some(&Unit::Seconds), Gauge)?;
        left.encode_gauge(&remaining.as_secs_f64())?;
    }
    Ok(())
}
