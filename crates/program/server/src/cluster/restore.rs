//! The first node of a cluster or a group that is restored from a backup: its CA, its identity and its `cluster.toml`.

use bytes::Bytes;
use client::Credentials;
use mesh::links::identity::{self, Authority, JoinError, Token, check_name};
use mesh::links::{Clock, RefusalKind};
use node::FirstStart;
use node::keys::RotatedKeys;
use recovery::progress::Report;
use recovery::repository::{self, Repository, RepositoryError, Restore, Restored};
use tokio::runtime::Handle;
use types::command::Member;
use types::{GroupId, ReplicaId};

use super::handshake::{Introduction, OWN_SEAL, Welcome};
use super::record::{KnownNode, Origin, Record};
use super::{ClusterError, rotation};
use crate::credentials;

/// Creates the data and keys directories of the new node. Blocks, so call it outside the threads of `runtime`.
///
/// Without a `token`, the node is a quarantined copy with a new CA. With one it takes the CA of the running groups: a group other
/// than the root needs a token of the root, and the root one of any other group. A sealed member admits the node only if
/// `has_seal_key` says that the settings decide on its seal.
pub fn restore(
    repository: &Repository,
    wanted: &Restore,
    token: Option<&Token>,
    has_seal_key: bool,
    runtime: &Handle,
    report: Report<'_>,
) -> Result<Restored, ClusterError> {
    // Refuse an invalid name or token before the download.
    check_name(&wanted.name).map_err(ClusterError::Name)?;
    let (mut wanted, seal) = (wanted.clone(), has_seal_key.then_some(OWN_SEAL));
    let mut part = None;
    if let Some(token) = token {
        let group = GroupId(runtime.block_on(repository.summary(wanted.backup.as_deref()))?.group);
        check_token(group, Some(token))?;
        let highest;
        (highest, part) = runtime.block_on(probe(token, &wanted, group, seal))?;
        wanted.replica_above = wanted.replica_above.max(highest);
    }
    // The group's newest backup may be of a run that never wrote the root's, and whose buckets the root therefore does not know.
    let takes_part = wanted.backup.is_none() && repository::interrupted_backup(&wanted.data).is_none();
    if takes_part {
        wanted.backup.clone_from(&part);
    }
    let (keys, clock) = (&wanted.keys, Clock::system());
    let mut prepared =
        repository::prepare_restore(repository, &wanted, runtime, report).map_err(|error| match error {
            RepositoryError::NotEmpty(path) if path == *keys => ClusterError::KeysNotEmpty(path),
            RepositoryError::NoSuchBackup(id) if takes_part && part.is_some() => RepositoryError::NoSuchPart(id).into(),
            error => error.into(),
        })?;
    prepared.restored.part_of_root = part;
    let (restored, replica) = (&prepared.restored, ReplicaId(prepared.restored.replica));
    check_token(GroupId::of(replica), token)?;
    let (origin, first_start) = match token {
        Some(token) => runtime.block_on(take_authority(token, &wanted, replica, seal))?,
        None => {
            let authority = Authority::init(keys, restored.genesis.cluster, &clock)?;
            authority.issue_identity(replica, &wanted.name, &clock)?.save(keys)?;
            // The last rotated key determines the CA key, and the source may still use that of the backup.
            RotatedKeys::read(keys)?.forked().write(keys)?;
            (Origin::default(), FirstStart { is_quarantined: true, ..FirstStart::default() })
        }
    };
    // After a rotation, the rotated keys determine the CA key.
    rotation::open_identity(keys)?;
    if let Some((access_key, secret)) = &restored.administrator {
        credentials::write(&credentials::path_in(keys), &Credentials::new(access_key, secret.expose()))?;
    }
    Record { origin, ..Record::new(Some(wanted.region.clone()), known_nodes(restored)) }.write(keys)?;
    prepared.instruct(&first_start)?;
    // Last, so that no node starts with only some of its keys.
    Ok(prepared.finish()?)
}

/// Only a running group knows whether its token was used before.
fn check_token(restored: GroupId, token: Option<&Token>) -> Result<(), ClusterError> {
    match (restored == GroupId::ROOT, token.map(|token| token.group() == GroupId::ROOT)) {
        (true, Some(true)) => Err(ClusterError::RestoreToken("a running group other than the root")),
        (false, None | Some(false)) => Err(ClusterError::RestoreToken("the root group")),
        _ => Ok(()),
    }
}

/// The highest replica number that the running groups know of `group`, and the backup that a restored root expects of it. Asking
/// for a used number leaves the token unspent.
async fn probe(
    token: &Token,
    wanted: &Restore,
    group: GroupId,
    seal: Option<&str>,
) -> Result<(u32, Option<String>), ClusterError> {
    let reason = match ask(token, wanted, group.first_replica(), seal).await {
        Err(JoinError::Refused(refusal)) if refusal.kind == RefusalKind::NumberUsed => refusal.reason,
        Err(error) => return Err(error.into()),
        Ok(_) => String::new(),
    };
    let mut words = reason.split(' ');
    let is_inside = |number: &u32| GroupId::of(ReplicaId(*number)) == group;
    let highest = words.next().and_then(|number| number.parse().ok()).filter(is_inside);
    let highest = highest.ok_or(ClusterError::Welcome(super::FormatError::Missing("replica number")))?;
    Ok((highest, words.next().map(str::to_owned)))
}

/// Spends the token, and stores the certificate, the CA and the rotated keys that it gives.
async fn take_authority(
    token: &Token,
    wanted: &Restore,
    replica: ReplicaId,
    seal: Option<&str>,
) -> Result<(Origin, FirstStart), ClusterError> {
    let identity::Welcome { mut identity, welcome, .. } =
        ask(token, wanted, replica, seal).await.map_err(|error| match error {
            JoinError::Refused(refusal) if refusal.kind == RefusalKind::NumberUsed => {
                JoinError::Unusable("the group has admitted further nodes meanwhile; stop its old members".to_owned())
            }
            error => error,
        })?;
    let welcome = Welcome::parse(&welcome).map_err(ClusterError::Welcome)?;
    if !welcome.rotated_keys.covers(&RotatedKeys::read(&wanted.keys)?) {
        return Err(ClusterError::NewerKeys);
    }
    welcome.rotated_keys.write(&wanted.keys)?;
    identity.save(&wanted.keys)?;
    Authority::adopt(&wanted.keys, &welcome.authority_key, &identity)?;
    Ok((welcome.origin, welcome.first_start))
}

async fn ask(
    token: &Token,
    wanted: &Restore,
    replica: ReplicaId,
    seal: Option<&str>,
) -> Result<identity::Welcome, JoinError> {
    let introduction = Introduction {
        // The restored state has the signing key, and the node reports it to the root.
        key: [0; 32],
        region: wanted.region.clone(),
        mesh: Some(wanted.mesh.clone()),
        cluster_version: catalog::LOGIC_VERSION,
        restores: Some(replica),
        wants_part: true,
        seal: seal.map(str::to_owned),
    };
    Box::pin(identity::join(token, &wanted.name, Bytes::from(introduction.to_text()), &Clock::system())).await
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
