//! The stateless gateway role: accepts S3 clients, and forwards each request to a member on a stream of its own.
//! The module `delegation` handles the large bodies that members leave to the gateway.
//!
//! | part | file |
//! | --- | --- |
//! | one request: admission, failover, the response | `exchange.rs` |
//! | request bodies that can be sent again | `replay.rs` |
//! | admission and the load figures for autoscaling | `load.rs` |
//! | the admin port | `admin.rs` |
//! | the member's end of a stream | `member.rs` |

mod admin;
mod exchange;
mod load;
mod member;
mod replay;

use std::hash::{BuildHasher as _, RandomState};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use node::grant::DirectVaults;
use serde::Serialize;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::config::TlsConfig;
use crate::context::RequestIds;
use crate::delegation::Worker;
use crate::limits::{ADMIN_CONNECTIONS_MAX, CONNECTIONS_MAX, DRAIN_TIMEOUT, IDLE_TIMEOUT};
use crate::metrics::Metrics;
use crate::process_metrics::Certificates;
use crate::server::{BindError, Port, Tls, listen};
use load::Load;
pub(crate) use member::Forwarded;
pub use member::ForwardedRequests;

/// A byte stream between a gateway and a member.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Duplex for T {}

/// The members that a gateway is connected to.
#[async_trait::async_trait]
pub trait Members: Send + Sync + 'static {
    /// Opens a stream to the best ready member that is not in `tried`, and returns it with the member's replica number.
    async fn open(&self, tried: &[u32]) -> Option<(u32, Box<dyn Duplex>)>;

    /// Opens a stream to this member, ready or not.
    async fn open_to(&self, replica: u32) -> Option<Box<dyn Duplex>>;

    /// The state of each connected member.
    fn status(&self) -> Vec<MemberStatus>;
}

/// A member as a gateway sees it.
#[derive(Clone, Debug, Serialize)]
pub struct MemberStatus {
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
    /// The round-trip time in microseconds.
    pub round_trip_us: u64,
}

/// The settings of a stateless gateway.
#[derive(Clone, Debug)]
pub struct ProxyConfig {
    /// Where S3 and the native data routes are served.
    pub s3: SocketAddr,
    /// Where health, metrics and status are served.
    pub admin: Option<SocketAddr>,
    /// Serve the admin port over HTTPS.
    pub admin_tls: Option<TlsConfig>,
    /// Serve the S3 port over HTTPS.
    pub tls: Option<TlsConfig>,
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

/// A stateless gateway whose ports are bound.
pub struct Proxy {
    config: ProxyConfig,
    s3: (TcpListener, SocketAddr),
    admin: Option<(TcpListener, SocketAddr)>,
    tls: Option<Tls>,
    admin_tls: Option<Tls>,
}

/// What the requests of a gateway share.
struct State {
    config: ProxyConfig,
    members: Arc<dyn Members>,
    load: Arc<Load>,
    worker: Worker,
    /// For the errors that the gateway makes itself.
    ids: RequestIds,
    metrics: Arc<Metrics>,
    stopped: watch::Receiver<bool>,
}

impl Proxy {
    /// Binds the ports and reads the TLS files.
    pub async fn bind(config: ProxyConfig) -> Result<Self, BindError> {
        let tls = config.tls.as_ref().map(Tls::load).transpose()?;
        let admin_tls = config.admin.and(config.admin_tls.as_ref()).map(Tls::load).transpose()?;
        let s3 = listen(config.s3).await?;
        let admin = match config.admin {
            Some(address) => Some(listen(address).await?),
            None => None,
        };
        Ok(Self { config, s3, admin, tls, admin_tls })
    }

    /// The bound S3 address and the bound admin address.
    #[must_use]
    pub fn addresses(&self) -> (SocketAddr, Option<SocketAddr>) {
        (self.s3.1, self.admin.as_ref().map(|(_, address)| *address))
    }

    /// Serves until `shutdown` resolves, then finishes the requests in flight.
    pub async fn run(self, members: Arc<dyn Members>, shutdown: impl Future<Output = ()> + Send) {
        let (stop, stopped) = watch::channel(false);
        let load = Arc::new(Load::new(self.config.requests_max));
        let vaults =
            self.config.accesses_vaults.then(|| Arc::new(DirectVaults::new(self.config.vault_credentials.clone())));
        let worker = Worker::new(vaults.clone(), self.config.transfer_memory_len);
        let collector = admin::LoadCollector { load: Arc::clone(&load), members: Arc::clone(&members), vaults };
        let certificates = Certificates { s3: self.tls.clone(), admin: self.admin_tls.clone(), mesh: None };
        let metrics = Arc::new(Metrics::with_collector(Box::new(collector)).with_certificates(certificates));
        let port = |name, listener, connections_max| Port {
            name,
            listener,
            connections_max,
            tls: None,
            drain: DRAIN_TIMEOUT,
            idle: IDLE_TIMEOUT,
            metrics: None,
        };
        let s3 = Port { tls: self.tls, metrics: Some(Arc::clone(&metrics)), ..port("s3", self.s3.0, CONNECTIONS_MAX) };
        let ids = RequestIds::new(RandomState::new().hash_one(self.s3.1));
        let state =
            Arc::new(State { config: self.config, members, load, worker, ids, metrics, stopped: stopped.clone() });
        // The admin port stays open while the S3 port drains, so that a liveness probe does not cut the drain short.
        let (stop_admin, admin_stopped) = watch::channel(false);
        let admin = async {
            if let Some((listener, _)) = self.admin {
                let service = admin::Admin(Arc::clone(&state));
                let port = Port { tls: self.admin_tls, ..port("admin", listener, ADMIN_CONNECTIONS_MAX) };
                port.serve(service, admin_stopped).await;
            }
        };
        let serve = async {
            tokio::select! {
                () = s3.serve(exchange::Forward(Arc::clone(&state)), stopped) => {}
                () = sample(&state.load) => {}
            }
            stop_admin.send_replace(true);
        };
        let wait = async {
            shutdown.await;
            stop.send_replace(true);
        };
        tokio::join!(serve, admin, wait);
    }
}

async fn sample(load: &Load) {
    let mut ticks = tokio::time::interval(Duration::from_millis(load::SAMPLE_INTERVAL_MS));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        load.sample();
    }
}
