//! A node's S3, admin and website ports: bound at start, served until shutdown, then drained.

use std::hash::{BuildHasher as _, RandomState};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use access::Authorizer;
use access::auth::Authenticator;
use access::sts::{SignOn, Sts};
use admin::{AdminService, BoundPort, Console, HostReport, NativeRoutes, S3Port, node_metrics};
use async_recursion::async_recursion as boxed;
use futures::future::{BoxFuture, OptionFuture};
use node::Node;
use s3::{S3Api, S3Config};
use s3s::Body;
use s3wire::body::RequestBody;
use s3wire::host::Domains;
use s3wire::request::RequestIds;
use serving::limits::{admin_connections, client_connections};
use serving::{BindError, Certificates, Metrics, Port, PrivateCa, Tls, listen};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::access_log::AccessLog;
use crate::config::PortsConfig;
use crate::cors::CorsHandler;
use crate::documents::Documents;
use crate::forwarded::ForwardedRequests;
use crate::https::Https;
use crate::limits::WEBSITE_CONNECTIONS_DIVISOR;
use crate::pipeline::{Pipeline, PipelineService};
use crate::routing::{ClientService, ForwardedCounts, RouterService, Sender, WebsiteRouter};
use crate::website::WebsiteService;

/// The bound ports of a node. Clients can connect, and are served once [`Ports::run`] is called.
pub struct Ports {
    config: PortsConfig,
    node: Node,
    s3: TcpListener,
    s3_address: SocketAddr,
    admin: Option<(TcpListener, SocketAddr)>,
    website: Option<WebsitePort>,
    tls: Option<Tls>,
    admin_tls: Option<Tls>,
    ca: Option<Arc<PrivateCa>>,
    domains: Domains,
    forwarded: ForwardedRequests,
    access_log: Option<(AccessLog, std::thread::JoinHandle<()>)>,
}

/// The bound website port.
struct WebsitePort {
    listener: TcpListener,
    address: SocketAddr,
    tls: Option<Tls>,
    domains: Domains,
}

impl WebsitePort {
    async fn bind(config: &PortsConfig) -> Result<Option<Self>, BindError> {
        let Some(address) = config.website else { return Ok(None) };
        // Browsers resolve the subdomains of `localhost` themselves, so a first site needs no DNS.
        let domains = [&config.website_domains[..], &["localhost".to_owned()]].concat();
        let domains = Domains::new(&domains).map_err(|error| BindError::Domain(error.into()))?;
        let tls = config.website_tls.as_ref().map(Tls::load).transpose()?;
        let (listener, address) = listen(address).await?;
        Ok(Some(Self { listener, address, tls, domains }))
    }

    /// Serves with the timeouts of the S3 port, and with a part of its limit on connections.
    fn serve(
        self,
        s3: &Port,
        router: RouterService,
        stopped: watch::Receiver<bool>,
    ) -> impl Future<Output = ()> + use<> {
        let local = WebsiteService { domains: Arc::new(self.domains), is_secure: self.tls.is_some() };
        let service = WebsiteRouter { router, local };
        let port = Port {
            name: "website",
            listener: self.listener,
            connections_max: s3.connections_max.div_ceil(WEBSITE_CONNECTIONS_DIVISOR),
            tls: self.tls,
            drain: s3.drain,
            idle: s3.idle,
            metrics: s3.metrics.clone(),
        };
        port.serve(service, stopped)
    }
}

impl std::fmt::Debug for Ports {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Ports").field("s3", &self.s3_address).finish_non_exhaustive()
    }
}

impl Ports {
    /// Binds the ports, and reads or issues their certificates.
    #[boxed]
    pub async fn bind(config: PortsConfig, node: Node) -> Result<Self, BindError> {
        let domains = Domains::new(&config.domains).map_err(|error| BindError::Domain(error.into()))?;
        let https = Https::open(&config, &node)?;
        let tls = https.tls(config.tls.as_ref())?;
        let admin_tls = if config.admin.is_some() { https.tls(config.admin_tls.as_ref())? } else { None };
        let (s3, s3_address) = listen(config.s3).await?;
        let admin = match config.admin {
            Some(address) => Some(listen(address).await?),
            None => None,
        };
        let website = WebsitePort::bind(&config).await?;
        if tls.is_none() && !s3_address.ip().is_loopback() {
            tracing::warn!(
                address = %s3_address,
                "the S3 port is served without TLS to other machines: anyone on the network path can read the objects; give --s3-tls-cert and --s3-tls-key, or --private-ca"
            );
        }
        let forwarded = ForwardedRequests::new(node.clone());
        let open = |path: &PathBuf| {
            AccessLog::open(path).map_err(|source| BindError::AccessLog { path: path.clone(), source })
        };
        let access_log = config.access_log.as_ref().map(open).transpose()?;
        let ca = https.ca;
        Ok(Self { config, node, s3, s3_address, admin, website, tls, admin_tls, ca, domains, forwarded, access_log })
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

    /// Where the website port listens, if there is one.
    #[must_use]
    pub fn website_address(&self) -> Option<SocketAddr> {
        self.website.as_ref().map(|website| website.address)
    }

    /// Serves until `shutdown` resolves. Then stops accepting connections, and gives requests in flight the drain timeout to finish.
    #[boxed]
    pub async fn run(self, shutdown: BoxFuture<'static, ()>) {
        let dropped = self.access_log.as_ref().map(|(log, _)| log.dropped.clone()).unwrap_or_default();
        let mesh = self.config.links.clone().map(|links| Box::new(move || links.certificate_expires_s()) as _);
        let website = self.website.as_ref().and_then(|website| website.tls.clone());
        let certificates = Certificates { s3: self.tls.clone(), admin: self.admin_tls.clone(), website, mesh };
        let metrics = node_metrics(self.node.clone(), self.config.links.clone()).with_access_log(dropped);
        let counts = ForwardedCounts::new(self.node.clone());
        let metrics = Arc::new(metrics.with_certificates(certificates).with_collector(counts.clone()));
        // Weak, because the metrics hold the node.
        let counted = Arc::downgrade(&metrics);
        self.node.count_requests_with(move || Some(counted.upgrade()?.requests_in_flight()));
        let (stop, stopped) = watch::channel(false);
        let connections_max =
            client_connections(self.config.connections_max.min(self.node.memory().plan().connections));
        let (pipeline, groups) =
            (self.pipeline(&metrics, stopped.clone(), connections_max), self.config.groups.clone());
        let service = RouterService::new(pipeline.clone(), groups.map(|groups| groups.0), counts);
        let console = self.config.console.then(|| self.console(&pipeline.0, &service));
        drop(pipeline);
        self.forwarded.start(service.clone());
        let (forwarded, drain) = (self.forwarded, self.config.drain_timeout);
        let s3 = Port {
            name: "s3",
            listener: self.s3,
            connections_max,
            tls: self.tls,
            drain: self.config.drain_timeout,
            idle: self.config.idle_timeout,
            metrics: Some(Arc::clone(&metrics)),
        };
        let website = OptionFuture::from(self.website.map(|port| port.serve(&s3, service.clone(), stopped.clone())));
        let admin = self.admin.map(|(listener, _)| {
            let port = Port {
                name: "admin",
                listener,
                connections_max: admin_connections(),
                tls: self.admin_tls,
                drain: self.config.drain_timeout,
                idle: self.config.idle_timeout,
                metrics: None,
            };
            port.serve(
                AdminService::new(self.node.clone(), metrics, self.config.links.clone(), console).with_ca(self.ca),
                stopped.clone(),
            )
        });
        let serve_admin = async {
            if let Some(admin) = admin {
                admin.await;
            }
        };
        let wait = async move {
            shutdown.await;
            tracing::info!("the ports are draining");
            stop.send_replace(true);
            forwarded.drain(drain).await;
        };
        let serve_s3 = s3.serve_per_connection(move |peer| ClientService { router: service.clone(), peer }, stopped);
        tokio::join!(serve_s3, serve_admin, website, wait);
        if let Some((log, writer)) = self.access_log {
            // `close` reports its own failure.
            let _ = tokio::task::spawn_blocking(move || log.close(writer)).await;
        }
    }

    fn pipeline(
        &self,
        metrics: &Arc<Metrics>,
        stopped: watch::Receiver<bool>,
        connections_max: usize,
    ) -> PipelineService {
        let (node, config) = (&self.node, &self.config);
        let authorizer = Authorizer::new(node.clone(), config.revocation_bound, connections_max);
        let s3_config = S3Config {
            region: config.region.clone(),
            body_idle_timeout: config.body_idle_timeout,
            sending_len_max: config.sending_len_max,
        };
        let s3 = S3Api::new(node.clone(), authorizer.clone(), &s3_config);
        let mut builder = s3.service_builder();
        builder.set_host(self.domains.clone());
        builder.set_route(NativeRoutes {
            node: node.clone(),
            authorizer: authorizer.clone(),
            changes: admin::DetachedChanges::default(),
            transactions: Arc::new(s3.clone()),
            domains: self.domains.clone(),
            ledger_public: config.ledger_public,
            links: config.links.clone(),
            host: HostReport::new(node, self.bound_ports()),
            tokens: config.tokens.clone(),
            stopped: stopped.clone(),
        });
        let documents_len_max = config.documents_len_max.min(node.memory().plan().documents_len);
        PipelineService(Arc::new(Pipeline {
            node: node.clone(),
            authenticator: Authenticator::new(authorizer.identities.clone(), config.signature_v2),
            changes: admin::DetachedChanges::default(),
            sts: Sts::new(node.clone(), authorizer.identities.clone()),
            access_log: self.access_log.as_ref().map(|(log, _)| log.clone()),
            documents: Documents::new(config.body_idle_timeout, documents_len_max),
            domains: self.domains.clone(),
            s3: s3.clone(),
            service: builder.build(),
            identities: authorizer.identities.clone(),
            authorizer: authorizer.clone(),
            cors: CorsHandler::new(node.clone(), authorizer, self.domains.clone(), &config.cors_origins),
            trusted_proxies: config.trusted_proxies.clone(),
            ids: RequestIds::new(RandomState::new().hash_one(self.s3_address)),
            metrics: Arc::clone(metrics),
            owner_id: s3.owner_id().to_owned(),
            is_secure: self.tls.is_some(),
            ca: self.ca.clone(),
            body_idle: config.body_idle_timeout,
            keep_alive_after: config.keep_alive_after,
            stopped,
        }))
    }

    fn bound_ports(&self) -> Vec<BoundPort> {
        let website_tls = self.website.as_ref().and_then(|website| website.tls.clone());
        [
            ("s3", Some(self.s3_address), self.tls.clone()),
            ("admin", self.admin_address(), self.admin_tls.clone()),
            ("website", self.website_address(), website_tls),
        ]
        .into_iter()
        .filter_map(|(name, address, tls)| Some(BoundPort { name, address: address?, tls }))
        .collect()
    }

    fn console(&self, pipeline: &Pipeline, service: &RouterService) -> Console {
        let relayed = service.clone();
        let s3 = S3Port {
            service: Arc::new(move |request| {
                let (request, relayed) = (request.map(RequestBody::Streamed), relayed.clone());
                Box::pin(
                    async move { relayed.respond(request, Sender::Client, None).await.map(Body::http_body_unsync) },
                )
            }),
            authenticator: pipeline.authenticator.clone(),
            identities: pipeline.identities.clone(),
            region: self.config.region.clone(),
            endpoint: self.config.endpoint.clone(),
            port: self.s3_address.port(),
            has_tls: self.tls.is_some(),
        };
        let sign_on = self.config.sign_on.clone().map(|config| SignOn::new(self.node.clone(), config));
        Console::new(self.node.clone(), s3, self.admin_tls.is_some(), sign_on)
    }
}
