//! The native API, the admin port and the web console of a node.
//!
//! `native` serves the data and administration routes under `/_entangle/v1/` on the S3 port (`docs/native.md`). `port` serves health,
//! metrics and status on the admin port, and `console` the web console there.

mod backup_key;
mod console;
mod documents;
mod groups;
mod host;
pub mod limits;
mod metrics;
mod native;
mod plan;
mod port;
mod status;
mod tokens;

pub use console::{Console, Relay, S3Port};
pub use host::{BoundPort, HostReport};
pub use metrics::node_metrics;
pub use native::{DetachedChanges, NativeRoutes, rewrite_object_request};
pub use plan::evaluate_layout;
pub use port::AdminService;
pub use status::LinksReport;
pub use tokens::TokenIssuer;
