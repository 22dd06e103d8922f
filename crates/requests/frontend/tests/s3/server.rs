//! A real node with its ports, in a temporary directory.
//!
//! With `ENTANGLE_TEST_GATEWAY` set, each node gets a gateway and the clients use that: `tests/gateways/suite.sh`.

use std::net::SocketAddr;

use frontend::{Ports, PortsConfig, TlsConfig};
use node::{Node, NodeConfig, Secret};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio_rustls::{TlsConnector, rustls};

use crate::client::{Client, Credentials};
use crate::gateway::{self, Link};

pub(crate) const ACCESS_KEY: &str = "AKTEST";
pub(crate) const SECRET_KEY: &str = "not-so-secret-after-all";

pub(crate) struct Server {
    pub(crate) node: Node,
    pub(crate) address: SocketAddr,
    pub(crate) admin: SocketAddr,
    pub(crate) website: Option<SocketAddr>,
    pub(crate) forwarded: frontend::ForwardedRequests,
    stop: oneshot::Sender<()>,
    served: JoinHandle<()>,
    tls: Option<TlsConnector>,
    _folder: Option<tempfile::TempDir>,
}

/// Uses a memory file system if there is one: these tests are about HTTP, not about the disk.
fn folder() -> tempfile::TempDir {
    let memory = std::path::Path::new("/dev/shm");
    if memory.is_dir()
        && let Ok(folder) = tempfile::tempdir_in(memory)
    {
        folder
    } else {
        tempfile::tempdir().unwrap()
    }
}

/// Writes a certificate for `localhost`, and returns its files and a client that trusts it.
pub(crate) fn certificate(directory: &std::path::Path) -> (TlsConfig, TlsConnector) {
    let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let files = TlsConfig { cert: directory.join("cert.pem"), key: directory.join("key.pem") };
    std::fs::write(&files.cert, made.cert.pem()).unwrap();
    std::fs::write(&files.key, made.signing_key.serialize_pem()).unwrap();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(made.cert.der().clone()).unwrap();
    let config = rustls::ClientConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    (files, TlsConnector::from(std::sync::Arc::new(config)))
}

impl Server {
    pub(crate) async fn start() -> Self {
        Self::start_with(|_| ()).await
    }

    pub(crate) async fn start_with(adjust: impl FnOnce(&mut PortsConfig)) -> Self {
        Self::start_with_key_service(None, adjust).await
    }

    pub(crate) async fn start_with_key_service(
        kms: Option<node::kms::KeyService>,
        adjust: impl FnOnce(&mut PortsConfig),
    ) -> Self {
        let folder = folder();
        let config = NodeConfig {
            kms,
            lifecycle_every: std::time::Duration::from_millis(50),
            storage: testkit::requests::config(&folder).storage,
            ..NodeConfig::new(folder.path().join("data"))
        };
        let node = Node::start(config).unwrap();
        node.put_access_key("", ACCESS_KEY, &Secret::new(SECRET_KEY.to_owned()), "tests").await.unwrap();
        let server = Self::before(node, adjust).await;
        Self { _folder: Some(folder), ..server }
    }

    /// A server that speaks HTTPS, and whose clients do.
    pub(crate) async fn start_secure() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (files, connector) = certificate(directory.path());
        Self { tls: Some(connector), ..Self::start_with(|config| config.tls = Some(files)).await }
    }

    /// Opens ports for a running node.
    pub(crate) async fn before(node: Node, adjust: impl FnOnce(&mut PortsConfig)) -> Self {
        let any: SocketAddr = ([127, 0, 0, 1], 0).into();
        let mut config = PortsConfig::new(any);
        config.admin = Some(any);
        adjust(&mut config);
        let (tls, trusted_proxies) = (config.tls.clone(), config.trusted_proxies.clone());
        let ports = Ports::bind(config, node.clone()).await.unwrap();
        let (mut address, admin) = (ports.s3_address(), ports.admin_address().unwrap());
        let (forwarded, website) = (ports.forwarded(), ports.website_address());
        let (stop, stopped) = oneshot::channel::<()>();
        let served = tokio::spawn(ports.run(Box::pin(async {
            let _ = stopped.await;
        })));
        if std::env::var_os("ENTANGLE_TEST_GATEWAY").is_some() {
            let config =
                ::gateway::GatewayConfig { tls, trusted_proxies, allows_administration: true, ..gateway::config() };
            address = gateway::start(config, &[Link::new(1, &forwarded)]).await.0;
        }
        Self { node, address, admin, website, forwarded, stop, served, tls: None, _folder: None }
    }

    /// A client with the server's key.
    pub(crate) fn client(&self) -> Client {
        Client::new(self.address, Credentials::new(ACCESS_KEY, SECRET_KEY)).with_tls(self.tls.clone())
    }

    /// A client, and a bucket `bkt` to use.
    pub(crate) async fn with_bucket() -> (Self, Client) {
        let server = Self::start().await;
        let client = server.client();
        client.put("/bkt").send().await.expect_status(200);
        (server, client)
    }

    pub(crate) async fn stop(self) {
        let node = self.node.clone();
        self.close().await;
        node.shutdown().await;
    }

    /// Closes the ports, and leaves the node running.
    pub(crate) async fn close(self) {
        self.stop.send(()).unwrap();
        self.served.await.unwrap();
    }
}
