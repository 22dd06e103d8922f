//! The directory or bucket of a repository, with retries.
//!
//! A vault's client gives up early, because another vault can step in. A repository has no substitute, so every request here is
//! repeated until an outage has lasted minutes. All requests are idempotent.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bodies::keys::random;
use bytes::Bytes;
use futures::TryStreamExt as _;
use node::pacing::Backoff;
use parking_lot::Mutex;
use store::external::{External, ExternalError, Listed, Progress};

use super::blobs::{backup_at, blob_at};

/// How long a request is repeated.
const RETRY_FOR: Duration = Duration::from_secs(300);
/// The same until the service has responded once, when a wrong endpoint or bucket name is the likelier cause.
const FIRST_RETRY_FOR: Duration = Duration::from_secs(20);
/// The default time without progress after which an attempt is given up.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);
/// Each stall of a request doubles its time-out, so often at most.
const DOUBLINGS_MAX: u32 = 4;
/// The end of an upload waits in the socket's buffer, where its progress cannot be seen. It gets time to drain at this rate.
const DRAIN_BYTES_PER_S: u64 = 128 << 10;
const SOCKET_BUFFER_LEN_MAX: u64 = 4 << 20;
/// One stalled attempt can use up `FIRST_RETRY_FOR` by itself.
const ATTEMPTS_MIN: u32 = 3;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));
/// A request that has failed for this long is reported, at most once per `NOTICE_INTERVAL`.
const NOTICE_AFTER: Duration = Duration::from_secs(5);
const NOTICE_INTERVAL: Duration = Duration::from_secs(30);

/// Receives the error of a request that keeps failing and is being retried.
pub type RetryNotice = Arc<dyn Fn(&ExternalError) + Send + Sync>;

#[derive(Clone)]
pub(super) struct Store {
    external: External,
    pub(super) retries: Retries,
}

impl Store {
    pub(super) fn new(external: External, is_directory: bool) -> Self {
        // The errors of a file system, such as a full disk, do not pass by themselves.
        let limits = (!is_directory).then_some((FIRST_RETRY_FOR, RETRY_FOR));
        Self { external, retries: Retries { limits, stall_timeout: STALL_TIMEOUT, ..Retries::default() } }
    }

    pub(super) async fn put(&self, name: &str, bytes: Bytes) -> Result<(), ExternalError> {
        self.retries.run(|| self.external.put_object(name, bytes.clone())).await
    }

    pub(super) async fn get(&self, name: &str, len: usize) -> Result<Bytes, ExternalError> {
        self.retries.run(|| self.external.get_object(name, len)).await
    }

    pub(super) async fn test(&self, name: &str, len: usize) -> Result<(), ExternalError> {
        self.retries.run(|| self.external.test_object(name, len)).await
    }

    pub(super) async fn delete(&self, names: &[String]) -> Result<(), ExternalError> {
        self.retries.run(|| self.external.delete_objects(names)).await
    }

    /// Deletes what killed backups have left in a directory, and returns its bytes. No backup may be running.
    pub(super) async fn delete_unfinished(&self) -> Result<u64, ExternalError> {
        let blobs_len = self.external.delete_unfinished("blobs", |path| blob_at(path).is_some()).await?;
        Ok(blobs_len + self.external.delete_unfinished("backups", |path| backup_at(path).is_some()).await?)
    }

    /// Lists a directory. A failure starts the listing again, so it should have few pages.
    pub(super) async fn list(&self, directory: &str) -> Result<Vec<Listed>, ExternalError> {
        self.retries.run(|| async { self.external.list_objects(directory).await.try_collect().await }).await
    }

    /// Lists a directory whose subdirectories are `00` to `ff`. An object may be visited twice.
    pub(super) async fn list_sharded(
        &self,
        directory: &str,
        mut visit: impl FnMut(Listed),
    ) -> Result<(), ExternalError> {
        let whole = async {
            let mut listing = self.external.list_objects(directory).await;
            while let Some(object) = listing.try_next().await? {
                visit(object);
            }
            Ok(())
        };
        match self.retries.watch(0, Box::pin(whole)).await {
            Err(ExternalError::Failed(_) | ExternalError::Stalled(_)) => {}
            listed => return listed,
        }
        // On a service that fails often, a listing of thousands of pages would never reach its end.
        for shard in 0..=u8::MAX {
            self.list(&format!("{directory}/{shard:02x}")).await?.into_iter().for_each(&mut visit);
        }
        Ok(())
    }
}

/// The retry policy. Clones share what they know of the service.
#[derive(Clone, Default)]
pub(super) struct Retries {
    /// How long to retry before and after the service's first response; `None` for no retries.
    limits: Option<(Duration, Duration)>,
    pub(super) stall_timeout: Duration,
    pub(super) notice: Option<RetryNotice>,
    has_responded: Arc<AtomicBool>,
    noticed: Arc<Mutex<Option<Instant>>>,
}

impl Retries {
    async fn run<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, ExternalError>
    where
        F: Future<Output = Result<T, ExternalError>>,
    {
        let (mut first_failure, mut attempts, mut stalls) = (None, 0, 0);
        loop {
            let error = match self.watch(stalls, Box::pin(attempt())).await {
                Err(error @ ExternalError::Failed(_)) => error,
                Err(error @ ExternalError::Stalled(_)) => {
                    stalls += 1;
                    error
                }
                result => {
                    self.has_responded.store(true, Ordering::Relaxed);
                    return result;
                }
            };
            attempts += 1;
            let failing_for = first_failure.get_or_insert_with(Instant::now).elapsed();
            let Some((first, later)) = self.limits else { return Err(error) };
            let limit = if self.has_responded.load(Ordering::Relaxed) { later } else { first };
            if attempts >= ATTEMPTS_MIN && failing_for >= limit {
                return Err(error);
            }
            if failing_for >= NOTICE_AFTER || stalls > 0 {
                self.report(&error);
            }
            let backoff = BACKOFF.pause(attempts);
            // Jitter keeps the parallel requests from returning together.
            tokio::time::sleep(backoff / 2 + backoff * u32::from(random::<1>()[0]) / 512).await;
        }
    }

    /// Ends an attempt that makes no progress. Earlier ones have stalled `stalls` times.
    async fn watch<T>(
        &self,
        stalls: u32,
        attempt: impl Future<Output = Result<T, ExternalError>>,
    ) -> Result<T, ExternalError> {
        if self.limits.is_none() {
            return attempt.await;
        }
        let progress = Progress::new(Arc::default());
        let stalled = async {
            loop {
                let drain = Duration::from_secs(progress.buffered_len().min(SOCKET_BUFFER_LEN_MAX) / DRAIN_BYTES_PER_S);
                let timeout = (self.stall_timeout + drain) * (1 << stalls.min(DOUBLINGS_MAX));
                match timeout.checked_sub(progress.idle()) {
                    Some(left) => tokio::time::sleep(left.min(self.stall_timeout)).await,
                    None => return ExternalError::Stalled(timeout.as_secs()),
                }
            }
        };
        tokio::select! {
            biased;
            result = progress.observe(attempt) => result,
            error = stalled => Err(error),
        }
    }

    fn report(&self, error: &ExternalError) {
        let mut noticed = self.noticed.lock();
        if let Some(notice) = self.notice.as_ref().filter(|_| noticed.is_none_or(|at| at.elapsed() >= NOTICE_INTERVAL))
        {
            *noticed = Some(Instant::now());
            notice(error);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Runs a request that fails `failures` times, and returns whether it succeeded and its attempts.
    async fn attempts(retries: &Retries, error: ExternalError, failures: u32) -> (bool, u32) {
        let count = Cell::new(0);
        let attempt = || async { if count.replace(count.get() + 1) < failures { Err(error.clone()) } else { Ok(()) } };
        (retries.run(attempt).await.is_ok(), count.get())
    }

    #[tokio::test]
    async fn only_temporary_failures_are_retried_and_longer_once_the_service_has_responded() {
        let failed = || ExternalError::Failed("503".to_owned());
        let retries =
            Retries { limits: Some((Duration::ZERO, RETRY_FOR)), stall_timeout: STALL_TIMEOUT, ..Retries::default() };
        assert_eq!(attempts(&retries, failed(), 9).await, (false, ATTEMPTS_MIN));
        assert_eq!(attempts(&retries, ExternalError::Denied(String::new()), 9).await, (false, 1));
        assert_eq!(attempts(&retries, ExternalError::Missing, 9).await, (false, 1));
        assert_eq!(attempts(&retries, failed(), ATTEMPTS_MIN).await, (true, ATTEMPTS_MIN + 1));
        assert_eq!(attempts(&Retries::default(), failed(), 9).await, (false, 1));
    }
}
