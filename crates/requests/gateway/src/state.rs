//! The settings of a gateway, and the state that its requests share.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use s3wire::request::RequestIds;
use serving::{Metrics, TlsConfig, TrustedProxies};
use tokio::sync::watch;

use crate::batches::Batches;
use crate::load::Load;
use crate::members::Members;
use crate::routes::Routes;
use crate::transfer::Worker;

/// The settings of a stateless gateway.
#[derive(Clone, Debug)]
pub struct GatewayConfig {
    /// Where S3 and the native data routes are served.
    pub s3: SocketAddr,
    /// Where health, metrics and status are served.
    pub admin: Option<SocketAddr>,
    /// Serve the admin port over HTTPS.
    pub admin_tls: Option<TlsConfig>,
    /// Serve the S3 port over HTTPS.
    pub tls: Option<TlsConfig>,
    /// The reverse proxies that may name the client and its scheme.
    pub trusted_proxies: TrustedProxies,
    /// Requests that are forwarded at once. Others wait.
    pub requests_max: usize,
    /// Whether members accept administrative requests from this gateway.
    pub allows_administration: bool,
    /// Whether this gateway reads and writes external vaults itself.
    pub accesses_vaults: bool,
    /// The directory of the vaults' credentials files.
    pub vault_credentials: Option<PathBuf>,
    /// Bytes of memory for the bodies that are being transferred.
    pub transfer_memory_len: usize,
}

/// What the requests of a gateway share.
pub(crate) struct State {
    pub(crate) config: GatewayConfig,
    pub(crate) members: Arc<dyn Members>,
    pub(crate) batches: Batches,
    /// `None` if the gateway cannot reach other groups.
    pub(crate) routes: Option<Routes>,
    pub(crate) load: Arc<Load>,
    pub(crate) worker: Worker,
    /// For the errors that the gateway makes itself.
    pub(crate) ids: RequestIds,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) stopped: watch::Receiver<bool>,
}
