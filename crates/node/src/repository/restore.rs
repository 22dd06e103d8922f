//! Restores a backup into the data and keys directories of a new node.

use std::collections::HashSet;
use std::path::PathBuf;

use catalog::query;
use futures::future::try_join_all;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use ledger::policy::Policy;
use serde::Serialize;
use store::vault::Vault;
use tokio::runtime::Handle;
use types::command::{Member, PutNode};
use types::sign::Signer as _;
use types::state::{StateRead, Table};

use super::blobs::Repository;
use super::bodies::{Body, BodyFinder, Rows};
use super::manifest::{ClusterKeys, Kind, Manifest, Reference, Summary};
use super::take::BLOBS_AT_ONCE;
use super::{RepositoryError, successor, unverified};
use crate::error::StartError;
use crate::group::runtime::recover::open_stored;
use crate::group::runtime::start::open_disk;
use crate::host::folder::{DataFolder, write_durably};
use crate::host::keys::{Keys, RotatedKeys, Secret, open_node_key, write_cluster_key};
use crate::offline::backup::BackupError;
use crate::offline::backup::restore::Target;
use crate::offline::progress::{Phase, Report, Unit};
use crate::offline::rescue::Missing;
use crate::offline::verify::{CACHE_LEN, verify_but_bodies};
use crate::replica::Head;
use crate::replica::stagger::Stagger;

/// Which backup to restore, and as which node.
#[derive(Clone, Debug)]
pub struct Restore {
    /// The ID of the backup; `None` for the newest.
    pub backup: Option<String>,
    /// The policy that the backup's checkpoint must satisfy, instead of the one in the backup.
    pub policy: Option<Policy>,
    /// The new data directory.
    pub data: PathBuf,
    /// The new keys directory. The caller checks that it is empty, and removes it after a failure.
    pub keys: PathBuf,
    /// The new node's name.
    pub name: String,
    /// Its region.
    pub region: String,
    /// The `host:port` that other nodes will dial.
    pub mesh: String,
    /// Whether to continue when bodies are missing or damaged.
    pub without_bodies: bool,
}

/// A restored and verified backup.
#[derive(Debug, Serialize)]
pub struct Restored {
    /// The backup.
    #[serde(flatten)]
    pub backup: Summary,
    /// The new node's replica number.
    pub replica: u32,
    /// The epoch in which it is the only member.
    pub epoch: u32,
    /// Object versions, including delete markers.
    pub objects: u64,
    /// Objects whose bodies were not restored.
    pub missing: Vec<Missing>,
    /// The external vaults, whose credentials are not in a backup.
    pub vaults: Vec<String>,
    /// The cluster's ID and its first members.
    #[serde(skip)]
    pub genesis: types::command::Genesis,
    /// The directory of nodes, including the new one.
    #[serde(skip)]
    pub nodes: Vec<PutNode>,
    /// The oldest access key with permanent administrator rights.
    #[serde(skip)]
    pub administrator: Option<(String, Secret)>,
}

/// Restores a backup. Blocks, so call it outside the threads of `runtime`. After a failure the data directory is empty again.
pub fn restore(
    repository: &Repository,
    wanted: &Restore,
    runtime: &Handle,
    report: Report<'_>,
) -> Result<Restored, RepositoryError> {
    let manifest = runtime.block_on(choose(repository, wanted.backup.as_deref()))?;
    manifest.snapshot.check(wanted.policy.as_ref())?;
    let existed = wanted.data.symlink_metadata().is_ok();
    let folder = DataFolder::begin(&wanted.data)?.ok_or_else(|| RepositoryError::NotEmpty(wanted.data.clone()))?;
    let restored = fill(repository, &manifest, (wanted, &folder), runtime, report);
    if restored.is_err() {
        folder.clear(existed);
    }
    restored
}

impl Repository {
    /// The cluster of a backup; `None` stands for the newest.
    pub async fn cluster(&self, backup: Option<&str>) -> Result<types::ClusterId, RepositoryError> {
        Ok(choose(self, backup).await?.snapshot.cluster)
    }
}

async fn choose(repository: &Repository, id: Option<&str>) -> Result<Manifest, RepositoryError> {
    let backups = repository.backups().await?;
    let (id, len) = match id {
        Some(id) => backups.get_key_value(id).ok_or_else(|| RepositoryError::NoSuchBackup(id.to_owned()))?,
        None => backups.last_key_value().ok_or(RepositoryError::Empty)?,
    };
    repository.manifest(id, *len).await
}

fn fill(
    repository: &Repository,
    manifest: &Manifest,
    (wanted, folder): (&Restore, &DataFolder),
    runtime: &Handle,
    report: Report<'_>,
) -> Result<Restored, RepositoryError> {
    let snapshot = &manifest.snapshot;
    let keys = write_keys(wanted, &manifest.keys)?;
    let path = folder.root().join("cluster");
    write_durably(&path, format!("{}\n", snapshot.cluster).as_bytes())
        .map_err(|error| RepositoryError::Io(path, error))?;
    let missing = download(repository, manifest, folder, runtime, report)?;
    if let Some(first) = missing.first().filter(|_| !wanted.without_bodies) {
        return Err(RepositoryError::Bodies(missing.len(), first.to_string()));
    }

    let mut stored =
        open_stored(open_disk(folder.ledger())?, &folder.state(), Stagger::default().state_options(CACHE_LEN), true)?;
    successor::keep_handovers(folder, &stored, &snapshot.handovers)?;
    let epoch = successor::take_over(folder, &mut stored, |replica| PutNode {
        member: Member { replica, name: Member::name_of(snapshot.cluster, replica), key: keys.node.public_key() },
        region: wanted.region.clone(),
        mesh: wanted.mesh.clone(),
        label: wanted.name.clone(),
    })?;
    let rows = stored.state.as_ref();
    let restored = Restored {
        backup: manifest.summary(),
        replica: epoch.members[0].0,
        epoch: epoch.epoch.0,
        objects: 0,
        missing,
        vaults: query::storage(rows)?.vaults.into_iter().map(|vault| vault.spec.name).collect(),
        genesis: successor::genesis(rows)?,
        nodes: query::nodes(rows)?.into_iter().map(|row| row.node).collect(),
        administrator: administrator(rows, &keys)?,
    };
    drop(stored);

    let verified = verify_but_bodies(folder, &keys, !restored.missing.is_empty(), report).map_err(BackupError::from)?;
    if let Some(finding) = verified.findings.first() {
        return Err(unverified(format_args!("{}: {}", finding.place, finding.what)));
    }
    folder.finish()?;
    Ok(Restored { objects: verified.objects, ..restored })
}

fn write_keys(wanted: &Restore, keys: &ClusterKeys) -> Result<Keys, RepositoryError> {
    open_node_key(&wanted.keys, true)?;
    write_cluster_key(&wanted.keys, &keys.first)?;
    RotatedKeys::parse(&keys.rotated)
        .ok_or_else(|| unverified("its rotated keys are malformed"))?
        .write(&wanted.keys)?;
    Ok(Keys::open(&wanted.keys, false)?)
}

fn administrator(rows: &dyn StateRead, keys: &Keys) -> Result<Option<(String, Secret)>, RepositoryError> {
    let administrators = query::access_keys(rows)?.into_iter().filter(|(_, row)| row.is_permanent_administrator());
    let Some((id, row)) = administrators.min_by_key(|(_, row)| row.order) else { return Ok(None) };
    let secret = keys.cluster.open(&id, &row.sealed).map_err(unverified)?;
    Ok(Some((id, secret)))
}

/// Writes rows, ledger and bodies, and compares them with the snapshot. Returns the objects whose bodies are damaged.
fn download(
    repository: &Repository,
    manifest: &Manifest,
    folder: &DataFolder,
    runtime: &Handle,
    report: Report<'_>,
) -> Result<Vec<Missing>, RepositoryError> {
    let mut phase = Phase::new(report, "restoring", manifest.bytes, Unit::Bytes);
    let (mut target, mut finder, mut missing) = (Target::open(folder)?, BodyFinder::default(), Vec::new());
    let vault = Vault::local(folder.vault()).map_err(|error| StartError::Vault(error.to_string()))?;
    for index in Reference::parse_all(&manifest.indexes)? {
        let mut segments = runtime.block_on(repository.index(index))?;
        segments.retain(|blob| blob.kind != Kind::Chunk);
        for batch in segments.chunks(BLOBS_AT_ONCE) {
            let read = runtime.block_on(try_join_all(batch.iter().map(|blob| repository.get(*blob))))?;
            for (blob, bytes) in batch.iter().zip(read) {
                phase.add(blob.len.into());
                match blob.kind {
                    Kind::Catalog => {
                        let bodies = finder.find(&Rows::parse(bytes.clone())?)?;
                        missing.extend(runtime.block_on(download_bodies(repository, &vault, bodies, &mut phase))?);
                        target.rows(Table::Catalog, bytes)?;
                    }
                    Kind::Bodies => target.rows(Table::Bodies, bytes)?,
                    Kind::Retry => target.rows(Table::Retry, bytes)?,
                    Kind::Ledger => target.entries(bytes)?,
                    Kind::Chunk | Kind::Index => return Err(unverified("an index is malformed")),
                }
            }
        }
    }
    let snapshot = &manifest.snapshot;
    let head = Head { cut: snapshot.cut, size: snapshot.size, root: snapshot.root };
    target.finish(head, snapshot.state, snapshot.commands)?;
    missing.dedup();
    Ok(missing)
}

async fn download_bodies(
    repository: &Repository,
    vault: &Vault,
    bodies: Vec<Body>,
    phase: &mut Phase<'_>,
) -> Result<Vec<Missing>, RepositoryError> {
    let mut damaged = HashSet::new();
    {
        let chunks = bodies.iter().enumerate().flat_map(|(at, body)| body.chunks().map(move |chunk| (at, chunk)));
        let copies = stream::iter(chunks).map(|(at, (chunk, blob))| async move {
            let bytes = match repository.get(blob).await {
                Err(RepositoryError::Damaged(_)) => return Ok((blob.len, Some(at))),
                bytes => bytes?,
            };
            let put = vault.put_chunk(chunk.placement, chunk.placed_at, chunk.index, bytes.into()).await;
            put.map_err(|error| StartError::Vault(error.to_string()))?;
            Ok::<_, RepositoryError>((blob.len, None))
        });
        let mut copies = copies.buffer_unordered(BLOBS_AT_ONCE);
        while let Some((len, body)) = copies.try_next().await? {
            phase.add(len.into());
            damaged.extend(body);
        }
    }
    Ok(bodies.into_iter().enumerate().filter(|(at, _)| damaged.contains(at)).map(|(_, body)| body.owner).collect())
}
