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
    let open = |path| Some(Chunks::new(Vault::existing(path).ok()?).ok()?.with_codes(storage.codes()));
    let vaults: Vec<Chunks> = paths.into_iter().filter_map(open).collect();
    connect(log, state, move |chunk| {
        let copy = vaults.iter().find_map(|vault| vault.get(chunk.name(), chunk.chunk.len).ok());
        let assemble = || vaults.split_first().and_then(|(first, others)| first.assemble(others, chunk));
        copy.or_else(assemble).ok_or_else(|| "these disks do not hold it".to_owned())
    });
}
