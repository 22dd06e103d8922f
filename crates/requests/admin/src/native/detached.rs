//! Runs changes of several steps in tasks of their own. A request's future is dropped when its client disconnects, which would
//! end such a change between two steps.

use std::sync::Arc;

use futures::future::BoxFuture;
use s3s::{S3Error, S3Result};
use tokio::sync::{Semaphore, oneshot, watch};

use crate::limits::DETACHED_CHANGES_MAX;

/// The changes that a node finishes even without their clients.
#[derive(Clone)]
pub struct DetachedChanges(Arc<Semaphore>);

impl Default for DetachedChanges {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(DETACHED_CHANGES_MAX)))
    }
}

impl DetachedChanges {
    /// Once `change` has begun, it ends early only if its client is gone and the node is stopping.
    pub async fn run<T: Send + 'static>(
        &self,
        change: BoxFuture<'static, S3Result<T>>,
        mut stopped: watch::Receiver<bool>,
    ) -> S3Result<T> {
        let permit = Arc::clone(&self.0).acquire_owned().await.map_err(S3Error::internal_error)?;
        let (mut sender, receiver) = oneshot::channel();
        tokio::spawn(async move {
            let abandoned = async {
                sender.closed().await;
                let _ = stopped.wait_for(|is_stopped| *is_stopped).await;
            };
            let result = tokio::select! {
                result = change => result,
                () = abandoned => return,
            };
            drop(permit);
            if let Err(Err(error)) = sender.send(result) {
                // The message may name an object.
                tracing::warn!(code = error.code().as_str(), "a change failed after its client had disconnected");
            }
        });
        receiver.await.map_err(S3Error::internal_error)?
    }
}
