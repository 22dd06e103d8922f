//! Stores the large bodies that a move brings from another group.

use std::sync::Arc;

use bodies::chunk::WireChunk;
use bytes::Bytes;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use types::object::Placement;

use super::handle::Blobs;
use crate::error::WriteError;
use crate::host::memory::Transfer;

const CHUNKS_AT_ONCE: usize = 4;

impl Blobs {
    /// Copies bodies as the bucket's rule says. Each pair has a body's names in the source and here, and `fetch` reads from the source.
    pub(crate) async fn store_moved<F: Future<Output = Result<Bytes, WriteError>>>(
        self: &Arc<Self>,
        bucket: &str,
        bodies: &[(Placement, Placement)],
        fetch: impl Fn(WireChunk) -> F,
    ) -> Result<(), WriteError> {
        let len = bodies.iter().map(|(_, body)| body.len()).sum();
        let _memory = self.reserve(bucket, Transfer::Copy(len)).await?;
        let stripe = self.stripe(bucket).map_err(|error| WriteError::Body(error.to_string()))?;
        let mut chunks = Vec::new();
        for (source, body) in bodies {
            self.placed.begin(body.id, self.membership().epoch, stripe.clone());
            self.placed.note_replacement(body.id);
            chunks.extend(WireChunk::all_of(source).map(|chunk| (chunk, (body.id, body.placed_at, chunk.index))));
        }
        let (stripe, fetch) = (stripe.as_deref(), &fetch);
        let copies = stream::iter(chunks).map(move |(source, name)| async move {
            self.host.admit_upload()?;
            let bytes = fetch(source).await?;
            self.host.metrics.placed(bytes.len());
            if self.store((stripe, bucket), name, bytes).await? != source.chunk {
                return Err(WriteError::Body("the source has sent a damaged chunk".to_owned()));
            }
            Ok(())
        });
        copies.buffer_unordered(CHUNKS_AT_ONCE).try_collect().await
    }
}
