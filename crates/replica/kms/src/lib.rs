//! A [`KeyService`] wraps small secrets under keys that never leave it (`docs/encryption.md#key-services`). [`seal`] protects a node's
//! keys directory with one.

mod aws;
mod call;
mod command;
mod endpoint;
mod recovery;
pub mod seal;
mod service;
mod transit;

pub use call::{Error, ErrorKind, KEY_NAME_LEN_MAX, WRAPPED_LEN_MAX, check_key_name};
pub use recovery::{RecoveryKey, RecoveryPublicKey};
pub use service::{Config, KeyService};
