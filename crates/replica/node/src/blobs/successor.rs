//! A fresh placement for a body that arrives slowly.
//!
//! A command may only name a placement that is less than an hour old. So while a slow body is still arriving, its
//! chunks are copied to a new placement in the background, and the writer moves on to that one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::task::JoinHandle;
use types::Timestamp;
use types::object::{Placement, PlacementId};

use super::handle::Blobs;
use super::topology::Stripe;
use crate::error::WriteError;
use crate::host::keys::random;

/// The new placement. If it is dropped, copying stops, and the collector removes the copies.
pub(super) struct Successor {
    blobs: Arc<Blobs>,
    stripe: Option<Arc<Stripe>>,
    bucket: Arc<str>,
    pub(super) id: PlacementId,
    pub(super) placed_at: Timestamp,
    /// Chunks that are copied, or that `task` is copying.
    taken: usize,
    task: Option<JoinHandle<Result<(), WriteError>>>,
    is_dropped: Arc<AtomicBool>,
}

impl Successor {
    pub(super) fn new(blobs: Arc<Blobs>, stripe: Option<Arc<Stripe>>, bucket: Arc<str>) -> Self {
        let (id, placed_at) = (PlacementId(random()), blobs.host.cluster_clock.now());
        blobs.placed.begin(id, blobs.membership().epoch, stripe.clone());
        Self { blobs, stripe, bucket, id, placed_at, taken: 0, task: None, is_dropped: Arc::default() }
    }

    pub(super) fn is_copying(&self) -> bool {
        self.task.as_ref().is_some_and(|task| !task.is_finished())
    }

    /// How many of the first `chunks` chunks have not been taken on yet.
    pub(super) fn lag(&self, chunks: usize) -> usize {
        chunks - self.taken
    }

    /// Waits for the copies that are under way, then starts to copy the remaining chunks of `old`.
    pub(super) async fn copy(&mut self, old: Placement) -> Result<(), WriteError> {
        self.wait().await?;
        if self.blobs.placed.replaces_copies(old.id) {
            self.blobs.placed.note_replacement(self.id);
        }
        let (blobs, id, placed_at, is_dropped) = (self.blobs.clone(), self.id, self.placed_at, self.is_dropped.clone());
        let (start, end, stripe) = (self.taken, old.chunks.len(), self.stripe.clone());
        let bucket = self.bucket.clone();
        self.taken = end;
        self.task = Some(tokio::spawn(async move {
            for index in (0..).take(end).skip(start) {
                if is_dropped.load(Ordering::Relaxed) {
                    break;
                }
                let bytes = blobs.read_back(&old, index, stripe.as_deref()).await?;
                blobs.store((stripe.as_deref(), &bucket), (id, placed_at, index), bytes).await?;
            }
            Ok(())
        }));
        Ok(())
    }

    /// Waits until every chunk that was taken on is durable.
    pub(super) async fn wait(&mut self) -> Result<(), WriteError> {
        let Some(task) = &mut self.task else { return Ok(()) };
        let copied = task.await;
        self.task = None;
        copied.unwrap_or_else(|error| Err(WriteError::Body(error.to_string())))
    }
}

impl Drop for Successor {
    fn drop(&mut self) {
        self.is_dropped.store(true, Ordering::Relaxed);
    }
}
