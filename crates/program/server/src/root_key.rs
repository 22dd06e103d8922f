//! The root access key: makes sure that somebody can sign requests to a new store.

use std::path::{Path, PathBuf};
use std::time::Duration;

use client::Credentials;
use node::{Node, Secret};
use tokio::task::JoinSet;
use types::{GroupId, Outcome};

use crate::cluster::{self, ClusterError};
use crate::error::ServerError;
use crate::{credentials, environment_key};

/// The description of the key that a store generated. Stored data has this text, and new members find the key by it.
const GENERATED: &str = "made on the first start";
/// An empty file in the keys directory of a node that has joined and has not written its credentials file yet.
const PENDING: &str = "credentials.pending";

/// The first access key, and how it came about.
#[derive(Clone, Debug)]
pub enum RootKey {
    /// From the configuration; no file is written.
    Given(Credentials),
    /// Made by this start, and written to this file.
    Made(Credentials, PathBuf),
    /// From the file that an earlier start wrote.
    Kept(Credentials, PathBuf),
    /// The node has access keys, and which ones is known to those who made them.
    Unknown,
}

impl RootKey {
    /// The pair, if it is known.
    pub fn credentials(&self) -> Option<&Credentials> {
        match self {
            Self::Given(credentials) | Self::Made(credentials, _) | Self::Kept(credentials, _) => Some(credentials),
            Self::Unknown => None,
        }
    }
}

/// Stores the given key, or finds or generates one.
pub(crate) async fn provide(
    node: &Node,
    keys: &Path,
    given: Option<Credentials>,
    tasks: &mut JoinSet<()>,
) -> Result<RootKey, ServerError> {
    let is_member = node.membership().has(node.replica());
    // Outside the root, access keys arrive from the root, and are never generated.
    let is_shared = node.membership().members.len() > 1 || node.group_id() != GroupId::ROOT;
    if given.is_none() {
        environment_key::record_absence(node);
    }
    match given {
        // The node must start even if it lags or the cluster has no quorum, so the key is stored in the background.
        Some(given) if !is_member || is_shared || node.has_groups() => {
            let key = given.clone();
            tasks.spawn(node.run_job("first-key", move |node| give_root_key(node, key.clone())));
            Ok(RootKey::Given(given))
        }
        None if !is_member || keys.join(PENDING).exists() || (is_shared && node.access_keys()?.is_empty()) => {
            // A new member receives the cluster's access keys with its first snapshot.
            let keys = keys.to_owned();
            tasks.spawn(node.run_job("first-key", move |node| save_when_ready(node, keys.clone())));
            Ok(RootKey::Unknown)
        }
        given => ensure_root_key(node, keys, given).await,
    }
}

/// Records that a joining node is owed a credentials file, however often it restarts before it can write one.
pub(crate) fn expect_credentials(keys: &Path) -> Result<(), ClusterError> {
    cluster::write_privately(&keys.join(PENDING), "")
}

/// Writes the credentials file of a joined node once it is a member. Later starts do not, so that an operator can delete
/// the file.
async fn save_when_ready(node: Node, keys: PathBuf) {
    loop {
        match node.ready().map(|()| save_generated(&node, &credentials::path_in(&keys))) {
            Ok(Ok(())) => break,
            Ok(Err(error)) => node.job_failed(&format!("the first access key was not saved at this node: {error}")),
            Err(reason) => node.job_waits(&reason),
        }
        node::clock::poll_pause(GIVE_EVERY).await;
    }
    // If the marker stays, the next start finds the file and tries again.
    let _ = std::fs::remove_file(keys.join(PENDING));
}

/// Saves the generated key, with its current secret, while it is an administrator. This discloses nothing new:
/// `cluster.key` in the same directory decrypts every secret. A first key from the environment is never saved.
fn save_generated(node: &Node, path: &Path) -> Result<(), ServerError> {
    if path.exists() {
        return Ok(());
    }
    let generated = node
        .access_keys()?
        .into_iter()
        .find(|(_, row)| row.description == GENERATED && row.is_permanent_administrator());
    if let Some((access_key, _)) = generated
        && let Some(secret) = node.secret(&access_key)?
    {
        credentials::write(path, &Credentials::new(access_key.as_str(), secret.expose()))?;
        tracing::info!(path = %path.display(), "saved the cluster's first access key");
    }
    Ok(())
}

/// Offers the access key of the environment to the group, once this node is a member that has caught up.
async fn give_root_key(node: Node, given: Credentials) {
    loop {
        if node.ready().is_ok() && node.read_caught_up(None).await.is_ok() {
            match put_given(&node, &given).await {
                Ok(()) => return,
                Err(error) => node.job_failed(&error),
            }
        } else {
            node.job_waits(&"the node is not ready");
        }
        tokio::select! {
            _ = node.failed() => return,
            () = node::clock::poll_pause(GIVE_EVERY) => {}
        }
    }
}

/// Stores the access key of the environment if it is the cluster's first, or if an operator has changed the variables.
/// Otherwise the stored keys count: this one may have been removed or rotated because it has leaked.
async fn put_given(node: &Node, given: &Credentials) -> Result<(), ServerError> {
    let access_key = given.access_key();
    let has_keys = !node.access_keys()?.is_empty();
    let is_first = !has_keys && node.group_id() == GroupId::ROOT;
    // Storing it again would make it a permanent administrator.
    if node.access_key(access_key)?.is_some_and(|row| !row.is_permanent_administrator()) {
        tracing::warn!(access_key, "the access key from the environment is limited or disabled, and is left unchanged");
    } else if node.secret(access_key)?.is_none_or(|secret| secret.expose() != given.secret_key()) {
        if is_first || environment_key::has_changed(node, given) {
            put_root_key(node, given, "from the environment").await?;
        } else if has_keys {
            tracing::warn!(
                access_key,
                "the access key from the environment is ignored, because the cluster does not have it with this secret; \
                 unset ENTANGLE_ACCESS_KEY and ENTANGLE_SECRET_KEY, or restart this node with a new secret"
            );
        }
    }
    environment_key::record(node, given);
    Ok(())
}

async fn ensure_root_key(node: &Node, keys: &Path, given: Option<Credentials>) -> Result<RootKey, ServerError> {
    if let Some(given) = given {
        put_given(node, &given).await?;
        return Ok(RootKey::Given(given));
    }
    let path = credentials::path_in(keys);
    let kept = credentials::read(&path)?;
    if !node.access_keys()?.is_empty() {
        // The file may be of a key that was removed since.
        return Ok(match kept {
            Some(kept)
                if node.secret(kept.access_key())?.is_some_and(|secret| secret.expose() == kept.secret_key()) =>
            {
                RootKey::Kept(kept, path)
            }
            _ => RootKey::Unknown,
        });
    }
    // Who became a member a moment ago, or was killed then, has no state yet: the group has its keys.
    if node.membership().members.len() > 1 {
        return Ok(RootKey::Unknown);
    }
    // The file comes first: a crash in between leaves a key that nobody can use yet, and the next start takes it up.
    let (root_key, credentials) = match kept {
        Some(kept) => (RootKey::Kept(kept.clone(), path), kept),
        None => {
            let made = credentials::generate()?;
            credentials::write(&path, &made)?;
            (RootKey::Made(made.clone(), path), made)
        }
    };
    put_root_key(node, &credentials, GENERATED).await?;
    Ok(root_key)
}

pub(crate) async fn put_root_key(node: &Node, credentials: &Credentials, description: &str) -> Result<(), ServerError> {
    let secret = Secret::new(credentials.secret_key().to_owned());
    let put = node.put_access_key("", credentials.access_key(), &secret, description).await;
    match put.map_err(ServerError::RootKeyWrite)? {
        Outcome::Refused(refusal) => Err(ServerError::RootKeyRefused(refusal)),
        _ => {
            tracing::info!(access_key = credentials.access_key(), "access key stored, {description}");
            Ok(())
        }
    }
}

/// Between two checks whether the node is ready to store or save an access key.
const GIVE_EVERY: Duration = Duration::from_millis(500);
