//! Deletes old backups, and the blobs that only they need.

use async_recursion::async_recursion as boxed;
use node::export::snapshot::Reference;
use serde::Serialize;

use super::RepositoryError;
use super::blobs::{Repository, manifest_path, path_of};
use super::lock::{Lock, Purpose};
use super::manifest::Summary;

/// Blobs that are deleted between two checks of the lock.
const BATCH_BLOBS: usize = 256;

/// What was deleted.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Pruned {
    /// The IDs of the backups.
    pub backups: Vec<String>,
    /// Bytes of the blobs that no remaining backup needs.
    pub bytes: u64,
}

/// Deletes the backups that `is_expired` selects; it sees each once, newest first, while no backup runs.
/// Deletes nothing unless it can read every manifest, and the indexes that remain.
#[boxed(?Send)]
pub async fn prune(
    repository: &Repository,
    is_expired: &mut dyn FnMut(&Summary) -> bool,
) -> Result<Pruned, RepositoryError> {
    let lock = Lock::new(&repository.store, Purpose::Prune);
    lock.hold(Box::pin(delete(repository, &lock, is_expired))).await
}

/// Runs `work` while no process can [`prune`] the repository.
pub async fn without_pruning<T>(repository: &Repository, work: impl Future<Output = T>) -> Result<T, RepositoryError> {
    let lock = Lock::new(&repository.store, Purpose::Backup);
    lock.hold(async { Ok(work.await) }).await
}

async fn delete(
    repository: &Repository,
    lock: &Lock<'_>,
    is_expired: &mut dyn FnMut(&Summary) -> bool,
) -> Result<Pruned, RepositoryError> {
    let (mut unused, mut pruned) = (repository.blobs().await?, Pruned::default());
    // Backups share most of their indexes.
    let mut visited = std::collections::HashSet::new();
    for (id, len) in repository.backups().await?.into_iter().rev() {
        let manifest = match repository.manifest(&id, len).await {
            // Nothing tells which blobs it needs, and another copy of the manifest may exist.
            Err(RepositoryError::WrongKey(_) | RepositoryError::Unverified(_)) => {
                return Err(RepositoryError::UnreadableManifest(id));
            }
            manifest => manifest?,
        };
        if is_expired(&manifest.summary()) {
            pruned.backups.push(id);
            continue;
        }
        for index in Reference::parse_all(&manifest.indexes)? {
            if visited.insert(index.digest) {
                for blob in repository.index(index).await?.into_iter().chain([index]) {
                    unused.remove(&repository.name_of(blob));
                }
            }
        }
    }
    lock.check()?;
    repository.store.delete(&pruned.backups.iter().map(|id| manifest_path(id)).collect::<Vec<_>>()).await?;
    pruned.bytes = unused.values().copied().map(u64::from).sum();
    for batch in unused.into_keys().collect::<Vec<_>>().chunks(BATCH_BLOBS) {
        lock.check()?;
        repository.store.delete(&batch.iter().copied().map(path_of).collect::<Vec<_>>()).await?;
    }
    lock.check()?;
    pruned.bytes += repository.store.delete_unfinished().await?;
    Ok(pruned)
}
