//! Recovery from a lost administrator's key. An operator leaves a new key in the keys directory, and the node stores it.
//!
//! This grants nothing new: the files in that directory already decrypt every secret, and admit new nodes.

use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use client::Credentials;
use node::Node;

use crate::credentials::{self, CredentialsError};
use crate::error::ServerError;
use crate::root_key::put_root_key;

/// The file with the key that is to be stored. It becomes the credentials file. The name must be one that no operator
/// would give a spare credentials file, because the key in it would become an administrator.
pub const REQUEST_FILE: &str = "add-administrator.request";
/// The former credentials file, which may be the only copy of a secret that still works.
const FORMER_FILE: &str = "credentials.old";
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Generates a key for the node to store, or returns the one that is waiting. `owner` describes a file that the node wrote.
pub fn request(keys: &Path, owner: &Metadata) -> Result<Credentials, CredentialsError> {
    let path = keys.join(REQUEST_FILE);
    if let Some(waiting) = credentials::read(&path)? {
        return Ok(waiting);
    }
    let (key, draft) = (credentials::generate()?, keys.join("add-administrator.draft"));
    // Only an interrupted request leaves this file. If it cannot be removed, writing it reports the error.
    let _ = fs::remove_file(&draft);
    credentials::write(&draft, &key)?;
    // The node could not read a private file of root's.
    let handed_over = lchown(&draft, Some(owner.uid()), None).and_then(|()| fs::rename(&draft, &path));
    handed_over.map_err(|error| CredentialsError::Write(path, error))?;
    Ok(key)
}

/// Serves requests for as long as the node runs.
pub(crate) async fn serve(node: Node, keys: PathBuf) {
    loop {
        node::clock::poll_pause(POLL_INTERVAL).await;
        match store_requested(&node, &keys).await {
            Ok(()) => node.job_succeeded(),
            Err(error) => node.job_failed(&format!("the key of `entangle keys recover` was not added: {error}")),
        }
    }
}

async fn store_requested(node: &Node, keys: &Path) -> Result<(), ServerError> {
    let Some(key) = credentials::read(&keys.join(REQUEST_FILE))? else { return Ok(()) };
    node.catch_up_shared().await.map_err(ServerError::RootKeyWrite)?;
    // After a crash the key may be stored already. Storing it again would undo a later restriction.
    if node.access_key(key.access_key())?.is_none() {
        put_root_key(node, &key, "recovered from the keys directory").await?;
        tracing::warn!(access_key = key.access_key(), "`entangle keys recover` has added an administrator");
    }
    Ok(replace_credentials(keys).map_err(|error| CredentialsError::Write(credentials::path_in(keys), error))?)
}

fn replace_credentials(keys: &Path) -> io::Result<()> {
    let _delay = files::sealed::delay_conversion();
    let path = credentials::path_in(keys);
    if let Err(error) = fs::rename(&path, keys.join(FORMER_FILE))
        && error.kind() != ErrorKind::NotFound
    {
        return Err(error);
    }
    fs::rename(keys.join(REQUEST_FILE), path)?;
    fs::File::open(keys)?.sync_all()
}
