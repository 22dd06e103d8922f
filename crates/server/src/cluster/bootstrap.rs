//! The first node of a cluster, and the tokens with which others join.

use std::cmp::Reverse;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use mesh::links::Clock;
use mesh::links::identity::{Authority, Grant, Identity, Token};
use node::keys::{Keys, random};
use types::sign::Signer as _;
use types::{ClusterId, ReplicaId};

use super::record::{KnownNode, Record};
use super::{ClusterError, name_in};

/// Addresses in a token: more make it long to copy.
const ADDRESSES_MAX: usize = 3;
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
    let record = Record { region: Some(region.to_owned()), served: false, nodes: vec![own] };
    record.write(keys)?;
    Ok(identity)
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

/// Creates a join token that is valid for `valid_s` seconds. It names `address`, or else this node and up to two others.
pub fn issue_token(keys: &Path, address: Option<&str>, valid_s: u64) -> Result<Token, ClusterError> {
    let record = Record::read(keys)?.ok_or_else(|| ClusterError::NotInCluster(keys.to_owned()))?;
    let authority = Authority::open(keys).map_err(ClusterError::NoAuthority)?;
    let own = Identity::open(keys)?.replica();
    let addresses = match address {
        Some(address) => vec![address.to_owned()],
        None => addresses(&record, own),
    };
    if addresses.is_empty() {
        return Err(ClusterError::NoAddress);
    }
    Ok(authority.issue_token(&Grant { addresses, valid_s }, &Clock::system())?)
}

/// Where a newcomer may come to: this node first, and then the newest, which are the least likely to have been replaced.
fn addresses(record: &Record, own: ReplicaId) -> Vec<String> {
    let mut nodes: Vec<&KnownNode> = record.nodes.iter().collect();
    nodes.sort_by_key(|node| (node.replica != own, Reverse(node.replica)));
    nodes.into_iter().filter_map(|node| node.mesh.clone()).take(ADDRESSES_MAX).collect()
}
