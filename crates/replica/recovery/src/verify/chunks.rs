//! Blocking access to the vault's chunks, with read-ahead on a private runtime.

use std::io;
use std::sync::mpsc;

use bodies::chunk::WireChunk;
use bodies::shards::{read_stopped, shapes};
use bytes::Bytes;
use futures::StreamExt as _;
use store::external::PieceName;
use store::vault::{ChunkName, Vault, VaultError};
use types::Timestamp;
use types::object::{Chunk, Placement, PlacementId};

/// Chunks of one body that are read ahead.
const READ_AHEAD: usize = 4;

/// A vault for blocking callers.
pub(crate) struct Chunks {
    vault: Vault,
    /// The codes of the shards that may stand in for a full copy.
    codes: Vec<(u8, u8)>,
    /// `None` only while it is dropped.
    runtime: Option<tokio::runtime::Runtime>,
}

impl Chunks {
    pub(crate) fn new(vault: Vault) -> io::Result<Self> {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).thread_name("vault").enable_time().build()?;
        Ok(Self { vault, codes: Vec::new(), runtime: Some(runtime) })
    }

    /// Makes [`Chunks::each`] and [`Chunks::read_from`] read shards of these codes.
    pub(crate) fn with_codes(mut self, codes: &[(u8, u8)]) -> Self {
        self.codes = codes.to_vec();
        self
    }

    /// A verified chunk, from the copies or shards in any of these vaults.
    pub(crate) fn read_from(&self, vaults: &[Vault], chunk: WireChunk) -> Option<Bytes> {
        let (vaults, codes) = (vaults.to_vec(), self.codes.clone());
        self.run(async move { Ok(read_stopped(&vaults, chunk, &codes).await) }).ok()?
    }

    /// Why the operating system refuses to read a copy or a shard of a chunk, which may then be intact.
    pub(crate) fn read_failure(&self, vaults: &[Vault], chunk: WireChunk) -> Option<VaultError> {
        let (vaults, codes) = (vaults.to_vec(), self.codes.clone());
        let unless_refused = |read: Result<Bytes, VaultError>| match read {
            Err(error @ VaultError::Io { .. }) => Err(error),
            _ => Ok(()),
        };
        let read_all = async move {
            let shapes: Vec<_> = codes.into_iter().flat_map(shapes).collect();
            for vault in &vaults {
                unless_refused(vault.get_named(chunk.name(), chunk.chunk.len).await)?;
                for shape in &shapes {
                    unless_refused(vault.get_shard(chunk.piece(*shape)).await)?;
                }
            }
            Ok(())
        };
        self.run(read_all).err()
    }

    /// The names of the shards whose placement ID begins with this byte.
    pub(crate) fn list_shards(&self, prefix: u8) -> Result<Vec<(PieceName, u64)>, VaultError> {
        let vault = self.vault.clone();
        self.run(async move { vault.list_shards(prefix).await })
    }

    /// Compares a shard with its checksum.
    pub(crate) fn check_shard(&self, name: PieceName) -> Result<(), VaultError> {
        let vault = self.vault.clone();
        self.run(async move { vault.get_shard(name).await.map(drop) })
    }

    /// Runs a future to its end, wherever the caller is.
    fn run<T: Send + 'static>(
        &self,
        future: impl Future<Output = Result<T, VaultError>> + Send + 'static,
    ) -> Result<T, VaultError> {
        let (sender, receiver) = mpsc::sync_channel(1);
        let runtime = self.runtime.as_ref().expect("it is there until this is dropped");
        runtime.spawn(async move {
            // Nobody waits any more only when the caller panicked.
            let _ = sender.send(future.await);
        });
        receiver.recv().unwrap_or_else(|_| Err(panicked()))
    }

    /// Gives each chunk of a body, checked against its digest, in order; goes on after one that fails.
    pub(crate) fn each(&self, placement: &Placement, mut visit: impl FnMut(u32, Result<Bytes, VaultError>)) {
        let count = u32::try_from(placement.chunks.len()).unwrap_or(u32::MAX);
        let (sender, receiver) = mpsc::sync_channel(READ_AHEAD);
        let (vault, placement, codes) = (self.vault.clone(), placement.clone(), self.codes.clone());
        let runtime = self.runtime.as_ref().expect("it is there until this is dropped");
        runtime.spawn(async move {
            let reads = WireChunk::all_of(&placement).map(|chunk| read(&vault, chunk, &codes));
            let mut reads = futures::stream::iter(reads).buffered(READ_AHEAD);
            while let Some(read) = reads.next().await {
                // Waiting here holds up this runtime's one task only.
                if tokio::task::block_in_place(|| sender.send(read)).is_err() {
                    return;
                }
            }
        });
        for index in 0..count {
            visit(index, receiver.recv().unwrap_or_else(|_| Err(panicked())));
        }
    }

    /// The names of all chunks.
    pub(crate) fn list(&self) -> Result<Vec<ChunkName>, VaultError> {
        let vault = self.vault.clone();
        self.run(async move { vault.list().await })
    }

    /// Places a chunk, durably.
    pub(crate) fn put(
        &self,
        id: PlacementId,
        placed_at: Timestamp,
        index: u32,
        bytes: Bytes,
    ) -> Result<Chunk, VaultError> {
        let vault = self.vault.clone();
        self.run(async move { vault.put_chunk(id, placed_at, index, bytes).await })
    }
}

/// A damaged copy stays an error even if shards could replace it, so that verification reports it.
async fn read(vault: &Vault, chunk: WireChunk, codes: &[(u8, u8)]) -> Result<Bytes, VaultError> {
    match vault.get_named(chunk.name(), chunk.chunk.len).await {
        Err(missing @ VaultError::Missing(_)) => {
            read_stopped(std::slice::from_ref(vault), chunk, codes).await.ok_or(missing)
        }
        copy => copy,
    }
}

fn panicked() -> VaultError {
    VaultError::Io { file: "the vault".to_owned(), reason: "one of its tasks panicked".to_owned() }
}

impl Drop for Chunks {
    fn drop(&mut self) {
        // A runtime must not be dropped, and so waited for, inside another one.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_cannot_be_opened_differs_from_a_missing_one() {
        let folder = tempfile::tempdir().unwrap();
        let vaults = [Vault::local(folder.path().join("vault")).unwrap()];
        let (chunks, id, at) = (Chunks::new(vaults[0].clone()).unwrap(), PlacementId([1; 16]), Timestamp(1));
        let chunk = WireChunk::new(id, at, 0, chunks.put(id, at, 0, Bytes::from_static(b"body")).unwrap());
        let directories = std::fs::read_dir(folder.path().join("vault/01")).unwrap();
        let file = directories.last().unwrap().unwrap().path();
        std::fs::remove_file(&file).unwrap();
        assert!(chunks.read_failure(&vaults, chunk).is_none());
        std::os::unix::fs::symlink(&file, &file).unwrap();
        assert!(chunks.read_from(&vaults, chunk).is_none() && chunks.read_failure(&vaults, chunk).is_some());
    }
}
