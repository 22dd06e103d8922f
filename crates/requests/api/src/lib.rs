//! The JSON documents of the native and admin API (`docs/native.md`), shared by the server and its clients.
//!
//! Clients and nodes of different releases talk to each other, so the types follow these rules:
//!
//! - A field that every release sends is required. A response without `ready` or `lost` is an error.
//! - A field that an older release lacks is an `Option`, and its comment names the release that added it.
//! - A released struct gains no field unless it is `#[non_exhaustive]`, because programs build it with a literal. A new
//!   JSON field goes into a new `#[non_exhaustive]` struct, which holds the released one with `#[serde(flatten)]`.
//! - Responses may have unknown fields, and their enums keep unknown values in a variant `Other`.
//! - A released enum gains no variant, because programs match on it exhaustively.
//! - Requests refuse unknown fields, so that an older node never ignores a limit. A new field of a request is
//!   therefore sent only when it is set.
//!
//! Nodes are named by their replica number in responses, and by number or name in requests. Times are Unix time.

#[macro_use]
mod open_enum;

pub mod audit;
pub mod autopilot;
pub mod backups;
pub mod buckets;
pub mod check;
pub mod cluster;
pub mod disks;
pub mod gateway;
pub mod groups;
pub mod health;
pub mod host;
pub mod identity;
pub mod import;
pub mod jobs;
pub mod kms;
pub mod ledger;
pub mod mesh;
pub mod moves;
pub mod objects;
pub mod plan;
pub mod replication;
pub mod revivals;
pub mod seal;
pub mod snapshots;
pub mod status;
pub mod storage;
pub mod targets;
pub mod timeline;
pub mod tokens;
pub mod transaction;

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize};

/// A secret key or a token. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// Distinguishes a field that is `null`, `Some(None)`, from one that is absent.
fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Option<T>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}
