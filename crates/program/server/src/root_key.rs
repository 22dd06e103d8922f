//! The root access key: makes sure that somebody can sign requests to a new store.

use std::path::{Path, PathBuf};
use std::time::Duration;

use catalog::groups::recovery::RetiredSecrets;
use client::Credentials;
use node::{Node, Secret, WriteError};
use tokio::task::JoinSet;
use types::groups::GroupRefusal;
use types::identity::{IdentityChange, PutKey, Rights};
use types::{GroupId, Outcome, Refusal};

use crate::cluster::{self, ClusterError};
use crate::credentials;
use crate::error::ServerError;

/// The description of the key that a store generated. Stored data has this text, and new members find the key by it.
const GENERATED: &str = "made on the first start";
/// An empty file in the keys directory of a node that has joined and has not written its credentials file yet.
const PENDING: &str = "credentials.pending";
/// The description of a key that a node's environment has set.
const FROM_ENVIRONMENT: &str = "from the environment";

/// The first access key, and how it came about.
#[derive(Clone, Debug)]
pub enum RootKey {
    /// From the configuration; no file is written.
    Given(Credentials),
    /// The configuration names this access key, and is ignored for this reason.
    Ignored(String, &'static str),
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
            Self::Ignored(..) | Self::Unknown => None,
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
    // A restored root may have yet to record the groups that its backup predates.
    let has_groups = node.has_groups() || node.check_root_contact().is_err();
    match given {
        // The node must start even if it lags or the cluster has no quorum, so the key is stored in the background.
        Some(given) if !is_member || is_shared || has_groups => {
            // The greeting can only go by this node's state. The job logs the result, and any error.
            let expected = match plan(node, &given) {
                Ok(Plan::Ignore(reason)) => RootKey::Ignored(given.access_key().to_owned(), reason),
                _ => RootKey::Given(given.clone()),
            };
            tasks.spawn(node.run_job("first-key", move |node| give_root_key(node, given.clone())));
            Ok(expected)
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
        // A group outside the root has no keys until the root's arrive.
        let lacks_keys = node.group_id() != GroupId::ROOT && node.access_keys().is_ok_and(|keys| keys.is_empty());
        if !lacks_keys && node.ready().is_ok() && node.read_caught_up(None).await.is_ok() {
            match put_given(&node, &given).await {
                Ok(_) => return,
                Err(ServerError::RootKeyRefused(Refusal::AccessChanged)) => node.job_waits(&"the key has just changed"),
                Err(ServerError::RootKeyRefused(Refusal::Group(GroupRefusal::Stale))) => {
                    node.job_waits(&"the restored root has yet to learn from a group which secrets were revoked");
                }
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

/// What a start does with the access key of the environment.
enum Plan {
    /// The cluster has the key with this secret.
    Keep,
    Store(Box<PutKey>),
    Ignore(&'static str),
    /// A restored root has yet to recover the keys and the retired secrets.
    Wait,
}

/// The environment adds a key or replaces its secret, but never with a secret that the key has had. That secret may have leaked
/// and been replaced after the variables were written.
fn plan(node: &Node, given: &Credentials) -> Result<Plan, ServerError> {
    let id = given.access_key();
    let is_given = |sealed: &[u8]| node.open_secret(id, sealed).map(|secret| secret.expose() == given.secret_key());
    // This comes first: rows that were read before the end of a recovery may be those of the backup.
    let retired = node.retired_secrets_state()?;
    if retired == RetiredSecrets::Awaited {
        return Ok(Plan::Wait);
    }
    let row = node.access_key(id)?;
    match &row {
        Some(row) if !row.is_permanent_administrator() => return Ok(Plan::Ignore("the key is limited or disabled")),
        Some(row) if is_given(&row.sealed)? => return Ok(Plan::Keep),
        _ if node.group_id() != GroupId::ROOT => return Ok(Plan::Ignore("only members of the root group store a key")),
        _ => {}
    }
    // A rotation before cluster version 8 left the old secret only in the key's row.
    let previous = row.as_ref().and_then(|row| row.previous.as_ref()).map(|previous| previous.sealed.clone());
    for sealed in node.retired_secrets(id)?.into_iter().chain(previous) {
        if is_given(&sealed)? {
            return Ok(Plan::Ignore("this secret has been replaced, or its key removed"));
        }
    }
    if retired == RetiredSecrets::Incomplete {
        return Ok(Plan::Ignore("the root group was restored, and cannot tell whether this secret had been revoked"));
    }
    Ok(Plan::Store(Box::new(PutKey {
        access_key: id.to_owned(),
        replaces: row.map(|row| row.order),
        sealed: node.seal_secret(id, &Secret::new(given.secret_key().to_owned())),
        description: FROM_ENVIRONMENT.to_owned(),
        rights: Rights::administrator(),
        expires_ms: None,
        previous: None,
        disabled: false,
        implies_rights: false,
    })))
}

async fn put_given(node: &Node, given: &Credentials) -> Result<RootKey, ServerError> {
    let access_key = given.access_key();
    match plan(node, given)? {
        Plan::Keep => {}
        Plan::Wait => return Err(ServerError::RootKeyRefused(GroupRefusal::Stale.into())),
        // This command is refused if the key has changed since it was read.
        Plan::Store(key) if node.has_identities() => {
            let put = node.change_identity("", Vec::new(), IdentityChange::PutKey(*key)).await;
            expect_stored(put, access_key, FROM_ENVIRONMENT)?;
        }
        Plan::Store(_) => put_root_key(node, given, FROM_ENVIRONMENT).await?,
        Plan::Ignore(reason) => {
            tracing::warn!(
                access_key,
                "ENTANGLE_ACCESS_KEY and ENTANGLE_SECRET_KEY are ignored: {reason}; unset them on this node, and use \
                 `entangle keys add`, `keys rotate` or `keys recover`"
            );
            return Ok(RootKey::Ignored(access_key.to_owned(), reason));
        }
    }
    Ok(RootKey::Given(given.clone()))
}

async fn ensure_root_key(node: &Node, keys: &Path, given: Option<Credentials>) -> Result<RootKey, ServerError> {
    if let Some(given) = given {
        return put_given(node, &given).await;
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
    expect_stored(put, credentials.access_key(), description)
}

fn expect_stored(put: Result<Outcome, WriteError>, access_key: &str, description: &str) -> Result<(), ServerError> {
    match put.map_err(ServerError::RootKeyWrite)? {
        Outcome::Refused(refusal) => Err(ServerError::RootKeyRefused(refusal)),
        _ => {
            tracing::info!(access_key, "access key stored, {description}");
            Ok(())
        }
    }
}

/// Between two checks whether the node is ready to store or save an access key.
const GIVE_EVERY: Duration = Duration::from_millis(500);
