//! The first node of a cluster that is restored from a backup: its CA, its identity and its `cluster.toml`.

use std::fs;
use std::path::Path;

use client::Credentials;
use mesh::links::Clock;
use mesh::links::identity::Authority;
use node::progress::Report;
use node::repository::{self, Repository, Restore, Restored};
use tokio::runtime::Handle;
use types::ReplicaId;
use types::command::Member;

use super::record::{KnownNode, Record};
use super::rescue::begin_keys;
use super::{ClusterError, rotation};
use crate::credentials;

/// Creates the data and keys directories of the new node. Blocks, so call it outside the threads of `runtime`.
pub fn restore(
    repository: &Repository,
    wanted: &Restore,
    runtime: &Handle,
    report: Report<'_>,
) -> Result<Restored, ClusterError> {
    begin_keys(&wanted.keys)?;
    let cluster = runtime.block_on(repository.cluster(wanted.backup.as_deref()))?;
    let (keys, clock) = (&wanted.keys, Clock::system());
    let mut fill = || {
        let authority = Authority::init(keys, cluster, &clock)?;
        // Refuse an invalid name before the download.
        authority.issue_identity(ReplicaId(u32::MAX), &wanted.name, &clock).map_err(ClusterError::Name)?;
        Ok::<_, ClusterError>((authority, repository::restore(repository, wanted, runtime, report)?))
    };
    let (authority, restored) = fill().inspect_err(|_| clear(keys))?;
    authority.issue_identity(ReplicaId(restored.replica), &wanted.name, &clock)?.save(keys)?;
    // After a rotation, the rotated keys determine the CA key.
    rotation::open_identity(keys)?;
    if let Some((access_key, secret)) = &restored.administrator {
        credentials::write(&credentials::path_in(keys), &Credentials::new(access_key, secret.expose()))?;
    }
    // Written last, because it marks the keys directory as complete.
    Record { region: Some(wanted.region.clone()), served: false, nodes: known_nodes(&restored) }.write(keys)?;
    Ok(restored)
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

/// The directory was empty before the restore, and may be a mount point.
fn clear(keys: &Path) {
    for entry in fs::read_dir(keys).into_iter().flatten().flatten() {
        if !files::is_volume_entry(&entry.file_name()) {
            let _ = fs::remove_file(entry.path());
        }
    }
    let _ = fs::remove_dir(keys);
}
