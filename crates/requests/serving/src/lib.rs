//! HTTP serving: a bounded number of HTTP/1.1 and HTTP/2 connections on a port, with TLS, idle timeouts, draining and metrics.
//!
//! This crate knows nothing of S3 requests or of a node. Members, stateless gateways and witnesses all serve their ports with it.

mod bind;
mod fingerprint;
mod idle;
pub mod limits;
mod metrics;
mod peer;
mod port;
mod private_ca;
mod process_metrics;
mod proxies;
mod response;
mod spelling;
mod tls;

pub use bind::{BindError, listen};
pub use fingerprint::{Fingerprint, FingerprintError};
pub use metrics::{Completed, InFlight, Metrics};
pub use peer::Peer;
pub use port::Port;
pub use private_ca::{CA_FILE, CaError, PrivateCa, PrivateCaConfig};
pub use process_metrics::Certificates;
pub use proxies::{ProxyError, TrustedProxies};
pub use response::{metrics_response, plain_response};
#[doc(hidden)]
pub use spelling::fuzz_head;
pub use tls::{Tls, TlsConfig};
