//! Restores a backup into the data and keys directories of a new node.

use std::path::{Path, PathBuf};

use bodies::keys::Secret;
use catalog::query;
use ledger::Handover;
use ledger::policy::Policy;
use minicbor::bytes::ByteVec;
use node::FirstStart;
use node::export::snapshot::{ClusterKeys, Kind, Reference};
use node::keys::{Keys, RotatedKeys, open_node_key, write_cluster_key};
use node::stopped::{DataFolder, HANDOVERS, Stagger, Stored, handover_holds, open_disk, open_stored, write_durably};
use serde::Serialize;
use tokio::runtime::Handle;
use types::command::{Member, PutNode};
use types::sign::Signer as _;
use types::state::StateRead;
use types::storage::{BackupSource, VaultSpec};
use types::takeover::{StateSource, Takeover};
use types::{Epoch, GroupId, ReplicaId};

use super::blobs::Repository;
use super::download::Download;
use super::manifest::{Manifest, Summary};
use super::{RepositoryError, lock, unverified};
use crate::backup::BackupError;
use crate::backup::unfinished::Unfinished;
use crate::printable::one_line;
use crate::progress::Report;
use crate::rescue::Missing;
use crate::takeover::{SealedState, Successor, take_over};
use crate::verify::{CACHE_LEN, KnownLoss, verify_but_bodies};

/// Which backup to restore, and as which node.
#[derive(Clone, Debug)]
pub struct Restore {
    /// The ID of the backup; `None` for that of an interrupted restore into `data`, or else the newest.
    pub backup: Option<String>,
    /// The policy that the backup's checkpoint must satisfy, instead of the one in the backup.
    pub policy: Option<Policy>,
    /// The new data directory.
    pub data: PathBuf,
    /// The new node's disks, for the large bodies.
    pub disks: Vec<PathBuf>,
    /// The new keys directory.
    pub keys: PathBuf,
    /// The new node's name.
    pub name: String,
    /// Its region.
    pub region: String,
    /// The `host:port` that other nodes will dial.
    pub mesh: String,
    /// Whether to continue when bodies are missing or damaged.
    pub without_bodies: bool,
    /// The highest number of a node of this group that the running groups know, which may have joined after the backup; or 0.
    pub replica_above: u32,
    /// Leaves the large bodies in the repository, from which the cluster fetches them once it has this many members.
    pub members: Option<u32>,
}

/// The members of a restored cluster read the repository's credentials like those of a vault of this name, which no vault can have.
pub const SOURCE_NAME: &str = "restore_source";

/// A restored and verified backup.
#[derive(Debug, Serialize)]
pub struct Restored {
    /// The backup.
    #[serde(flatten)]
    pub backup: Summary,
    /// Its group.
    #[serde(skip)]
    pub group: u32,
    /// In a group that joins a restored root: its part of the backup from which the root was restored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub part_of_root: Option<String>,
    /// The new node's replica number.
    pub replica: u32,
    /// The epoch in which it is the only member.
    pub epoch: u32,
    /// Object versions, including delete markers.
    pub objects: u64,
    /// Whether this run continued an interrupted one.
    pub resumed: bool,
    /// Bytes that this run downloaded.
    pub downloaded_bytes: u64,
    /// Bytes of the large bodies that the members have yet to fetch from the repository.
    pub pending_bytes: u64,
    /// How many of those bytes each member stores, with their redundancy.
    pub share_bytes: u64,
    /// The repository that has them.
    #[serde(skip)]
    pub source: Option<BackupSource>,
    /// Whether the repository is locked against the deletion of those bodies.
    #[serde(skip)]
    pub is_locked: bool,
    /// Objects whose bodies were not restored.
    pub missing: Vec<Missing>,
    /// The external vaults, whose credentials are not in a backup.
    pub vaults: Vec<String>,
    /// Whether the new node is a copy that waits for `entangle cluster release`.
    pub quarantined: bool,
    /// The cluster's ID and its first members.
    #[serde(skip)]
    pub genesis: types::command::Genesis,
    /// The directory of nodes, including the new one.
    #[serde(skip)]
    pub nodes: Vec<PutNode>,
    /// The oldest access key with permanent administrator rights.
    #[serde(skip)]
    pub administrator: Option<(String, Secret)>,
    /// The source's trust file when the backup was taken, which verifies its receipts.
    #[serde(skip)]
    pub source_policy: String,
}

/// A verified restore on which no node can start yet. The caller may add files to the keys directory.
pub struct Prepared {
    /// What was restored.
    pub restored: Restored,
    pub(super) directory: Unfinished,
    keys: PathBuf,
}

impl Prepared {
    /// Leaves instructions for the new node.
    pub fn instruct(&mut self, first_start: &FirstStart) -> Result<(), RepositoryError> {
        self.restored.quarantined |= first_start.is_quarantined;
        let data = self.directory.folder.root();
        first_start.write(data).map_err(|error| RepositoryError::Io(data.to_owned(), error))
    }

    /// Completes the restore.
    pub fn finish(self) -> Result<Restored, RepositoryError> {
        self.directory.finish(GroupId(self.restored.group), Some(&self.keys))?;
        Ok(self.restored)
    }
}

/// The backup of an interrupted restore into a data directory.
#[must_use]
pub fn interrupted_backup(data: &Path) -> Option<String> {
    Unfinished::backup_in(data)
}

/// Restores a backup: [`prepare_restore`], and then [`Prepared::finish`].
pub fn restore(
    repository: &Repository,
    wanted: &Restore,
    runtime: &Handle,
    report: Report<'_>,
) -> Result<Restored, RepositoryError> {
    prepare_restore(repository, wanted, runtime, report)?.finish()
}

/// Downloads and verifies a backup. Blocks, so call it outside the threads of `runtime`. After a failure or a crash the data
/// directory keeps what was downloaded, and the same call continues from there.
pub fn prepare_restore(
    repository: &Repository,
    wanted: &Restore,
    runtime: &Handle,
    report: Report<'_>,
) -> Result<Prepared, RepositoryError> {
    // A newer backup may have arrived since the interrupted run.
    let begun = interrupted_backup(&wanted.data);
    let manifest = match (runtime.block_on(repository.choose(wanted.backup.as_deref().or(begun.as_deref()))), begun) {
        (Err(RepositoryError::NoSuchBackup(_)), Some(backup)) if wanted.backup.is_none() => {
            return Err(BackupError::OtherRestore { path: wanted.data.clone(), backup }.into());
        }
        (manifest, _) => manifest?,
    };
    manifest.snapshot.check(wanted.policy.as_ref())?;
    let directory = Unfinished::open(&wanted.data, &manifest.summary().id, &manifest.snapshot.root)?;
    let mut downloaded_bytes = 0;
    let mut run = || {
        directory.reset_keys(&wanted.keys)?;
        node::stopped::prepare_disks(&directory.folder, &wanted.disks)?;
        let listed = wanted.members.map(|_| runtime.block_on(repository.blobs())).transpose()?;
        let download = Download::new(repository, &directory, listed)?;
        let (space, sizes) = (runtime.block_on(download.space())?, runtime.block_on(download.measure(&manifest))?);
        space.check(sizes, if wanted.members.is_some() { 0 } else { sizes.bodies })?;
        let missing = download.run(&manifest, runtime, report);
        downloaded_bytes = download.bytes.get();
        // Blobs also seem to be missing once the repository is unmounted, or the backup is deleted.
        if missing.as_ref().map_or_else(|error| matches!(error, RepositoryError::Damaged(_)), |lost| !lost.is_empty()) {
            runtime.block_on(repository.choose(Some(&manifest.summary().id)))?;
        }
        let restored = assemble((repository, runtime), &manifest, (wanted, &directory), missing?, report)?;
        if wanted.members.is_none() {
            return Ok(restored);
        }
        space.without_reserve().check(sizes, restored.share_bytes)?;
        let is_locked = runtime.block_on(protect(repository, &restored))?;
        Ok(Restored { pending_bytes: sizes.bodies, is_locked, ..restored })
    };
    match run() {
        Ok(restored) => {
            Ok(Prepared { restored: Restored { downloaded_bytes, ..restored }, directory, keys: wanted.keys.clone() })
        }
        Err(error) => {
            // The next run removes any keys that stay.
            let _ = directory.reset_keys(&wanted.keys);
            let has_progress = directory.is_resumed || downloaded_bytes > 0;
            if !has_progress || matches!(error, RepositoryError::Unverified(_)) {
                directory.clear();
            }
            Err(error)
        }
    }
}

/// Keeps `backup --keep` from deleting the bodies that stay in the repository. Returns false if the repository is read-only.
async fn protect(repository: &Repository, restored: &Restored) -> Result<bool, RepositoryError> {
    let Some(source) = &restored.source else { return Ok(false) };
    match lock::leave_for_restore(&repository.store, source).await {
        Err(RepositoryError::Store(_)) => return Ok(false),
        locked => locked?,
    }
    // A deletion removes manifests first, so one that ran during the download has left the blobs of any that remains.
    if let Err(error) = repository.choose(Some(&restored.backup.id)).await {
        repository.store.delete(&[source.lock_name()]).await?;
        return Err(error);
    }
    Ok(true)
}

/// Makes the downloaded state that of the new node, and verifies it.
fn assemble(
    (repository, runtime): (&Repository, &Handle),
    manifest: &Manifest,
    (wanted, directory): (&Restore, &Unfinished),
    missing: Vec<Missing>,
    report: Report<'_>,
) -> Result<Restored, RepositoryError> {
    if let Some(first) = missing.first().filter(|_| !wanted.without_bodies) {
        return Err(RepositoryError::Bodies(missing.len(), first.to_string()));
    }
    let (snapshot, folder) = (&manifest.snapshot, &directory.folder);
    directory.claim_keys(&wanted.keys)?;
    let keys = write_keys(wanted, &manifest.keys)?;
    let path = folder.root().join("cluster");
    write_durably(&path, format!("{}\n", snapshot.cluster).as_bytes())
        .map_err(|error| RepositoryError::Io(path, error))?;

    let (group, options) = (snapshot.group(), Stagger::default().state_options(CACHE_LEN));
    let mut stored = open_stored(group, open_disk(folder.ledger())?, &folder.state(), options, true)?;
    let (reader, handle) = (repository.clone(), runtime.clone());
    crate::verify::archive::connect(&stored.log, &stored.state, move |chunk| {
        let blob = Reference { kind: Kind::Chunk, len: chunk.chunk.len, digest: chunk.chunk.digest };
        handle.block_on(reader.get(blob)).map(Into::into).map_err(|error| error.to_string())
    });
    keep_handovers(folder, &stored, &snapshot.handovers)?;
    let mut sealed = SealedState::of(&mut stored);
    let bodies = wanted.members.map(|members| {
        let ((url, endpoint), name) = (repository.address.clone(), SOURCE_NAME.to_owned());
        let repository_key = repository.key.cipher.to_sealed(&keys.cluster);
        let repository = VaultSpec { name, url, region: String::new(), endpoint };
        BackupSource { repository, sealed_key: repository_key.into(), members, restored_at: sealed.at }
    });
    let node = |replica| PutNode {
        member: Member { replica, name: Member::name_of(snapshot.cluster, replica), key: keys.node.public_key() },
        region: wanted.region.clone(),
        mesh: wanted.mesh.clone(),
        label: wanted.name.clone(),
    };
    let successor = Successor { above: ReplicaId(wanted.replica_above), node: &node, bodies };
    let epoch = take_over(&mut sealed, folder, record_of(manifest), successor)?;
    let rows = stored.state.as_ref();
    let restored = Restored {
        backup: manifest.summary(),
        group: group.0,
        part_of_root: None,
        replica: epoch.members[0].0,
        epoch: epoch.epoch.0,
        objects: 0,
        resumed: directory.is_resumed,
        downloaded_bytes: 0,
        pending_bytes: 0,
        share_bytes: wanted.members.map_or(Ok(0), |members| super::space::share(rows, members))?,
        source: query::storage(rows)?.backup,
        is_locked: false,
        missing,
        vaults: query::storage(rows)?.vaults.into_iter().map(|vault| vault.spec.name).collect(),
        quarantined: query::storage(rows)?.quarantine.is_some(),
        genesis: query::genesis(rows)?.ok_or_else(|| unverified("it has no genesis"))?.genesis,
        nodes: query::nodes(rows)?.into_iter().map(|row| row.node).collect(),
        administrator: administrator(rows, &keys)?,
        source_policy: snapshot.policy.clone(),
    };
    drop(stored);

    let loss = if restored.missing.is_empty() { KnownLoss::None } else { KnownLoss::Missing };
    let verified = verify_but_bodies((folder, group), &keys, loss, report).map_err(BackupError::from)?;
    if let Some(finding) = verified.findings.first() {
        return Err(unverified(format_args!("{}: {}", one_line(&finding.place), finding.what)));
    }
    Ok(Restored { objects: verified.objects, ..restored })
}

fn record_of(manifest: &Manifest) -> Takeover {
    let Summary { id, other_groups, .. } = manifest.summary();
    let parts = other_groups.into_iter().filter_map(|part| Some((GroupId(part.id), part.backup?))).collect();
    Takeover { source: StateSource::Backup { id, parts }, last_entry: manifest.snapshot.cut }
}

/// Writes the handovers that belong to the restored ledger. The member may have had a later or a damaged one.
fn keep_handovers(folder: &DataFolder, stored: &Stored, texts: &[(Epoch, ByteVec)]) -> Result<(), RepositoryError> {
    let directory = folder.root().join(HANDOVERS);
    for (epoch, text) in texts {
        let holds = |handover| handover_holds(&handover, *epoch, stored.state.as_ref(), &stored.log);
        if Handover::from_bytes(text).is_ok_and(holds) {
            let path = directory.join(epoch.to_string());
            let written = std::fs::create_dir_all(&directory).and_then(|()| write_durably(&path, text));
            written.map_err(|error| RepositoryError::Io(path, error))?;
        }
    }
    Ok(())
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
