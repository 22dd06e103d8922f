//! Connects the ledger's files to the archive, whose segments are read like any large body.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bodies::chunk::WireChunk;
use bytes::Bytes;
use store::log::LogFiles;
use tokio::runtime::Handle;

use crate::blobs::Blobs;
use crate::blobs::fetch::Whereabouts;
use crate::error::BodyError;
use crate::group::state::StateStore;
use crate::host::lifetime::block_on;
use crate::replica::archive::ArchiveReader;

/// Longer than a member or a vault may take to send a chunk.
const READ_TIMEOUT: Duration = Duration::from_secs(90);

/// The references are weak, because the files outlive the node in the hands of its readers. Call it inside a runtime.
pub(crate) fn connect(log: &LogFiles, state: &Arc<StateStore>, blobs: &Arc<Blobs>) {
    let (state, blobs, runtime) = (Arc::downgrade(state), Arc::downgrade(blobs), Handle::current());
    let read = move |chunk, range| {
        let stopping = || "the node is stopping".to_owned();
        let blobs = blobs.upgrade().ok_or_else(stopping)?;
        let read = async move { blobs.host.lifetime.unless_stopped(Box::pin(read(&blobs, chunk, range))).await };
        let read = block_on(&runtime, READ_TIMEOUT, read).ok_or("no copy was read in time")?;
        read.map_err(|_| stopping())?.map_err(|error| error.to_string())
    };
    let stored = move || state.upgrade().map(|state| state.stored_owned());
    log.set_archive(Arc::new(ArchiveReader::new(Box::new(stored), Box::new(read))));
}

pub(crate) async fn read(blobs: &Arc<Blobs>, chunk: WireChunk, range: Range<usize>) -> Result<Bytes, BodyError> {
    let whereabouts = Whereabouts::of(blobs.stripe("")?.as_deref(), chunk.placement)
        .with_layout(blobs.layout("")?.as_ref(), chunk.placement);
    // A reader of whole chunks goes through the archive once, and would only displace objects from the cache.
    if range.len() == chunk.chunk.len as usize {
        blobs.read_whole(chunk, &whereabouts).await
    } else {
        blobs.read(chunk, range, &whereabouts).await
    }
}
