//! A node's membership in a cluster: created by [`bootstrap()`] or [`join()`], stored in the keys directory, and served
//! by a mesh endpoint while the node runs.
//!
//! | part | file |
//! | --- | --- |
//! | `cluster.toml`: what the node knows of its cluster | `record.rs` |
//! | the first node | `bootstrap.rs` |
//! | join and gateway tokens | `tokens.rs` |
//! | the joining node's side of a join | `join.rs` |
//! | the cluster's side of a join | `admission.rs` |
//! | a join that starts, restores or belongs to another group | `founding.rs` |
//! | a join under the name of a failed node | `succession.rs` |
//! | the messages of a join | `handshake.rs` |
//! | clones, and addresses of other clusters | `conflicts.rs` |
//! | the replicated directory of nodes | `directory.rs` |
//! | the local copy of the QKD policies | `qkd_policies.rs` |
//! | a new cluster from one member's data | `rescue.rs` |
//! | a new cluster from a backup | `restore.rs` |
//! | the CA keys of a key rotation | `rotation.rs` |
//! | the mesh endpoint, and its status | `links.rs` |

mod admission;
mod bootstrap;
mod conflicts;
mod directory;
mod error;
mod founding;
mod handshake;
mod join;
mod key_server;
mod links;
mod qkd_policies;
mod record;
mod rescue;
mod restore;
mod rotation;
mod succession;
mod threads;
mod tokens;
mod topology;

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

pub use bootstrap::{Bootstrap, bootstrap};
pub use conflicts::check_address_unused;
pub use error::{ClusterError, FormatError};
pub use join::join;
pub(crate) use join::request_membership;
pub use key_server::QkdConfig;
pub(crate) use links::Links;
pub use links::links_report;
pub use mesh::links::identity::{Role, Token};
pub(crate) use record::write_privately;
pub use rescue::{RescueConfig, rescue, stored_group};
pub use restore::restore;
pub(crate) use tokens::issuer;
pub use tokens::{issue_token, issue_token_for, token_document};

/// The default UDP port of the mesh.
pub const DEFAULT_PORT: u16 = 9700;

/// Whether a keys directory belongs to a node of a cluster.
pub fn is_in_cluster(keys: &Path) -> Result<bool, ClusterError> {
    Ok(record::Record::read(keys)?.is_some())
}

/// Whether a node joined with the intent to become a member without `cluster add`.
pub fn requests_membership(keys: &Path) -> Result<bool, ClusterError> {
    Ok(record::Record::read(keys)?.is_some_and(|record| record.requests_membership))
}

/// The region that a node was given when it bootstrapped or joined its cluster. `None` for a single node.
pub fn stored_region(keys: &Path) -> Result<Option<String>, ClusterError> {
    Ok(record::Record::read(keys)?.and_then(|record| record.region))
}

/// The names and mesh addresses of the nodes that a node knows of. Before its first start, those are the members and itself.
pub fn known_addresses(keys: &Path) -> Result<Vec<(String, String)>, ClusterError> {
    let nodes = record::Record::read(keys)?.map(|record| record.nodes).unwrap_or_default();
    Ok(nodes.into_iter().filter_map(|node| Some((node.name, node.mesh?))).collect())
}

/// A node's name, made of its region: unique enough to tell nodes apart in a list.
#[must_use]
pub fn name_in(region: &str) -> String {
    let harmless = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    let region: String = region.chars().map(harmless).take(48).collect();
    let region = region.trim_matches('-');
    let region = if region.is_empty() { "node" } else { region };
    format!("{region}-{}", hex::encode(node::keys::random::<2>()))
}

fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests {
    #[test]
    fn names_are_labels() {
        for region in ["us-east4", "-", "A_b", &"x".repeat(64)] {
            let name = super::name_in(region);
            let label = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
            assert!(name.len() <= 63 && name.chars().all(label) && !name.ends_with('-'), "{name}");
        }
    }
}
