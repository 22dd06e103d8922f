//! The first node of a cluster that is restored from a backup: its CA, its identity and its `cluster.toml`.

use client::Credentials;
use mesh::links::Clock;
use mesh::links::identity::{Authority, check_name};
use node::progress::Report;
use node::repository::{self, Repository, RepositoryError, Restore, Restored};
use tokio::runtime::Handle;
use types::ReplicaId;
use types::command::Member;

use super::record::{KnownNode, Record};
use super::{ClusterError, rotation};
use crate::credentials;

/// Creates the data and keys directories of the new node. Blocks, so call it outside the threads of `runtime`.
pub fn restore(
    repository: &Repository,
    wanted: &Restore,
    runtime: &Handle,
    report: Report<'_>,
) -> Result<Restored, ClusterError> {
    // Refuse an invalid name before the download.
    check_name(&wanted.name).map_err(ClusterError::Name)?;
    let (keys, clock) = (&wanted.keys, Clock::system());
    let prepared = repository::prepare_restore(repository, wanted, runtime, report).map_err(|error| match error {
        RepositoryError::NotEmpty(path) if path == *keys => ClusterError::KeysNotEmpty(path),
        error => error.into(),
    })?;
    let restored = &prepared.restored;
    let authority = Authority::init(keys, restored.genesis.cluster, &clock)?;
    authority.issue_identity(ReplicaId(restored.replica), &wanted.name, &clock)?.save(keys)?;
    // After a rotation, the rotated keys determine the CA key.
    rotation::open_identity(keys)?;
    if let Some((access_key, secret)) = &restored.administrator {
        credentials::write(&credentials::path_in(keys), &Credentials::new(access_key, secret.expose()))?;
    }
    Record::new(Some(wanted.region.clone()), known_nodes(restored)).write(keys)?;
    // Last, so that no node starts with only some of its keys.
    Ok(prepared.finish()?)
}

/// The first members, which identify the group, and the new node. Only the new node has an address.
fn known_nodes(restored: &Restored) -> Vec<KnownNode> {
    let own = ReplicaId(restored.replica);
    let known = |member: &Member| {
        let listed = restored.nodes.iter().find(|node| node.member.replica == member.replica);
        KnownNode {
            replica: member.replica,
            // A single node is not in the directory.
            name: listed.map_or_else(|| format!("node-{}", member.replica), |node| node.label.clone()),
            region: listed.map_or("unknown", |node| &node.region).to_owned(),
            key: member.key,
            mesh: listed.filter(|_| member.replica == own).map(|node| node.mesh.clone()),
            founder: member.replica != own,
        }
    };
    let new = restored.nodes.iter().map(|node| &node.member).filter(|member| member.replica == own);
    restored.genesis.members.iter().chain(new).map(known).collect()
}
