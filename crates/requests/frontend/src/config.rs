//! The settings of a node's ports.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use access::limits::REVOCATION_BOUND;
use access::sts::SignOnConfig;
use admin::{LinksReport, TokenIssuer};
use s3::limits::SENDING_LEN_MAX;
use serving::limits::{BODY_IDLE_TIMEOUT, CONNECTIONS_MAX, DRAIN_TIMEOUT, IDLE_TIMEOUT};
use serving::{PrivateCaConfig, TlsConfig, TrustedProxies};

use crate::limits::{DOCUMENTS_LEN_MAX, KEEP_ALIVE_AFTER};

/// The settings of a node's ports. [`PortsConfig::new`] gives the defaults.
#[derive(Clone, Debug)]
pub struct PortsConfig {
    /// Where S3 and the native routes are served.
    pub s3: SocketAddr,
    /// Where health, metrics, status and the console are served; `None`: nowhere.
    pub admin: Option<SocketAddr>,
    /// Serve the admin port over HTTPS.
    pub admin_tls: Option<TlsConfig>,
    /// Whether the admin port serves the web console.
    pub console: bool,
    /// The OpenID provider through which people can sign in to the console.
    pub sign_on: Option<SignOnConfig>,
    /// Serve the S3 port over HTTPS.
    pub tls: Option<TlsConfig>,
    /// Serve the S3 and admin ports over HTTPS with certificates from the private CA, unless they have files.
    pub private_ca: Option<PrivateCaConfig>,
    /// Domains whose subdomains name buckets (`bucket.s3.example.com`), without port.
    pub domains: Vec<String>,
    /// The URL at which clients reach the cluster, which the console shows; `None`: this node's S3 port.
    pub endpoint: Option<String>,
    /// Where the websites of buckets are served; `None`: nowhere.
    pub website: Option<SocketAddr>,
    /// Serve the website port over HTTPS.
    pub website_tls: Option<TlsConfig>,
    /// Domains whose subdomains name the buckets of websites, besides `localhost`.
    pub website_domains: Vec<String>,
    /// The reverse proxies that may name the client and its scheme on the S3 port.
    pub trusted_proxies: TrustedProxies,
    /// The origins of the CORS rule for everything that has no rules of its own. Each has at most one `*`.
    pub cors_origins: Vec<String>,
    /// The region of buckets that were created without one. Any region is accepted in signatures.
    pub region: String,
    /// Whether checkpoint, tiles and entries of the ledger are served to anyone.
    pub ledger_public: bool,
    /// Whether S3 requests may be signed with Signature Version 2.
    pub signature_v2: bool,
    /// A file to which a line of JSON is appended for every request.
    pub access_log: Option<PathBuf>,
    /// How long a node without contact to a quorum serves stale reads to principals that are not administrators.
    pub revocation_bound: Duration,
    /// Time after which a copy or a completion sends the status 200 and keeps its connection alive.
    pub keep_alive_after: Duration,
    /// Time without a byte after which a request body counts as stalled.
    pub body_idle_timeout: Duration,
    /// Time that a connection may stay idle, and time that a client may take to send a request head.
    pub idle_timeout: Duration,
    /// Time that requests in flight get to finish at shutdown.
    pub drain_timeout: Duration,
    /// Connections served at once on the S3 port.
    pub connections_max: usize,
    /// Bytes of all request documents in memory, including their parsed form.
    pub documents_len_max: usize,
    /// Bytes of all large response bodies that wait for their clients; at least 8 MiB.
    pub sending_len_max: usize,
    /// What the status shows as `mesh`, for a node that has links to others.
    pub links: Option<LinksReport>,
    /// Issues tokens at a node of a cluster.
    pub tokens: Option<TokenIssuer>,
    /// Reaches the other groups, at a node of a cluster.
    pub groups: Option<OtherGroups>,
}

/// A node's connections to the other groups of its cluster.
#[derive(Clone)]
pub struct OtherGroups(pub Arc<dyn gateway::Groups>);

impl std::fmt::Debug for OtherGroups {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OtherGroups")
    }
}

impl PortsConfig {
    /// Defaults: plain HTTP on `s3`, no admin port, path-style addressing, region `us-east-1`.
    #[must_use]
    pub fn new(s3: SocketAddr) -> Self {
        Self {
            s3,
            admin: None,
            admin_tls: None,
            console: true,
            sign_on: None,
            tls: None,
            private_ca: None,
            domains: Vec::new(),
            endpoint: None,
            website: None,
            website_tls: None,
            website_domains: Vec::new(),
            trusted_proxies: TrustedProxies::default(),
            cors_origins: Vec::new(),
            region: "us-east-1".to_owned(),
            ledger_public: false,
            signature_v2: true,
            access_log: None,
            revocation_bound: REVOCATION_BOUND,
            keep_alive_after: KEEP_ALIVE_AFTER,
            body_idle_timeout: BODY_IDLE_TIMEOUT,
            idle_timeout: IDLE_TIMEOUT,
            drain_timeout: DRAIN_TIMEOUT,
            connections_max: CONNECTIONS_MAX,
            documents_len_max: DOCUMENTS_LEN_MAX,
            sending_len_max: SENDING_LEN_MAX,
            links: None,
            tokens: None,
            groups: None,
        }
    }
}
