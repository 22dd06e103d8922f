//! Keeps repair from writing a chunk again after an erasure has removed it.
//!
//! A repair holds a permit while it writes, and gets none for an erased body. An erasure waits for all permits before it removes
//! bodies. So a write either ends before this member's removal, or does not begin.

use std::ops::ControlFlow;

use bodies::chunk::WireChunk;
use bytes::Bytes;
use catalog::query;
use tokio::sync::RwLockReadGuard;
use types::OrderKey;
use types::limits::PLACEMENT_AGE_NS_MAX;
use types::state::{ReadError, StateRead};

use super::{Blobs, ChunkError};

impl Blobs {
    /// The permit to write a chunk or its pieces again; `None` if its body was erased.
    pub(crate) async fn permit_rewrite(&self, chunk: WireChunk) -> Result<Option<RwLockReadGuard<'_, ()>>, ReadError> {
        let permit = self.rewrites.read().await;
        Ok((!self.with_rows(|rows| is_erased(rows, chunk))?).then_some(permit))
    }

    /// Writes a verified chunk to the local vault unless its body was erased. Returns whether it did.
    pub(crate) async fn rewrite_chunk(&self, chunk: WireChunk, bytes: Bytes) -> Result<bool, ChunkError> {
        let Some(_permit) = self.permit_rewrite(chunk).await? else { return Ok(false) };
        self.put_chunk(chunk, bytes).await.map(|()| true)
    }

    /// Waits for the writes that have a permit.
    pub(crate) async fn await_rewrites(&self) {
        drop(self.rewrites.write().await);
    }
}

/// A missing reference is not enough: a member that lags or joins stores bodies that its state does not know yet.
fn is_erased(rows: &dyn StateRead, chunk: WireChunk) -> Result<bool, ReadError> {
    if query::body_referenced(rows, chunk.placement)? {
        return Ok(false);
    }
    // The margin allows for the clock of the member that placed the body.
    let since = OrderKey { timestamp: chunk.placed_at.minus_ns(PLACEMENT_AGE_NS_MAX), ..OrderKey::default() };
    let mut is_named = false;
    query::erasures(rows, since, |row| {
        is_named = row.placements.contains(&chunk.placement);
        if is_named { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(is_named)
}
