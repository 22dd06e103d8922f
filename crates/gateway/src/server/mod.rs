//! The ports: bound at once, served until told to stop, then drained.

mod admin;
mod idle;
mod listen;
mod tls;
mod witness;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use node::Node;
use s3s::service::S3ServiceBuilder;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::access_log::AccessLog;
use crate::auth::{Authenticator, Unsigned};
use crate::body::Documents;
use crate::config::GatewayConfig;
use crate::console::Console;
use crate::context::RequestIds;
use crate::edge::{Edge, Pipeline};
use crate::host::{DomainError, Domains};
use crate::limits::ADMIN_CONNECTIONS_MAX;
use crate::metrics::Metrics;
use crate::names::Names;
use crate::native::NativeRoutes;
use crate::origins::Origins;
use crate::process_metrics::Certificates;
use crate::proxy::ForwardedRequests;
use crate::s3::{Door, Frontend};
use crate::sts::Sts;
use admin::Admin;
pub(crate) use admin::{answer, metrics_response};
pub(crate) use listen::Port;
pub(crate) use tls::Tls;
pub use witness::WitnessPort;

/// Why a gateway could not be bound. Each message says what to do next.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// Another process listens there.
    #[error("{address} is in use by another process; stop that one, or choose another address")]
    InUse {
        /// The address.
        address: SocketAddr,
    },
    /// The address cannot be listened on.
    #[error(
        "cannot listen on {address}: {source}; choose an address of this machine and a port that this user may use"
    )]
    Address {
        /// The address.
        address: SocketAddr,
        /// Why not.
        source: std::io::Error,
    },
    /// The certificate or the key cannot be used.
    #[error("{path}: {reason}; give PEM files with a certificate chain and its private key")]
    Tls {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The access log cannot be opened.
    #[error("cannot write the access log {path}: {source}; choose a file in a directory that this user may write to")]
    AccessLog {
        /// The file.
        path: PathBuf,
        /// Why not.
        source: std::io::Error,
    },
    /// A domain is none.
    #[error(transparent)]
    Domain(#[from] DomainError),
}

/// A bound gateway: clients may connect, and are served once it runs.
pub struct Gateway {
    config: GatewayConfig,
    node: Node,
    s3: TcpListener,
    s3_address: SocketAddr,
    admin: Option<(TcpListener, SocketAddr)>,
    tls: Option<Tls>,
    admin_tls: Option<Tls>,
    domains: Domains,
    forwarded: ForwardedRequests,
    access_log: Option<(AccessLog, std::thread::JoinHandle<()>)>,
}

impl std::fmt::Debug for Gateway {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gateway").field("s3", &self.s3_address).finish_non_exhaustive()
    }
}

impl Gateway {
    /// Binds the ports and reads the TLS files.
    pub async fn bind(config: GatewayConfig, node: Node) -> Result<Self, BindError> {
        let domains = Domains::new(&config)?;
        let tls = config.tls.as_ref().map(Tls::load).transpose()?;
        let admin_tls = config.admin.and(config.admin_tls.as_ref()).map(Tls::load).transpose()?;
        let (s3, s3_address) = listen(config.s3).await?;
        let admin = match config.admin {
            Some(address) => Some(listen(address).await?),
            None => None,
        };
        if tls.is_none() && !s3_address.ip().is_loopback() {
            tracing::warn!(
                address = %s3_address,
                "the S3 port is served without TLS to other machines: anyone on the network path can read the objects; give --s3-tls-cert and --s3-tls-key"
            );
        }
        let forwarded = ForwardedRequests::new(node.clone());
        let open = |path: &PathBuf| {
            AccessLog::open(path).map_err(|source| BindError::AccessLog { path: path.clone(), source })
        };
        let access_log = config.access_log.as_ref().map(open).transpose()?;
        Ok(Self { config, node, s3, s3_address, admin, tls, admin_tls, domains, forwarded, access_log })
    }

    /// Serves the requests of stateless gateways while this node's ports are served.
    #[must_use]
    pub fn forwarded(&self) -> ForwardedRequests {
        self.forwarded.clone()
    }

    /// Where the S3 port listens (the port that was chosen, if 0 was asked for).
    #[must_use]
    pub fn s3_address(&self) -> SocketAddr {
        self.s3_address
    }

    /// Where the admin port listens, if there is one.
    #[must_use]
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.admin.as_ref().map(|(_, address)| *address)
    }

    /// Serves until `shutdown` resolves; then takes no more connections, lets the requests in flight end
    /// within the drain time-out, and returns.
    pub async fn run(self, shutdown: impl Future<Output = ()> + Send) {
        let dropped = self.access_log.as_ref().map(|(log, _)| log.dropped.clone()).unwrap_or_default();
        let certificates =
            Certificates { s3: self.tls.clone(), admin: self.admin_tls.clone(), mesh: self.config.links.clone() };
        let metrics = Metrics::new(self.node.clone()).with_links(self.config.links.clone()).with_access_log(dropped);
        let metrics = Arc::new(metrics.with_certificates(certificates));
        let (stop, stopped) = watch::channel(false);
        let edge = self.edge(&metrics, stopped.clone());
        self.forwarded.start(edge.clone());
        let (forwarded, drain) = (self.forwarded, self.config.drain_timeout);
        let s3 = Port {
            name: "s3",
            listener: self.s3,
            connections_max: self.config.connections_max.min(self.node.memory().plan().connections),
            tls: self.tls,
            drain: self.config.drain_timeout,
            idle: self.config.idle_timeout,
            metrics: Some(Arc::clone(&metrics)),
        };
        let (has_tls, s3_port) = (self.admin_tls.is_some(), self.s3_address.port());
        let console = self.config.console.then(|| Console::new(edge.clone(), has_tls, s3_port));
        let admin = self.admin.map(|(listener, _)| {
            let port = Port {
                name: "admin",
                listener,
                connections_max: ADMIN_CONNECTIONS_MAX,
                tls: self.admin_tls,
                drain: self.config.drain_timeout,
                idle: self.config.idle_timeout,
                metrics: None,
            };
            port.serve(Admin::new(self.node.clone(), metrics, self.config.links.clone(), console), stopped.clone())
        });
        let serve_admin = async {
            if let Some(admin) = admin {
                admin.await;
            }
        };
        let told = async move {
            shutdown.await;
            tracing::info!("the gateway is stopping");
            stop.send_replace(true);
            forwarded.drain(drain).await;
        };
        tokio::join!(s3.serve(edge, stopped), serve_admin, told);
        if let Some((log, writer)) = self.access_log {
            // `close` reports its own failure.
            let _ = tokio::task::spawn_blocking(move || log.close(writer)).await;
        }
    }

    fn edge(&self, metrics: &Arc<Metrics>, stopped: watch::Receiver<bool>) -> Edge {
        let frontend = Frontend::new(self.node.clone(), &self.config);
        let (domains, config) = (self.domains.clone(), &self.config);
        let operations = || {
            let mut builder = S3ServiceBuilder::new(frontend.clone());
            builder.set_auth(Unsigned);
            builder.set_access(Door(frontend.clone()));
            builder.set_validation(Names);
            builder
        };
        let objects = operations().build();
        let routes = NativeRoutes::new(frontend.clone(), objects, domains, config, stopped);
        let origins = Origins::new(frontend.clone(), self.domains.clone());
        let mut builder = operations();
        builder.set_host(self.domains.clone());
        builder.set_route(routes);
        let mut seed = [0; 8];
        // Ids need not be secret: without randomness they start where the clock stands.
        if aws_lc_rs::rand::fill(&mut seed).is_err() {
            let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
            seed = now.as_micros().to_le_bytes()[..8].try_into().unwrap_or_default();
        }
        let ids = RequestIds::new(u64::from_le_bytes(seed));
        Edge(Arc::new(Pipeline {
            authenticator: Authenticator::new(frontend.identities.clone(), config.signature_v2),
            sts: Sts::new(self.node.clone(), frontend.identities.clone()),
            access_log: self.access_log.as_ref().map(|(log, _)| log.clone()),
            documents: Documents::new(
                config.body_idle_timeout,
                config.documents_len_max.min(self.node.memory().plan().documents_len),
            ),
            domains: self.domains.clone(),
            service: builder.build(),
            frontend,
            origins,
            ids,
            metrics: Arc::clone(metrics),
            keep_alive_after: config.keep_alive_after,
        }))
    }
}

pub(crate) async fn listen(address: SocketAddr) -> Result<(TcpListener, SocketAddr), BindError> {
    let failed = |source: std::io::Error| match source.kind() {
        std::io::ErrorKind::AddrInUse => BindError::InUse { address },
        _ => BindError::Address { address, source },
    };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    let bound = listener.local_addr().map_err(failed)?;
    Ok((listener, bound))
}
