//! The `host` part of the status: how the responding node is installed. Since 0.6.0.

use serde::{Deserialize, Serialize};

/// The installation of a node. Parse it from the same JSON as [`Status`](crate::status::Status).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeHost {
    /// Absent before release 0.6.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<Host>,
}

/// The machine and the ports of a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Host {
    /// The machine's wall clock when it responded.
    pub now_ms: u64,
    /// Whether the machine is virtual; `null` if the node cannot tell.
    pub virtual_machine: Option<bool>,
    /// Whether the keys directory is on the file system of the data directory; `null` if the node cannot tell.
    pub keys_on_data_volume: Option<bool>,
    /// The HTTP ports.
    pub ports: Vec<Port>,
}

/// One HTTP port of a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Port {
    /// `s3`, `admin` or `website`.
    pub name: String,
    /// The address on which it listens.
    pub listen: String,
    /// The certificate that it serves now; `null` for plain HTTP.
    pub certificate: Option<Certificate>,
}

/// The certificate of an HTTPS port.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Certificate {
    /// When it expires; `null` if its dates cannot be read.
    pub expires_s: Option<u64>,
    /// The file on the node from which it is loaded; empty if the private CA issues it.
    pub file: String,
    /// The file of its private key; empty if the private CA issues it.
    pub key_file: String,
    /// The fingerprint of the private CA, if that CA issues it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_fingerprint: Option<String>,
}
