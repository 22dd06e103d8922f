//! `/status` on the admin port of a stateless gateway.

use serde::{Deserialize, Serialize};

/// The state of a stateless gateway.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GatewayStatus {
    /// Whether the gateway accepts requests and reaches a ready member.
    pub ready: bool,
    /// The figures by which gateways are scaled.
    pub load: Load,
    /// Whether the members are the bottleneck, so that more gateways would not help.
    pub members_busy: bool,
    /// The members to which the gateway is connected.
    pub members: Vec<ConnectedMember>,
    /// Its own traffic with vaults, if it has direct access.
    pub vaults: Option<DirectTraffic>,
}

/// A gateway's load, as means over five seconds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Load {
    /// Requests that are being forwarded or wait for admission, without open watches.
    pub requests_in_flight: f64,
    /// The wait for admission.
    pub queue_delay_seconds: f64,
}

/// A member, as a gateway sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ConnectedMember {
    /// Its replica number.
    pub replica: u32,
    /// Its mesh address.
    pub address: String,
    /// Whether it accepts requests.
    pub ready: bool,
    /// Whether the gateway sends requests to it now.
    pub used: bool,
    /// Whether it reports that it cannot keep up.
    pub busy: bool,
    /// The round-trip time.
    pub round_trip_us: u64,
}

/// A gateway's traffic with vaults since its start.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DirectTraffic {
    /// Bytes read.
    pub read_bytes: u64,
    /// Bytes written.
    pub written_bytes: u64,
    /// Failures after which the gateway left a vault to the members.
    pub errors: u64,
}
