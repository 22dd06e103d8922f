//! A node's durations as histograms, its timestamps and its clock offsets, all in seconds. The older names in other units stay beside them.

use std::fmt;

use node::NodeStatus;
use node::metrics::{Durations, WRITE_STEPS};
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType::{Gauge, Histogram};

pub(crate) fn encode(status: &NodeStatus, durations: &Durations, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let help = "Time of each flush of the journal";
    durations.flushes.encode(encoder.encode_descriptor("journal_flush_duration_seconds", help, None, Histogram)?)?;
    let help = "Time of each step of the writes that this member coordinated";
    let mut family = encoder.encode_descriptor("write_step_duration_seconds", help, None, Histogram)?;
    for (step, histogram) in WRITE_STEPS.into_iter().zip(&durations.write_steps) {
        histogram.encode(family.encode_family(&[("step", step)])?)?;
    }
    let (ledger, health) = (&status.ledger, &status.health);
    let checked_ms = health.repair.as_ref().map(|repair| repair.checked_ms);
    for (name, help, unix_ms) in [
        ("ledger_cut_timestamp_seconds", "Cut of the newest signed checkpoint", Some(ledger.cut_ms)),
        (
            "ledger_witnessed_cut_timestamp_seconds",
            "Cut of the newest witnessed checkpoint",
            Some(ledger.witnessed_cut_ms),
        ),
        ("repair_checked_timestamp_seconds", "End of the last repair pass", checked_ms),
        ("scrub_completed_timestamp_seconds", "Every copy was read since this time", health.scrubbed_ms),
    ] {
        let mut metric = encoder.encode_descriptor(name, help, None, Gauge)?;
        if let Some(unix_ms) = unix_ms.filter(|unix_ms| *unix_ms > 0) {
            metric.encode_gauge(&(unix_ms as f64 / 1000.0))?;
        }
    }
    let clock = &status.clock;
    for (name, help, ms) in [
        ("clock_offset_seconds", "Wall clock minus the median of the members' wall clocks", clock.offset_ms),
        ("cluster_time_offset_seconds", "Time of new writes minus the wall clock", Some(clock.cluster_time_offset_ms)),
    ] {
        let mut metric = encoder.encode_descriptor(name, help, None, Gauge)?;
        if let Some(ms) = ms {
            metric.encode_gauge(&(ms as f64 / 1000.0))?;
        }
    }
    Ok(())
}
