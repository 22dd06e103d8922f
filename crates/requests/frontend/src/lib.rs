//! The ports of a node: S3 and the native API on one, health, metrics, status and the console on another. Also the ports for
//! websites and of a witness.
//!
//! This crate assembles `serving`, `access`, `s3` and `admin`. In a cluster of several groups, `routing` first finds the group for
//! a request. `pipeline` then takes it through these stages:
//!
//! 1. `access::auth` verifies the signature, or `s3::form` does for a browser upload.
//! 2. `s3wire::request` normalizes the head, and `documents` reads an XML or JSON body.
//! 3. s3s routes the request to `s3` or to the native routes of `admin`, which authorize it and run the operation.
//! 4. `response` and `cors` complete the response.
//!
//! Turn off the logs of s3s (`s3s=off` in a filter): it logs every refused request as an error.

// The future of a request nests too deeply for the default limit when the compiler checks that it is `Send`.
#![recursion_limit = "256"]

mod access_log;
mod config;
mod cors;
mod documents;
mod error_fields;
mod forwarded;
mod health;
mod hosts;
mod https;
#[doc(hidden)]
pub mod keep_alive;
pub mod limits;
mod minio_admin;
mod pipeline;
mod ports;
mod response;
#[doc(hidden)]
pub mod routing;
mod waiting;
mod website;
mod witness_port;

pub use access::sts::SignOnConfig;
pub use admin::{LinksReport, TokenIssuer, evaluate_layout};
pub use config::{OtherGroups, PortsConfig};
pub use forwarded::ForwardedRequests;
pub use https::{CA_PATH, NEWEST_CA_PATH};
pub use ports::Ports;
pub use s3wire::host::DomainError;
pub use serving::{BindError, CA_FILE, Fingerprint, PrivateCaConfig, Tls, TlsConfig, TrustedProxies};
pub use waiting::serve_while_waiting;
pub use witness_port::WitnessPort;
