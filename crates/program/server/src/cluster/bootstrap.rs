//! The first node of a cluster.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use mesh::links::Clock;
use mesh::links::identity::{Authority, Identity};
use node::keys::{Keys, random};
use types::sign::Signer as _;
use types::{ClusterId, ReplicaId};

use super::record::{KnownNode, Record};
use super::{ClusterError, name_in};

/// The replica that founds the group.
const FIRST: ReplicaId = ReplicaId(1);

/// The first node of a new cluster.
#[derive(Clone, Copy, Debug)]
pub struct Bootstrap<'a> {
    /// The data directory: new, or that of a stopped single node, whose data the cluster keeps.
    pub data: &'a Path,
    /// The keys directory.
    pub keys: &'a Path,
    /// The node's name. The default is derived from the region.
    pub name: Option<&'a str>,
    /// The node's region.
    pub region: &'a str,
    /// The `host:port` that other nodes dial.
    pub mesh: &'a str,
}

/// Creates the cluster id, the CA, the keys and the identity of replica 1. Completes an interrupted bootstrap.
pub fn bootstrap(first: &Bootstrap<'_>) -> Result<Identity, ClusterError> {
    let Bootstrap { data, keys, name, region, mesh } = *first;
    if Record::read(keys)?.is_some() {
        return Err(ClusterError::AlreadyInCluster { data: data.to_owned(), keys: keys.to_owned() });
    }
    // The data of a lone node becomes the data of a cluster's first one: the id stays.
    let kept = cluster_of(data)?;
    let key = Keys::open(keys, kept.is_none())?.node.public_key();
    let clock = Clock::system();
    let authority = match Authority::open(keys) {
        Ok(authority) => authority,
        Err(_) => {
            let cluster = kept.unwrap_or_else(|| ClusterId(random()));
            Authority::init(keys, cluster, &clock)?
        }
    };
    if kept.is_some_and(|kept| kept != authority.cluster()) {
        return Err(ClusterError::Mismatched { data: data.to_owned(), keys: keys.to_owned() });
    }
    let name = name.map_or_else(|| name_in(region), str::to_owned);
    let mut issued = authority.issue_identity(FIRST, &name, &clock).map_err(ClusterError::Name)?;
    // Of a founding that was broken off, the identity may be there, under its own name.
    if Identity::open(keys).is_err() {
        remove_uncertified_key(keys)?;
        issued.save(keys)?;
    }
    // A single node may have rotated its keys, which then determine the CA key.
    let identity = super::rotation::open_identity(keys)?;
    let own = KnownNode {
        replica: FIRST,
        name: identity.name().to_owned(),
        region: region.to_owned(),
        key,
        mesh: Some(mesh.to_owned()),
        founder: true,
    };
    let record = Record::new(Some(region.to_owned()), vec![own]);
    record.write(keys)?;
    Ok(identity)
}

/// An interruption between the two files of an identity leaves a key that no node has used, and that `save` would not replace.
fn remove_uncertified_key(keys: &Path) -> Result<(), ClusterError> {
    let (key, certificate) = (keys.join("mesh.key"), keys.join("mesh.crt"));
    if certificate.try_exists().map_err(|error| ClusterError::Read(certificate, error))? {
        return Ok(());
    }
    match fs::remove_file(&key) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(ClusterError::Write(key, error)),
        _ => Ok(()),
    }
}

/// The cluster of a data folder; `None` if it holds none yet.
fn cluster_of(data: &Path) -> Result<Option<ClusterId>, ClusterError> {
    let path = data.join("cluster");
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(missing) if missing.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(ClusterError::Read(path, error)),
    };
    let mut id = [0; 16];
    hex::decode_to_slice(text.trim_end(), &mut id).map_err(|_| ClusterError::ClusterId(path))?;
    Ok(Some(ClusterId(id)))
}
