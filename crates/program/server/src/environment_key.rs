//! Remembers which access key a node's environment has named, so that a restart does not undo a removal or a rotation.

use std::fs;
use std::path::PathBuf;

use aws_lc_rs::digest::{SHA256, digest};
use client::Credentials;
use node::{ENVIRONMENT_KEY, Node, Secret};

/// Takes the place of the ID when the record is sealed. No access key can have this ID.
const CONTEXT: &str = "file:environment-key";

/// Whether the node has run before with another key in its environment, or with none. Without a readable record, as on a new
/// member or after an upgrade, the variables may be older than the cluster's keys, and do not count as changed.
pub(crate) fn has_changed(node: &Node, given: &Credentials) -> bool {
    read(node).is_some_and(|recorded| recorded.expose() != digest_of(given))
}

/// Records that the node has dealt with this key.
pub(crate) fn record(node: &Node, given: &Credentials) {
    let digest = digest_of(given);
    if read(node).is_none_or(|recorded| recorded.expose() != digest) {
        write(node, digest);
    }
}

/// Records a start without the variables. An earlier record stays, so that setting the old values again is no change.
pub(crate) fn record_absence(node: &Node) {
    if !path(node).exists() {
        write(node, String::new());
    }
}

fn read(node: &Node) -> Option<Secret> {
    node.open_secret(CONTEXT, &fs::read(path(node)).ok()?).ok()
}

/// The digest is sealed, because it would let a reader of the data directory test guesses of the secret.
fn write(node: &Node, digest: String) {
    let path = path(node);
    // A node with a full disk must still start.
    if let Err(error) = files::write_durably(&path, &node.seal_secret(CONTEXT, &Secret::new(digest))) {
        // An outdated record would make every later start store the key again.
        let _ = fs::remove_file(&path);
        tracing::warn!(
            path = %path.display(),
            %error,
            "cannot write this file; the next start will ignore a change of ENTANGLE_ACCESS_KEY or ENTANGLE_SECRET_KEY"
        );
    }
}

fn digest_of(given: &Credentials) -> String {
    let pair = zeroize::Zeroizing::new(format!("{}\n{}", given.access_key(), given.secret_key()));
    hex::encode(digest(&SHA256, pair.as_bytes()))
}

fn path(node: &Node) -> PathBuf {
    node.config().data.join(ENVIRONMENT_KEY)
}
