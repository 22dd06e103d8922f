//! What a gateway is told when it is bound.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use node::{Node, NodeStatus};
use serde::Serialize;
use serde_json::Value;

use crate::limits;

/// What the status of a node shows of its links to others: asked whenever somebody asks for the status.
#[derive(Clone)]
pub struct LinksReport(Arc<dyn Fn() -> Value + Send + Sync>);

impl LinksReport {
    /// A report that is what `report` returns.
    #[must_use]
    pub fn from_fn(report: impl Fn() -> Value + Send + Sync + 'static) -> Self {
        Self(Arc::new(report))
    }

    pub(crate) fn read(&self) -> Value {
        (self.0)()
    }
}

impl fmt::Debug for LinksReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LinksReport(..)")
    }
}

/// Issues join and gateway tokens, which needs the cluster's CA. Returns the response document, or the reason for a refusal.
#[derive(Clone)]
pub struct TokenIssuer(pub Arc<IssueToken>);

type IssueToken = dyn Fn(&TokenRequest) -> Result<Value, Box<dyn std::error::Error + Send + Sync>> + Send + Sync;

impl fmt::Debug for TokenIssuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenIssuer(..)")
    }
}

/// The body of `POST /_entangle/v1/tokens`.
#[derive(Clone, Debug, Default, serde::Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TokenRequest {
    /// What the token is for.
    pub role: TokenRole,
    /// Days until it expires.
    pub days: Option<std::num::NonZeroU16>,
    /// The `host:port` that its holder contacts.
    pub address: Option<String>,
}

/// What a token is for.
#[derive(Clone, Copy, Debug, Default, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TokenRole {
    /// One node joins, and waits to be added.
    #[default]
    Node,
    /// One node joins and becomes a member.
    Member,
    /// Any number of gateways connect.
    Gateway,
}

/// The status as it is shown: the node's own, and its links where it has any.
#[derive(Serialize)]
pub(crate) struct Status {
    #[serde(flatten)]
    node: NodeStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    mesh: Option<Value>,
}

impl Status {
    pub(crate) fn of(node: &Node, links: Option<&LinksReport>) -> Self {
        Self { node: node.status(), mesh: links.map(LinksReport::read) }
    }
}

/// Settings of a gateway. [`GatewayConfig::new`] gives the defaults.
#[derive(Clone, Debug)]
pub struct GatewayConfig {
    /// Where S3 and the native routes are served.
    pub s3: SocketAddr,
    /// Where health, metrics, status and the console are served; `None`: nowhere.
    pub admin: Option<SocketAddr>,
    /// Serve the admin port over HTTPS.
    pub admin_tls: Option<TlsConfig>,
    /// Whether the admin port serves the web console.
    pub console: bool,
    /// Serve the S3 port over HTTPS.
    pub tls: Option<TlsConfig>,
    /// Domains whose subdomains name buckets (`bucket.s3.example.com`), without port.
    pub domains: Vec<String>,
    /// The region that `GetBucketLocation` answers. Any region is accepted in signatures.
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
    /// Time that a connection may stay open while nothing happens on it, or the head of a request take.
    pub idle_timeout: Duration,
    /// Time that requests in flight are given when the gateway stops.
    pub drain_timeout: Duration,
    /// Connections served at once on the S3 port.
    pub connections_max: usize,
    /// Bytes of all request documents in memory together, and of what is made of them.
    pub documents_len_max: usize,
    /// Bytes of all long bodies that were read to be sent and wait for their clients to take them; at least 8 MiB.
    pub sending_len_max: usize,
    /// What the status shows as `mesh`, for a node that has links to others.
    pub links: Option<LinksReport>,
    /// Issues tokens at a node of a cluster.
    pub tokens: Option<TokenIssuer>,
}

/// The PEM files of an HTTPS port. They are read again when they change.
#[derive(Clone, Debug)]
pub struct TlsConfig {
    /// The certificate and its chain.
    pub cert: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

impl GatewayConfig {
    /// Defaults: plain HTTP on `s3`, no admin port, path-style addressing, region `us-east-1`.
    #[must_use]
    pub fn new(s3: SocketAddr) -> Self {
        Self {
            s3,
            admin: None,
            admin_tls: None,
            console: true,
            tls: None,
            domains: Vec::new(),
            region: "us-east-1".to_owned(),
            ledger_public: false,
            signature_v2: true,
            access_log: None,
            revocation_bound: limits::REVOCATION_BOUND,
            keep_alive_after: limits::KEEP_ALIVE_AFTER,
            body_idle_timeout: limits::BODY_IDLE_TIMEOUT,
            idle_timeout: limits::IDLE_TIMEOUT,
            drain_timeout: limits::DRAIN_TIMEOUT,
            connections_max: limits::CONNECTIONS_MAX,
            documents_len_max: limits::DOCUMENTS_LEN_MAX,
            sending_len_max: limits::SENDING_LEN_MAX,
            links: None,
            tokens: None,
        }
    }
}
