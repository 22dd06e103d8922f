//! The ports of a stateless gateway: bound at start, served until shutdown, then drained.

use std::hash::{BuildHasher as _, RandomState};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bodies::direct::DirectVaults;
use futures::future::BoxFuture;
use s3wire::request::RequestIds;
use serving::limits::{CONNECTIONS_MAX, DRAIN_TIMEOUT, IDLE_TIMEOUT, admin_connections, client_connections};
use serving::{BindError, Certificates, Metrics, Port, Tls, listen};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::batches::Batches;
use crate::groups::Destinations;
use crate::load::{self, Load};
use crate::members::{Groups, Members};
use crate::routes::Routes;
use crate::state::{GatewayConfig, State};
use crate::transfer::Worker;
use crate::{admin, exchange};

/// A stateless gateway whose ports are bound.
pub struct Gateway {
    config: GatewayConfig,
    s3: (TcpListener, SocketAddr),
    admin: Option<(TcpListener, SocketAddr)>,
    tls: Option<Tls>,
    admin_tls: Option<Tls>,
    groups: Option<Arc<dyn Groups>>,
}

impl Gateway {
    /// Binds the ports and reads the TLS files.
    pub async fn bind(config: GatewayConfig) -> Result<Self, BindError> {
        let tls = config.tls.as_ref().map(Tls::load).transpose()?;
        let admin_tls = config.admin.and(config.admin_tls.as_ref()).map(Tls::load).transpose()?;
        let s3 = listen(config.s3).await?;
        let admin = match config.admin {
            Some(address) => Some(listen(address).await?),
            None => None,
        };
        Ok(Self { config, s3, admin, tls, admin_tls, groups: None })
    }

    /// Lets the gateway learn routes, and send requests straight to other groups. Otherwise its members pass them on.
    #[must_use]
    pub fn with_groups(self, groups: Arc<dyn Groups>) -> Self {
        Self { groups: Some(groups), ..self }
    }

    /// The bound S3 address and the bound admin address.
    #[must_use]
    pub fn addresses(&self) -> (SocketAddr, Option<SocketAddr>) {
        (self.s3.1, self.admin.as_ref().map(|(_, address)| *address))
    }

    /// Serves until `shutdown` resolves, then finishes the requests in flight.
    #[boxed]
    pub async fn run(self, members: Arc<dyn Members>, shutdown: BoxFuture<'static, ()>) {
        let (stop, stopped) = watch::channel(false);
        let load = Arc::new(Load::new(self.config.requests_max));
        let vaults =
            self.config.accesses_vaults.then(|| Arc::new(DirectVaults::new(self.config.vault_credentials.clone())));
        let worker = Worker::new(vaults.clone(), self.config.transfer_memory_len);
        let batches = Batches::new(Arc::default());
        let routes = self.groups.map(|groups| Routes::new(Destinations::new(groups, Arc::clone(&batches.counters))));
        let collector = admin::LoadCollector {
            load: Arc::clone(&load),
            members: Arc::clone(&members),
            batches: Arc::clone(&batches.counters),
            vaults,
        };
        let certificates =
            Certificates { s3: self.tls.clone(), admin: self.admin_tls.clone(), website: None, mesh: None };
        let metrics = Arc::new(Metrics::new(vec![Box::new(collector)]).with_certificates(certificates));
        let port = |name, listener, connections_max| Port {
            name,
            listener,
            connections_max,
            tls: None,
            drain: DRAIN_TIMEOUT,
            idle: IDLE_TIMEOUT,
            metrics: None,
        };
        let s3 = Port {
            tls: self.tls,
            metrics: Some(Arc::clone(&metrics)),
            ..port("s3", self.s3.0, client_connections(CONNECTIONS_MAX))
        };
        let ids = RequestIds::new(RandomState::new().hash_one(self.s3.1));
        let state = Arc::new(State {
            config: self.config,
            members,
            batches,
            routes,
            load,
            worker,
            ids,
            metrics,
            stopped: stopped.clone(),
        });
        // The admin port stays open while the S3 port drains, so that a liveness probe does not cut the drain short.
        let (stop_admin, admin_stopped) = watch::channel(false);
        let admin = async {
            if let Some((listener, _)) = self.admin {
                let service = admin::Admin(Arc::clone(&state));
                let port = Port { tls: self.admin_tls, ..port("admin", listener, admin_connections()) };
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
