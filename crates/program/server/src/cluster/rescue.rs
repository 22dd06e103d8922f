//! Rescues a surviving member as a new single-node cluster: writes the keys directory for the result of `recovery::rescue`.

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use files::FileLock;
use files::sealed::SEAL_FILE;
use mesh::links::Clock;
use mesh::links::identity::{Authority, Identity};
use node::keys::{RotatedKeys, open_node_key, read_cluster_key, write_cluster_key};
use recovery::progress::Report;
use recovery::rescue::{Rescue, Rescued};
use types::ReplicaId;
use types::sign::Signer as _;

use super::record::{KnownNode, Record};
use super::{ClusterError, name_in};
use crate::credentials;

/// The source and the target of a rescue.
#[derive(Clone, Debug)]
pub struct RescueConfig {
    /// The stopped member's data directory.
    pub from: PathBuf,
    /// Its keys directory.
    pub from_keys: PathBuf,
    /// Data directories of other members, searched for missing object bodies.
    pub also: Vec<PathBuf>,
    /// The new node's data directory.
    pub data: PathBuf,
    /// The new node's disks, for the large bodies.
    pub disks: Vec<PathBuf>,
    /// The new node's keys directory.
    pub keys: PathBuf,
    /// The new node's name. The default is derived from the region.
    pub name: Option<String>,
    /// The new node's region.
    pub region: String,
    /// The `host:port` that other nodes will dial.
    pub mesh: String,
    /// Whether to continue when object bodies are missing.
    pub without_bodies: bool,
    /// A replica number that the new node's must exceed.
    pub replica_above: u32,
}

/// Creates the data and keys directories of the new node, and returns the outcome and the node's name. Blocks.
pub fn rescue(config: &RescueConfig, report: Report<'_>) -> Result<(Rescued, String), ClusterError> {
    let RescueConfig { from_keys, keys, .. } = config;
    let record = Record::read(from_keys)?.ok_or_else(|| ClusterError::RescueSource(from_keys.clone()))?;
    let authority = Authority::open(from_keys).map_err(ClusterError::NoAuthority)?;
    let name = config.name.clone().unwrap_or_else(|| name_in(&config.region));
    // Refuse an invalid name before anything is created.
    authority.issue_identity(ReplicaId(u32::MAX), &name, &Clock::system()).map_err(ClusterError::Name)?;
    let _lock = begin_keys(keys)?;
    let made = fill(config, &record, &authority, &name, report);
    if made.is_err() {
        // It was made a moment ago, and there is nothing in it that is anywhere else.
        let _ = fs::remove_dir_all(keys);
    }
    // Beside the cluster's record the marker means nothing.
    let _ = fs::remove_file(keys.join(RESCUING));
    made.map(|made| (made, name))
}

/// The group of the cluster node that has this keys directory, for tools that read its data directory.
pub fn stored_group(keys: &Path) -> Result<node::GroupConfig, ClusterError> {
    let record = Record::read(keys)?.ok_or_else(|| ClusterError::RescueSource(keys.to_owned()))?;
    let identity = Identity::open(keys)?;
    Ok(record.group(identity.cluster(), identity.replica()))
}

/// Marks a keys directory that a rescue is filling. The rescue holds a lock on it.
const RESCUING: &str = "rescuing";

/// Marks and locks the new keys directory. It must be missing or empty, or be that of an interrupted rescue.
fn begin_keys(keys: &Path) -> Result<FileLock, ClusterError> {
    let marker = keys.join(RESCUING);
    let write_failed = |error| ClusterError::Write(marker.clone(), error);
    if let Ok(file) = File::open(&marker)
        && let Ok(_lock) = files::try_lock(file, &marker)
        && matches!(Record::read(keys), Ok(None))
    {
        // This fails for a mount point, but empties it.
        let _ = fs::remove_dir_all(keys);
    }
    if !files::is_empty(keys, &[]).map_err(|error| ClusterError::Read(keys.to_owned(), error))? {
        return Err(ClusterError::KeysNotEmpty(keys.to_owned()));
    }
    DirBuilder::new().recursive(true).mode(0o700).create(keys).map_err(write_failed)?;
    File::create_new(&marker).and_then(|file| files::try_lock(file, &marker)).map_err(write_failed)
}

/// The directory of vault credentials in a keys directory.
const VAULTS: &str = "vaults";

/// The new node needs them to read the bodies in the old cluster's vaults. A plain copy keeps its mode.
fn copy_vault_credentials(from_keys: &Path, keys: &Path) -> std::io::Result<()> {
    let (from, to) = (from_keys.join(VAULTS), keys.join(VAULTS));
    if !from.is_dir() {
        return Ok(());
    }
    fs::create_dir_all(&to)?;
    for entry in from.read_dir()? {
        let entry = entry?;
        let (source, target) = (entry.path(), to.join(entry.file_name()));
        if !source.is_file() {
            continue;
        }
        // Even in a sealed source, a file behind a symbolic link is plain. One that does not open must not stop a rescue.
        if keys.join(SEAL_FILE).exists()
            && let Ok(text) = files::read_text(&source)
        {
            files::write_private(&target, &text)?;
        } else {
            fs::copy(source, target)?;
        }
    }
    Ok(())
}

/// The new directory shares the directory key of its source, so a rescue needs no key service to keep the keys sealed.
fn copy_seal(from_keys: &Path, keys: &Path) -> std::io::Result<()> {
    let from = from_keys.join(SEAL_FILE);
    if !from.exists() {
        return Ok(());
    }
    fs::create_dir_all(keys)?;
    files::write_private(&keys.join(SEAL_FILE), &files::read_text(from)?)
}

fn fill(
    config: &RescueConfig,
    record: &Record,
    authority: &Authority,
    name: &str,
    report: Report<'_>,
) -> Result<Rescued, ClusterError> {
    let RescueConfig { from_keys, keys, region, mesh, .. } = config;
    copy_seal(from_keys, keys).map_err(|error| ClusterError::Write(keys.join(SEAL_FILE), error))?;
    let key = open_node_key(keys, true)?.public_key();
    write_cluster_key(keys, &*read_cluster_key(from_keys)?)?;
    // A key that is only prepared here may have sealed data at other members already.
    RotatedKeys::read(from_keys)?.write(keys)?;
    copy_vault_credentials(from_keys, keys).map_err(|error| ClusterError::Write(keys.join(VAULTS), error))?;
    let old = Identity::open(from_keys)?;
    let rescue = Rescue {
        from: config.from.clone(),
        from_keys: from_keys.clone(),
        group: record.group(old.cluster(), old.replica()),
        also: config.also.clone(),
        data: config.data.clone(),
        disks: config.disks.clone(),
        keys: keys.clone(),
        region: region.clone(),
        mesh: mesh.clone(),
        label: name.to_owned(),
        without_bodies: config.without_bodies,
        replica_above: config.replica_above,
    };
    let made = recovery::rescue::rescue(&rescue, report)?;
    let marker = config.data.join(node::stopped::RESCUED);
    let addresses: Vec<&str> = record.nodes.iter().filter_map(|node| node.mesh.as_deref()).collect();
    node::stopped::write_durably(&marker, addresses.join("\n").as_bytes())
        .map_err(|error| ClusterError::Write(marker, error))?;
    let replica = ReplicaId(made.replica);
    let mut identity: Identity = authority.issue_identity(replica, name, &Clock::system())?;
    identity.save(keys)?;
    Authority::adopt(keys, &authority.seed(), &identity)?;
    if let Some(credentials) = credentials::read(&credentials::path_in(from_keys))? {
        credentials::write(&credentials::path_in(keys), &credentials)?;
    }
    // The group is known by its founders.
    let founders = record.nodes.iter().filter(|node| node.founder);
    let founders = founders.map(|node| KnownNode { mesh: None, ..node.clone() });
    let own = KnownNode {
        replica,
        name: name.to_owned(),
        region: region.clone(),
        key,
        mesh: Some(mesh.clone()),
        founder: false,
    };
    let nodes = founders.chain([own]).collect();
    // Written last: what is there is complete.
    Record { origin: record.origin.clone(), ..Record::new(Some(region.clone()), nodes) }.write(keys)?;
    Ok(made)
}
