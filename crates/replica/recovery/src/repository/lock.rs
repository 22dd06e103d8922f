//! Keeps the deletion of old backups from removing a blob that a running backup reuses.
//!
//! Each process writes its lock before it lists the others, so at least one of two processes sees the other. That needs no
//! conditional write, which some stores ignore.

use std::time::{Duration, SystemTime};

use bodies::keys::random;
use bytes::Bytes;
use parking_lot::Mutex;
use store::external::Listed;
use types::storage::BackupSource;

use super::RepositoryError;
use super::retries::Store;

const RENEW_EVERY: Duration = Duration::from_secs(60);
/// A holder stops after this time without a renewal.
const VALID_FOR: Duration = Duration::from_secs(300);
/// How long the removal of a lock is tried. The work may have failed because the service is down.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(45);
/// Others ignore a lock after this time.
const STALE_AFTER_MS: i64 = 600_000;
/// The same for a restore onto a cluster, whose lock is not renewed until its first node starts.
const RESTORE_STALE_AFTER_MS: i64 = 7 * 24 * 3_600_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Backup,
    Prune,
}

pub(super) struct Lock<'a> {
    store: &'a Store,
    name: String,
    purpose: Purpose,
    /// Wall time, because the monotonic clock stands still while a machine sleeps.
    renewed: Mutex<SystemTime>,
}

impl<'a> Lock<'a> {
    pub(super) fn new(store: &'a Store, purpose: Purpose) -> Self {
        let word = if purpose == Purpose::Backup { "backup" } else { "prune" };
        let name = format!("locks/{word}-{}", hex::encode(random::<8>()));
        Self { store, name, purpose, renewed: Mutex::new(SystemTime::now()) }
    }

    /// Takes the lock, renews it while `work` runs, and removes it.
    pub(super) async fn hold<T>(
        &self,
        work: impl Future<Output = Result<T, RepositoryError>>,
    ) -> Result<T, RepositoryError> {
        self.renew().await?;
        let guarded = async {
            self.give_way().await?;
            work.await
        };
        let result = tokio::select! {
            result = guarded => result,
            lost = self.keep() => Err(lost),
        };
        // A lock that stays behind expires.
        let _ = tokio::time::timeout(RELEASE_TIMEOUT, self.store.delete(std::slice::from_ref(&self.name))).await;
        result
    }

    /// Call this before every step that is safe only under the lock.
    pub(super) fn check(&self) -> Result<(), RepositoryError> {
        let is_valid = self.renewed.lock().elapsed().unwrap_or_default() < VALID_FOR;
        if is_valid { Ok(()) } else { Err(RepositoryError::LockLost) }
    }

    async fn renew(&self) -> Result<(), RepositoryError> {
        let began = SystemTime::now();
        self.store.put(&self.name, Bytes::from_static(b"\n")).await?;
        self.check()?;
        *self.renewed.lock() = began;
        Ok(())
    }

    async fn keep(&self) -> RepositoryError {
        loop {
            tokio::time::sleep(RENEW_EVERY).await;
            // Retries must not delay the check: the work has to stop before others take the lock for abandoned.
            let _ = tokio::time::timeout(RENEW_EVERY, self.renew()).await;
            if let Err(lost) = self.check() {
                return lost;
            }
        }
    }

    async fn give_way(&self) -> Result<(), RepositoryError> {
        let locks = self.store.list("locks").await?;
        let now_ms = locks.iter().find(|lock| lock.name == self.name).ok_or(RepositoryError::LockLost)?.modified_ms;
        let is_other = |lock: &Listed| {
            lock.name != self.name && ["locks/backup-", "locks/prune-"].iter().any(|start| lock.name.starts_with(start))
        };
        let (stale, live): (Vec<_>, Vec<_>) =
            locks.into_iter().filter(is_other).partition(|lock| is_stale(lock, now_ms));
        if let Some(lock) = live.iter().find(|lock| self.purpose == Purpose::Prune && is_of_restore(lock)) {
            return Err(RepositoryError::Restoring(lock.name.clone()));
        }
        if live.iter().any(|lock| self.purpose == Purpose::Prune || lock.name.starts_with("locks/prune-")) {
            return Err(RepositoryError::Locked);
        }
        if self.purpose == Purpose::Prune {
            self.store.delete(&stale.into_iter().map(|lock| lock.name).collect::<Vec<_>>()).await?;
        }
        Ok(())
    }
}

/// Leaves the lock of a restore onto a cluster. Its members renew it, and remove it when they have fetched everything.
pub(super) async fn leave_for_restore(store: &Store, source: &BackupSource) -> Result<(), RepositoryError> {
    let name = source.lock_name();
    store.put(&name, Bytes::from_static(b"\n")).await?;
    let locks = store.list("locks").await?;
    let now_ms = locks.iter().find(|lock| lock.name == name).ok_or(RepositoryError::LockLost)?.modified_ms;
    if locks.iter().any(|lock| lock.name.starts_with("locks/prune-") && !is_stale(lock, now_ms)) {
        store.delete(&[name]).await?;
        return Err(RepositoryError::Locked);
    }
    Ok(())
}

fn is_of_restore(lock: &Listed) -> bool {
    lock.name.starts_with(BackupSource::LOCK_PREFIX)
}

fn is_stale(lock: &Listed, now_ms: i64) -> bool {
    now_ms - lock.modified_ms > if is_of_restore(lock) { RESTORE_STALE_AFTER_MS } else { STALE_AFTER_MS }
}
