//! Runs an Entangle node inside any program: what `entangle serve` does, without flags, signals or terminal output.
//!
//! [`Server::start`] opens the data directory, binds the mesh endpoint if the node belongs to a cluster, and serves S3.
//! Whether it belongs to one is stored in its keys directory, by [`cluster::bootstrap`] for the first node and by
//! [`cluster::join`] for the others. `tests/server.rs` builds a cluster this way.

// The future of a request nests too deeply for the default limit when the compiler checks that it is `Send`.
#![recursion_limit = "256"]

pub mod backups;
mod buckets;
pub mod cluster;
pub mod credentials;
pub mod key_recovery;
pub mod seal;
pub mod witness;

mod config;
mod error;
pub mod gateways;
mod policy;
mod rescued;
mod root_key;
mod server;

pub use catalog::is_bucket_name;
pub use cluster::QkdConfig;
pub use config::{MeshConfig, ServerConfig};
pub use error::{ServerError, Stopped};
pub use policy::POLICY_FILE;
pub use root_key::RootKey;
pub use server::Server;
