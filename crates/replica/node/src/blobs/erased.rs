//! Keeps repair and late transfers from writing a chunk after an erasure has removed it.
//!
//! A repair holds a permit while it writes, and gets none for an erased body. An erasure waits for all permits before it removes
//! bodies. So a write either ends before this member's removal, or does not begin.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use bodies::chunk::WireChunk;
use bytes::Bytes;
use catalog::query;
use placement::space::Class;
use tokio::sync::RwLockReadGuard;
use types::OrderKey;
use types::limits::PLACEMENT_AGE_NS_MAX;
use types::object::PlacementId;
use types::state::{ReadError, StateRead};

use super::chunks::ChunkError;
use super::handle::Blobs;
use super::pins::Pin;
use crate::host::progress;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Blobs {
    /// The permit to write a chunk or its pieces again; `None` if its body was erased.
    pub(crate) async fn permit_rewrite(&self, chunk: WireChunk) -> Result<Option<RwLockReadGuard<'_, ()>>, ReadError> {
        let permit = self.rewrites.read().await;
        Ok((!self.with_rows(|rows| is_erased(rows, chunk))?).then_some(permit))
    }

    /// Writes a verified chunk to the local vault unless its body was erased. Returns whether it did.
    pub(crate) async fn rewrite_chunk(&self, chunk: WireChunk, bytes: Bytes, class: Class) -> Result<bool, ChunkError> {
        let Some(_permit) = self.permit_rewrite(chunk).await? else { return Ok(false) };
        self.put_chunk(chunk, bytes, class).await.map(|()| true)
    }

    /// The permit to store what another member has pushed. After a hedge, a push can arrive when its object is already erased.
    pub(super) fn permit_push(&self, chunk: WireChunk) -> Result<Pin, ChunkError> {
        let pin = self.hedging.writing.pin(chunk.placement);
        // A member whose state cannot be read still stores bodies. Garbage collection removes one that was erased.
        if self.with_rows(|rows| is_erased(rows, chunk)).unwrap_or(false) { Err(ChunkError::Erased) } else { Ok(pin) }
    }

    /// Waits for the repairs that have a permit, and for the late and unconfirmed transfers of these bodies.
    pub(crate) async fn await_writes(&self, bodies: &BTreeSet<PlacementId>) -> Result<(), ReadError> {
        drop(self.rewrites.write().await);
        let began = Instant::now();
        // The system calls of a cancelled write continue without a permit. After the timeout, the removal reports the disk.
        let has_older_call = || {
            let disks = self.vault.disks().into_iter().map(|disk| disk.oldest_operation);
            let oldest = disks.fold(self.vault.oldest_operation(), Duration::max);
            (began.elapsed()..self.host.config.storage.disk_timeout).contains(&oldest)
        };
        while bodies.iter().any(|body| self.hedging.writing.has(*body)) || has_older_call() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let time_left = self.vaults()?.own().filter_map(|vault| vault.unconfirmed().time_left(bodies)).max();
        if let Some(time_left) = time_left {
            progress::waiting("a write that was given up may still reach a vault", tokio::time::sleep(time_left)).await;
        }
        Ok(())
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
