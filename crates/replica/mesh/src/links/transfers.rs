//! Limits the bodies that cross a link by their bytes, at both ends, and receives long requests.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use types::limits::{MESH_REQUEST_LEN_MAX, MESH_TRANSFERS_LEN_MAX, MESH_TRANSFERS_MAX};

use super::frame::{Header, Kind, Reader};
use super::stream::{Incoming, StreamError};

/// Bytes of a peer's long requests that may be unanswered. The peer keeps to half of this, but it stops counting a request
/// that it has cancelled, while a slow disk here may still hold it.
const RECEIVED_LEN_MAX: usize = 2 * MESH_TRANSFERS_LEN_MAX;
/// A shorter transfer counts as this long, which limits the number of transfers.
const COUNTED_LEN_MIN: usize = MESH_TRANSFERS_LEN_MAX / MESH_TRANSFERS_MAX as usize;
/// Bytes of a request that an [`Allocator`] sees.
const HEAD_LEN: usize = 256;

/// Provides the buffers that long requests are received into.
pub trait Allocator: Send + Sync {
    /// A buffer with capacity for a request of `len` bytes that begins with `head`. What it contains already is padding.
    fn take(&self, head: &[u8], len: usize) -> Vec<u8>;

    /// Shares the filled buffer.
    fn freeze(&self, buffer: Vec<u8>) -> Bytes;
}

/// The free bytes of one link. Each direction has its own, so that downloads do not hold up uploads.
pub(super) struct Transfers {
    pushes: Arc<Semaphore>,
    fetches: Arc<Semaphore>,
    received: Arc<Semaphore>,
    pub(super) allocator: OnceLock<Arc<dyn Allocator>>,
}

impl Transfers {
    pub(super) fn new() -> Self {
        let [pushes, fetches, received] =
            [MESH_TRANSFERS_LEN_MAX, MESH_TRANSFERS_LEN_MAX, RECEIVED_LEN_MAX].map(|len| Arc::new(Semaphore::new(len)));
        Self { pushes, fetches, received, allocator: OnceLock::new() }
    }

    /// The semaphore that a transfer waits for, and the permits that it takes.
    pub(super) fn cost(&self, request_len: usize, response_len: usize) -> (&Arc<Semaphore>, u32) {
        let len = request_len.max(response_len).clamp(COUNTED_LEN_MIN, MESH_TRANSFERS_LEN_MAX);
        let semaphore = if request_len > response_len { &self.pushes } else { &self.fetches };
        (semaphore, u32::try_from(len).expect("the limit is far below 4 GiB"))
    }

    /// Reads the request that has this header, and returns it with its share of the limit. `None` if the limit is reached.
    /// Waiting instead would leave the bytes in the connection's window, which votes need too.
    pub(super) async fn receive(
        &self,
        mut frames: Reader<Incoming>,
        header: Header,
    ) -> Result<Option<(Bytes, Option<OwnedSemaphorePermit>)>, StreamError> {
        if header.len <= MESH_REQUEST_LEN_MAX {
            return Ok(Some((frames.expect(&[Kind::Request]).await?.1, None)));
        }
        let len = u32::try_from(header.len).unwrap_or(u32::MAX);
        let Ok(permit) = self.received.clone().try_acquire_many_owned(len) else { return Ok(None) };
        let Some(allocator) = self.allocator.get().filter(|_| !header.is_sealed) else {
            return Ok(Some((frames.expect(&[Kind::Request]).await?.1, Some(permit))));
        };
        // The permit covers the claimed length, so the buffer may be allocated before the bytes arrive.
        let mut head = Vec::new();
        frames.append(&mut head, HEAD_LEN).await?;
        let mut buffer = allocator.take(&head, header.len);
        let start = buffer.len();
        buffer.extend_from_slice(&head);
        frames.append(&mut buffer, header.len).await?;
        Ok(Some((allocator.freeze(buffer).slice(start..), Some(permit))))
    }
}
