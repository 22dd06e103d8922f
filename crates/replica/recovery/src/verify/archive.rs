//! Makes the archived entries of a stopped node's ledger readable.

use std::path::PathBuf;
use std::sync::Arc;

use bodies::chunk::WireChunk;
use bytes::Bytes;
use catalog::query;
use node::stopped::ArchiveReader;
use store::log::LogFiles;
use store::state::FjallState;
use store::vault::Vault;

use super::chunks::Chunks;

/// `read` returns a whole verified chunk, or why it cannot.
pub(crate) fn connect(
    log: &LogFiles,
    state: &Arc<FjallState>,
    read: impl Fn(WireChunk) -> Result<Bytes, String> + Send + Sync + 'static,
) {
    let state = Arc::downgrade(state);
    let read = move |chunk, range| read(chunk).map(|bytes| bytes.slice(range));
    log.set_archive(Arc::new(ArchiveReader::new(Box::new(move || state.upgrade()), Box::new(read))));
}

/// Reads the archive from copies or shards in these vault directories. One that does not open is skipped.
pub(crate) fn connect_vaults(log: &LogFiles, state: &Arc<FjallState>, paths: impl IntoIterator<Item = PathBuf>) {
    let storage = query::storage(state.as_ref()).unwrap_or_default();
    let vaults: Vec<Vault> = paths.into_iter().filter_map(|path| Vault::existing(path).ok()).collect();
    let chunks = vaults.first().and_then(|first| Some(Chunks::new(first.clone()).ok()?.with_codes(storage.codes())));
    connect(log, state, move |chunk| {
        let read = chunks.as_ref().and_then(|chunks| chunks.read_from(&vaults, chunk));
        read.ok_or_else(|| "these disks do not hold it".to_owned())
    });
}
