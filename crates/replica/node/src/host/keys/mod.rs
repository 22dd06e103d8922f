//! The keys directory, with the node's signing key and the cluster key (`docs/internals/formats/keys.md`). It is outside the
//! data directory, so that a copy of the data alone can neither sign nor decrypt secrets.

pub(crate) mod rotation;
mod witness;

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use types::sign::Signer;
use zeroize::Zeroizing;

use crate::error::StartError;

pub use bodies::keys::{BodyKeyError, ClusterKey, Secret, UnsealError, random};
pub use rotation::{AuthorityHook, AuthorityKeys, RotatedKeys};
pub use witness::{MlDsaKey, WitnessKeys};

/// File name of the signing key.
pub(crate) const NODE_KEY: &str = "node.key";
/// File name of the cluster key.
const CLUSTER_KEY: &str = "cluster.key";
/// First line of the signing key file.
const NODE_KEY_HEADER: &str = "entangle-node-key-v1";
/// First line of the cluster key file.
const CLUSTER_KEY_HEADER: &str = "entangle-cluster-key-v1";

/// The node's Ed25519 key.
pub struct NodeKey {
    pair: Ed25519KeyPair,
    public: [u8; 32],
}

impl NodeKey {
    fn from_seed(seed: &[u8; 32], path: &Path) -> Result<Self, StartError> {
        let pair = Ed25519KeyPair::from_seed_unchecked(seed)
            .map_err(|_| unusable(path, "does not hold a usable Ed25519 seed; restore it from a copy"))?;
        let mut public = [0; 32];
        public.copy_from_slice(pair.public_key().as_ref());
        Ok(Self { pair, public })
    }
}

impl Signer for NodeKey {
    fn public_key(&self) -> [u8; 32] {
        self.public
    }

    fn sign(&self, message: &[u8]) -> [u8; 64] {
        let mut signature = [0; 64];
        signature.copy_from_slice(self.pair.sign(message).as_ref());
        signature
    }
}

/// Both keys of a node.
pub struct Keys {
    /// Signs journal batches, checkpoints and receipts.
    pub node: Arc<NodeKey>,
    /// Seals the secrets of access keys, and the keys of encrypted bodies.
    pub cluster: ClusterKey,
    pub(crate) rotation: rotation::RotationState,
    /// Tags the chunks in this node's vault.
    pub(crate) tag_secret: Zeroizing<[u8; 32]>,
}

impl Keys {
    /// Reads the keys of a folder. With `create`, makes the ones that are missing; without, a missing one is
    /// an error (the data was made with it).
    pub fn open(folder: &Path, create: bool) -> Result<Self, StartError> {
        if create {
            make_folder(folder)?;
        }
        let node_path = folder.join(NODE_KEY);
        let cluster_path = folder.join(CLUSTER_KEY);
        let seed = open_key(&node_path, NODE_KEY_HEADER, create)?;
        let cluster = ClusterKey::new(&*open_key(&cluster_path, CLUSTER_KEY_HEADER, create)?);
        cluster.set_rotated(RotatedKeys::read(folder)?.cluster_keys());
        let node = Arc::new(NodeKey::from_seed(&seed, &node_path)?);
        let tag_secret = Zeroizing::new(blake3::derive_key("entangle/chunk-tag/v1 secret", &*seed));
        Ok(Self { node, cluster, rotation: rotation::RotationState::default(), tag_secret })
    }
}

/// Opens the signing key of a keys folder alone; with `create`, makes folder and key where they are missing. For a node
/// that joins a cluster: it has to show its key before it gets the cluster's.
pub fn open_node_key(folder: &Path, create: bool) -> Result<NodeKey, StartError> {
    if create {
        make_folder(folder)?;
    }
    let path = folder.join(NODE_KEY);
    NodeKey::from_seed(&*open_key(&path, NODE_KEY_HEADER, create)?, &path)
}

/// The cluster key of a keys folder, to be given to a node that joins.
pub fn read_cluster_key(folder: &Path) -> Result<Zeroizing<[u8; 32]>, StartError> {
    open_key(&folder.join(CLUSTER_KEY), CLUSTER_KEY_HEADER, false)
}

/// Writes the cluster key that a node was given when it joined, durably.
pub fn write_cluster_key(folder: &Path, key: &[u8; 32]) -> Result<(), StartError> {
    let path = folder.join(CLUSTER_KEY);
    write_key(&path, CLUSTER_KEY_HEADER, key).map_err(|source| io(&path, source))
}

fn make_folder(folder: &Path) -> Result<(), StartError> {
    fs::create_dir_all(folder).map_err(|source| io(folder, source))?;
    match fs::set_permissions(folder, fs::Permissions::from_mode(0o700)) {
        // A mount point belongs to root or is read-only. Each key file is private by itself.
        Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem) => Ok(()),
        changed => changed.map_err(|source| io(folder, source)),
    }
}

fn io(path: &Path, source: std::io::Error) -> StartError {
    // Only the seal gives this kind. Advice on space and permissions would mislead.
    if source.kind() == ErrorKind::Other {
        return unusable(path, &format!("cannot be used: {source}"));
    }
    StartError::Io { path: path.to_owned(), source }
}

fn unusable(path: &Path, reason: &str) -> StartError {
    StartError::Key { path: path.to_owned(), reason: reason.to_owned() }
}

fn open_key(path: &PathBuf, header: &str, create: bool) -> Result<Zeroizing<[u8; 32]>, StartError> {
    match fs::metadata(path) {
        Ok(found) if !files::is_private(&found) => {
            Err(unusable(path, &format!("is readable by other users; run: chmod 600 '{}'", path.display())))
        }
        Ok(_) => read_key(path, header),
        Err(missing) if missing.kind() == ErrorKind::NotFound && create => {
            let key = Zeroizing::new(random::<32>());
            write_key(path, header, &key).map_err(|source| io(path, source))?;
            Ok(key)
        }
        Err(missing) if missing.kind() == ErrorKind::NotFound => Err(StartError::KeyMissing { path: path.clone() }),
        Err(source) => Err(io(path, source)),
    }
}

fn read_key(path: &Path, header: &str) -> Result<Zeroizing<[u8; 32]>, StartError> {
    let text = files::read_text(path).map_err(|source| io(path, source))?;
    let mut key = Zeroizing::new([0; 32]);
    let digits = text.strip_prefix(header).and_then(|rest| rest.strip_prefix('\n'));
    if digits.is_none_or(|digits| hex::decode_to_slice(digits.trim_end(), key.as_mut_slice()).is_err()) {
        return Err(unusable(path, &format!("is not a key file of this version (`{header}`); restore it from a copy")));
    }
    Ok(key)
}

/// Writes a key durably: a data folder must never outlive a key that it was made with.
fn write_key(path: &Path, header: &str, key: &[u8; 32]) -> std::io::Result<()> {
    let digits = Zeroizing::new(hex::encode(key));
    files::write_private(path, &Zeroizing::new(format!("{header}\n{}\n", digits.as_str())))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_made_once_and_read_again() {
        let folder = tempfile::tempdir().unwrap();
        let first = Keys::open(folder.path(), true).unwrap();
        let again = Keys::open(folder.path(), false).unwrap();
        assert_eq!(first.node.public_key(), again.node.public_key());
        let sealed = first.cluster.seal("AKID", &Secret::new("hush".to_owned()));
        assert_eq!(again.cluster.open("AKID", &sealed).unwrap().expose(), "hush");
        let mode = fs::metadata(folder.path().join(NODE_KEY)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn a_node_that_joins_shows_its_key_and_is_given_the_clusters() {
        let (first, joining) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let of_first = Keys::open(first.path(), true).unwrap();
        let shown = open_node_key(joining.path(), true).unwrap().public_key();
        write_cluster_key(joining.path(), &read_cluster_key(first.path()).unwrap()).unwrap();
        let joined = Keys::open(joining.path(), false).unwrap();
        assert_eq!(joined.node.public_key(), shown);
        let sealed = of_first.cluster.seal("AKID", &Secret::new("hush".to_owned()));
        assert_eq!(joined.cluster.open("AKID", &sealed).unwrap().expose(), "hush");
    }

    #[test]
    fn a_key_that_others_may_read_or_that_is_broken_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        Keys::open(folder.path(), true).unwrap();
        let path = folder.path().join(NODE_KEY);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        let refused = Keys::open(folder.path(), false).err().unwrap().to_string();
        assert!(refused.contains("chmod 600"), "{refused}");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        fs::write(&path, "").unwrap();
        assert!(matches!(Keys::open(folder.path(), true), Err(StartError::Key { .. })));
        fs::remove_file(&path).unwrap();
        assert!(matches!(Keys::open(folder.path(), false), Err(StartError::KeyMissing { .. })));
    }
}
