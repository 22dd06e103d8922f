//! The `mesh` part of the status, and the route `qkd`. `docs/internals/mesh.md` explains routes, and `docs/encryption.md` key states.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A node's links to other nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Mesh {
    /// The node's name.
    pub name: String,
    /// The address on which it listens.
    pub listen: String,
    /// The address at which other nodes reach it.
    pub advertise: Option<String>,
    /// Days until its certificate expires.
    pub certificate_days_left: i64,
    /// When its certificate expires. Since 0.2.0.
    pub certificate_expires_s: Option<u64>,
    /// Its own links.
    pub peers: Vec<PeerLink>,
    /// The links of all nodes. Since 0.2.0.
    pub topology: Option<Topology>,
    /// What it has relayed for other nodes. Since 0.2.0.
    pub relay: Option<Relay>,
    /// Its TCP fallback. Since 0.3.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tcp: Option<TcpFallback>,
    /// The stateless gateways that are connected to it. Since 0.2.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateways: Option<Vec<ConnectedGateway>>,
}

/// The link to one peer. The measurements are absent while the link is down.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PeerLink {
    /// The peer.
    pub replica: u32,
    /// Its name, if known.
    pub name: Option<String>,
    /// Its region, if known.
    pub region: Option<String>,
    /// Whether the link is up.
    pub up: bool,
    /// Why the link is down.
    pub trouble: Option<String>,
    /// Whether the link runs through a relay. Since 0.2.0.
    pub relayed: Option<bool>,
    /// The relay.
    pub via: Option<u32>,
    /// What carries the link. Since 0.3.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transport: Option<Transport>,
    /// Why UDP does not reach the peer. Since 0.3.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub udp_fault: Option<UdpFault>,
    /// How often the route has changed. Since 0.2.0.
    pub route_changes: Option<u64>,
    /// How often the link was lost. Since 0.2.0.
    pub links_lost: Option<u64>,
    /// The state of quantum key distribution. Since 0.2.0.
    pub qkd: Option<LinkKeys>,
    /// How long the link has been up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub up_ms: Option<u64>,
    /// Recent round-trip times; absent before the first probe returns.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub round_trip_us: Option<RoundTrip>,
    /// The bandwidth that the congestion window allows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bandwidth_bytes_per_s: Option<u64>,
    /// The share of probes lost, from 0 to 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loss: Option<f64>,
    /// The accrual detector's φ.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub suspicion: Option<f64>,
    /// The TLS key exchange.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_exchange: Option<String>,
    /// Days until the peer's certificate expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_days_left: Option<i64>,
    /// Bytes sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_sent: Option<u64>,
    /// Bytes received.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_received: Option<u64>,
    /// Packets sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub packets_sent: Option<u64>,
    /// Packets lost and sent again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub packets_retransmitted: Option<u64>,
    /// Bytes lost and sent again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_retransmitted: Option<u64>,
}

/// Quantiles of the round-trip time, in microseconds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RoundTrip {
    /// The minimum.
    pub min: u64,
    /// The median.
    pub p50: u64,
    /// The 90th percentile.
    pub p90: u64,
    /// The 99th percentile.
    pub p99: u64,
}

/// Quantum key distribution on one link.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LinkKeys {
    /// The policy in effect.
    pub policy: QkdPolicy,
    /// Which keys protect the link.
    pub state: QkdState,
    /// The kind of the last failure, such as `server_empty`.
    pub fault: Option<String>,
    /// The last failure, in words.
    pub error: Option<String>,
    /// The age of the current key.
    pub key_age_ms: Option<u64>,
    /// Keys used.
    pub keys: u64,
    /// Failed attempts to get a key.
    pub failures: u64,
}

/// The links that all nodes have announced.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Topology {
    /// The node that responded.
    pub replica: u32,
    /// The cost that a relay adds to a path.
    pub relay_cost_us: u64,
    /// The nodes of the cluster.
    pub nodes: Vec<TopologyNode>,
}

/// A node, with its announcement.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TopologyNode {
    /// The node.
    pub replica: u32,
    /// Its name.
    pub name: String,
    /// Its region.
    pub region: String,
    /// Whether it relays for other nodes; `null` without an announcement.
    pub relays: Option<bool>,
    /// Its links; `null` without an announcement.
    pub links: Option<Vec<AnnouncedLink>>,
}

/// What a node has announced about its link to one peer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AnnouncedLink {
    /// The peer.
    pub replica: u32,
    /// Whether the link is up.
    pub connected: bool,
    /// The relay, if the route has one.
    pub via: Option<u32>,
    /// Why this route was chosen.
    pub reason: RouteReason,
    /// The round-trip time on this route.
    pub round_trip_us: Option<u64>,
    /// The direct path; `null` while it is down.
    pub direct: Option<DirectPath>,
    /// What carries the link. Since 0.3.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transport: Option<Transport>,
    /// Why UDP does not reach the peer. Since 0.3.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub udp_fault: Option<UdpFault>,
    /// Whether the node can forward packets to the peer.
    pub forwards: bool,
    /// The TLS key exchange.
    pub key_exchange: Option<String>,
    /// Which keys protect the link.
    pub qkd: QkdState,
    /// The kind of the last QKD failure.
    pub qkd_fault: Option<String>,
}

/// Measurements of the direct path between two nodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DirectPath {
    /// The round-trip time.
    pub round_trip_us: u64,
    /// The share of probes lost, from 0 to 1.
    pub loss: f64,
    /// The estimated bandwidth.
    pub bandwidth_bytes_per_s: u64,
    /// The cost by which paths are compared.
    pub cost_us: u64,
}

open_enum! {
    /// Why a link uses its route.
    RouteReason {
        /// The direct path works, and no relay is clearly better.
        DirectWorks = "direct_works",
        /// The direct path is down.
        DirectDown = "direct_down",
        /// A relay costs clearly less.
        RelayBetter = "relay_better",
        /// Another path is better, but the route changed too recently.
        Damped = "damped",
        /// No path works.
        NoPath = "no_path",
    }
}

open_enum! {
    /// What carries a link's packets on its direct path.
    Transport {
        /// UDP datagrams.
        Udp = "udp",
        /// A TCP connection.
        Tcp = "tcp",
    }
}

open_enum! {
    /// Why a link cannot use UDP.
    UdpFault {
        /// TCP passes, but QUIC over UDP does not.
        Blocked = "blocked",
        /// The path drops datagrams of 1,200 bytes.
        SmallMtu = "small_mtu",
    }
}

/// The TCP side of a node's mesh port.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TcpFallback {
    /// Whether the node accepts TCP connections.
    pub listening: bool,
    /// Why the port cannot be bound.
    pub error: Option<String>,
    /// Open connections to peers and from gateways.
    pub connections: u64,
    /// Connections that were closed at once because a limit was reached.
    pub rejected: u64,
}

/// What a node has relayed for other nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Relay {
    /// Packets forwarded.
    pub forwarded_packets: u64,
    /// Bytes forwarded.
    pub forwarded_bytes: u64,
    /// Packets dropped, by reason.
    pub dropped: BTreeMap<String, u64>,
}

/// A stateless gateway that is connected to a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ConnectedGateway {
    /// Its address.
    pub address: String,
    /// The ID of its token.
    pub token: String,
}

open_enum! {
    /// Which keys protect a link.
    QkdState {
        /// The link does not use QKD.
        Off = "off",
        /// The link waits for its first key.
        Pending = "pending",
        /// The link uses a key from a QKD device.
        Active = "active",
        /// The link uses a key from a simulated key server.
        Simulated = "simulated",
        /// No key is available, and the link runs without one.
        Fallback = "fallback",
        /// No key is available, and the policy forbids running without one.
        Blocked = "blocked",
    }
}

open_enum! {
    /// Whether links use quantum key distribution.
    QkdPolicy {
        /// Links do not use QKD.
        Off = "off",
        /// Links use a key when one is available.
        Prefer = "prefer",
        /// Links carry no data without a key.
        Require = "require",
        /// Only in requests: removes the policy.
        Default = "default",
    }
}

/// The response of `GET qkd` and `POST qkd`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct QkdPolicies {
    /// The cluster's policies.
    pub policies: Vec<QkdRule>,
}

/// The QKD policy of one link, or of all links.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct QkdRule {
    /// The two ends of the link; `null` for all links.
    #[serde(deserialize_with = "Option::deserialize")]
    pub link: Option<[u32; 2]>,
    /// The policy.
    pub policy: QkdPolicy,
}

/// The body of `POST qkd`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetQkdPolicy {
    /// The new policy.
    pub policy: QkdPolicy,
    /// The two ends of a link. Without them, the policy is for all links.
    pub link: Option<[String; 2]>,
}
