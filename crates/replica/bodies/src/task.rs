//! Blocking work, such as hashing and coding, in async code.

/// Work was abandoned because the node is shutting down.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the node is stopping")]
pub struct Stopping;

/// Runs blocking work outside the async runtime's worker threads.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Stopping> {
    tokio::task::spawn_blocking(work).await.map_err(|_| Stopping)
}
