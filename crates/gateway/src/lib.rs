//! The door of a node: S3 and the native routes on one port, health, metrics and status on another. And the port of a witness, which
//! belongs to no node.
//!
//! S3 is parsed and serialized by the `s3s` crate, whose types stay inside this one. `edge` takes each request through these stages:
//! `auth` verifies the signature (`form` does so for browser uploads), `request` normalizes the head and the document, s3s routes,
//! `access` authorizes, `s3` or `native` runs the operation with the payload from `body`, and `response` and `origins` complete the
//! response. `sts` issues temporary credentials. `docs/s3.md` is the reference. `console` serves the web console on
//! the admin port, and passes its requests to `edge`.
//!
//! Traces of the crate `s3s` should be turned off (`s3s=off` in a filter): it logs every refused request as
//! an error.

mod access;
mod access_log;
mod auth;
mod autopilot_metrics;
mod body;
mod config;
mod console;
mod context;
mod delegation;
mod edge;
mod error;
mod form;
pub mod fuzz;
mod health;
mod health_metrics;
mod host;
mod keep_alive;
pub mod limits;
mod link_metrics;
mod metrics;
mod names;
mod native;
mod origins;
mod preflight;
mod process_metrics;
pub mod proxy;
mod request;
mod response;
mod s3;
mod server;
mod sts;
mod time_metrics;
mod usage_metrics;

pub use config::{GatewayConfig, LinksReport, TlsConfig, TokenIssuer, TokenRequest, TokenRole};
pub use host::DomainError;
pub use server::{BindError, Gateway, WitnessPort};
