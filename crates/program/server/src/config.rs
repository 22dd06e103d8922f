//! What a server is started with.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::PathBuf;

use client::Credentials;
use frontend::PortsConfig;
use mesh::links::Routing;
use node::NodeConfig;

use crate::backups::Worker;
use crate::cluster::{DEFAULT_PORT, QkdConfig};

/// Configuration of a node, its HTTP ports and its mesh endpoint.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// The node. The server replaces `group` with what the keys directory records.
    pub node: NodeConfig,
    /// The S3 and admin ports. The server sets `links`.
    pub ports: PortsConfig,
    /// Ignored unless the node belongs to a cluster.
    pub mesh: MeshConfig,
    /// An access key to store. Without one, the first start generates a key and writes it to the keys directory.
    pub root_key: Option<Credentials>,
    /// Buckets to create if they are missing.
    pub buckets: Vec<String>,
    /// Runs the tasks of the backup schedule. Without one, this member runs none, and they become overdue while it is on duty.
    pub backup_worker: Option<Worker>,
}

impl ServerConfig {
    /// Defaults for a data directory and an S3 address. The keys directory is `<data>-keys`.
    #[must_use]
    pub fn new(data: impl Into<PathBuf>, s3: SocketAddr) -> Self {
        Self {
            node: NodeConfig::new(data),
            ports: PortsConfig::new(s3),
            mesh: MeshConfig::default(),
            root_key: None,
            buckets: Vec::new(),
            backup_worker: None,
        }
    }
}

/// The configuration of a node's mesh endpoint.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MeshConfig {
    /// The UDP address to bind. The default is every interface, at the advertised port.
    pub listen: Option<SocketAddr>,
    /// The `host:port` that other nodes dial. The default is `listen` if that names an interface, or else the address
    /// that the node advertised before.
    pub advertise: Option<String>,
    /// Path selection and relaying.
    pub routing: Routing,
    /// Keys from quantum key distribution.
    pub qkd: QkdConfig,
    /// Whether a node that has joined asks to become a member, instead of waiting to be added.
    pub requests_membership: bool,
    /// The role that it asks for.
    pub role: node::MemberRole,
}

impl MeshConfig {
    /// The address to bind: `listen`, or else every interface, at the port that is advertised or was `advertised_before`.
    #[must_use]
    pub fn bind_address(&self, advertised_before: Option<&str>) -> SocketAddr {
        let advertised = self.advertise.as_deref().or(advertised_before).and_then(|address| address.rsplit_once(':'));
        let port = advertised.and_then(|(_, port)| port.parse().ok()).unwrap_or(DEFAULT_PORT);
        // An IPv6 socket serves IPv4 peers too. Machines without IPv6 cannot bind one.
        self.listen.unwrap_or_else(|| match UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)) {
            Ok(_) => (Ipv6Addr::UNSPECIFIED, port).into(),
            Err(_) => (Ipv4Addr::UNSPECIFIED, port).into(),
        })
    }
}
