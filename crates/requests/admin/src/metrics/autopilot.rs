//! Metrics of the autopilot and of this node's leases.

use std::fmt;

use node::AutopilotStatus;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType::{Counter, Gauge};

pub(crate) fn encode(status: &AutopilotStatus, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let piloting = status.piloting.unwrap_or_default();
    for (name, help, value) in [
        ("autopilot_decisions", "Decisions that this node has recorded", status.decisions),
        ("clock_jumps", "Jumps of the wall clock, which end this node's leases", status.clock_jumps),
    ] {
        encoder
            .encode_descriptor(name, help, None, Counter)?
            .encode_counter::<[(&str, &str); 0], _, u64>(&value, None)?;
    }
    for (name, help, value) in [
        ("leases_held", "Key ranges whose read lease this node holds", status.leases_held as f64),
        ("autopilot_placements", "Key ranges in the autopilot's plan", status.placements as f64),
        (
            "autopilot_model_loaded",
            "Always 1: the learned policy needs no model file",
            f64::from(status.model.is_some()),
        ),
        ("autopilot_pilot", "1 at the member that decides", f64::from(status.piloting.is_some())),
        ("autopilot_ranges", "Prefixes that the pilot tracks", piloting.ranges as f64),
        ("autopilot_periodic_ranges", "Key ranges whose load has a period", piloting.periodic_ranges as f64),
        (
            "autopilot_barred_ranges",
            "Key ranges whose choices cost more than they saved",
            piloting.barred_ranges as f64,
        ),
        ("autopilot_round_seconds", "Time that the pilot's last decisions took", piloting.round_us as f64 / 1e6),
    ] {
        encoder.encode_descriptor(name, help, None, Gauge)?.encode_gauge(&value)?;
    }
    let mut modes = encoder.encode_descriptor("autopilot_mode", "1 for the current mode", None, Gauge)?;
    modes.encode_family(&[("mode", status.mode)])?.encode_gauge(&1_i64)?;
    let help = "1 while the forecasts are suspended";
    let mut reasons = encoder.encode_descriptor("autopilot_fallback", help, None, Gauge)?;
    if let Some(reason) = piloting.fallback {
        reasons.encode_family(&[("reason", reason)])?.encode_gauge(&1_i64)?;
    }
    let help = "Predicted mean latency of recent requests under each policy";
    let mut latencies = encoder.encode_descriptor("autopilot_predicted_latency_seconds", help, None, Gauge)?;
    let policies = [("off", piloting.off_ms), ("optimizer", piloting.optimizer_ms), ("learned", piloting.learned_ms)];
    for (policy, ms) in policies.into_iter().filter(|_| status.piloting.is_some()) {
        latencies.encode_family(&[("policy", policy)])?.encode_gauge(&(ms / 1000.0))?;
    }
    let help = "Measured mean latency of recent requests in consensus; 0 without any";
    let measured = piloting.measured_ms.unwrap_or_default() / 1000.0;
    encoder.encode_descriptor("autopilot_measured_latency_seconds", help, None, Gauge)?.encode_gauge(&measured)
}
