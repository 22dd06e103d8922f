//! The seal of the keys directory and the calls to the key service, as metrics.

use std::fmt;

use node::{Node, SealState};
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType::{Counter, Gauge};
use prometheus_client::metrics::counter::ConstCounter;

pub(super) fn encode(node: &Node, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let current = node.key_seal().state;
    let mut states = encoder.encode_descriptor("keys_seal", "1 for the state of the keys directory", None, Gauge)?;
    for state in SealState::ALL {
        states.encode_family(&[("state", state.name())])?.encode_gauge(&i64::from(state == current))?;
    }
    let mut calls = encoder.encode_descriptor("kms_requests", "Calls to the key service", None, Counter)?;
    for (result, count) in node.config().kms.iter().flat_map(|service| service.results()) {
        ConstCounter::new(count).encode(calls.encode_family(&[("result", result)])?)?;
    }
    Ok(())
}
