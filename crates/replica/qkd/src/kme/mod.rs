//! A simulated QKD network behind the API of ETSI GS QKD 014, for development and tests.
//!
//! Every SAE has a site with a KME, and every pair of sites has a fibre that runs [`crate::e91`]. One port serves all
//! KMEs: the client certificate selects the site. The keys are pseudo-random numbers in the memory of one process, and
//! every response marks them as simulated.

mod api;
mod certificates;
mod network;
mod pool;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use types::limits::{QKD_CONNECTIONS_MAX, QKD_SITES_MAX};

pub use certificates::{CertificateError, Files};

use crate::e91::{Channel, ChannelError};
use network::Network;

/// How long a client may take for its handshake, for the head of a request, and for its body.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);

/// What to simulate.
#[derive(Debug, Clone)]
pub struct Config {
    /// The address of the HTTPS port.
    pub listen: SocketAddr,
    /// Where the CA and the certificates of the SAEs are kept. Missing ones are created.
    pub directory: PathBuf,
    /// The IDs of the SAEs, each a DNS label in lower case.
    pub saes: Vec<String>,
    /// Names and addresses for the server's certificate, besides those of loopback and of `listen`.
    pub hosts: Vec<String>,
    /// The initial parameters of every fibre.
    pub channel: Channel,
}

/// The simulator cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// There are too few or too many SAEs.
    #[error("name 2 to {QKD_SITES_MAX} different SAEs")]
    SaeCount,
    /// An SAE ID is not a DNS label.
    #[error("{0:?} cannot be an SAE ID; use 1 to 63 lower-case letters, digits and inner hyphens")]
    SaeId(String),
    /// A parameter of the fibre is out of range.
    #[error(transparent)]
    Channel(#[from] ChannelError),
    /// The certificates cannot be read or created.
    #[error(transparent)]
    Certificates(#[from] CertificateError),
    /// The port cannot be bound.
    #[error("cannot listen on {0}: {1}")]
    Bind(SocketAddr, #[source] std::io::Error),
}

/// A simulator whose port is bound.
pub struct Simulator {
    listener: TcpListener,
    address: SocketAddr,
    acceptor: TlsAcceptor,
    network: Arc<Network>,
}

impl Simulator {
    /// Prepares the certificates and binds the port.
    ///
    /// # Errors
    /// When the configuration is invalid, or the directory or the port cannot be used.
    #[boxed]
    pub async fn bind(config: &Config) -> Result<Self, StartError> {
        let saes: BTreeSet<&str> = config.saes.iter().map(String::as_str).collect();
        if let Some(bad) = saes.iter().find(|sae| !is_label(sae)) {
            return Err(StartError::SaeId((*bad).to_owned()));
        }
        if !(2..=QKD_SITES_MAX).contains(&saes.len()) {
            return Err(StartError::SaeCount);
        }
        config.channel.check()?;
        let not_bound = |error| StartError::Bind(config.listen, error);
        let listener = TcpListener::bind(config.listen).await.map_err(not_bound)?;
        let address = listener.local_addr().map_err(not_bound)?;
        let acceptor = Arc::new(certificates::prepare(config)?).into();
        Ok(Self { listener, address, acceptor, network: Arc::new(Network::new(&saes, config.channel)) })
    }

    /// The address of the HTTPS port.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Generates keys and serves them until the future is dropped.
    #[boxed]
    pub async fn run(self) -> Infallible {
        let mut tasks = JoinSet::new();
        tasks.spawn(self.network.clone().generate());
        loop {
            tokio::select! {
                _ = tasks.join_next() => {}
                accepted = self.listener.accept(), if tasks.len() <= QKD_CONNECTIONS_MAX => match accepted {
                    Ok((stream, _)) => drop(tasks.spawn(serve(stream, self.acceptor.clone(), self.network.clone()))),
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept a connection");
                        tokio::time::sleep(Duration::from_millis(100)).await;
                    }
                },
            }
        }
    }
}

async fn serve(stream: TcpStream, acceptor: TlsAcceptor, network: Arc<Network>) {
    let _ = stream.set_nodelay(true);
    let stream = match tokio::time::timeout(CLIENT_TIMEOUT, acceptor.accept(stream)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return tracing::info!(%error, "a TLS handshake failed"),
        Err(_) => return,
    };
    let caller = stream.get_ref().1.peer_certificates().and_then(certificates::sae_of).unwrap_or_default();
    let (network, caller) = (&*network, caller.as_str());
    let service =
        service_fn(move |request| async move { Ok::<_, Infallible>(api::respond(network, caller, request).await) });
    let mut http = hyper::server::conn::http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(CLIENT_TIMEOUT);
    // A connection that breaks concerns only its client.
    let _ = http.serve_connection(TokioIo::new(stream), service).await;
}

fn is_label(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=63).contains(&text.len()) && text.bytes().all(is_allowed) && !text.starts_with('-') && !text.ends_with('-')
}
