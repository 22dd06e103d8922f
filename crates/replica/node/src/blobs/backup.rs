//! The repository from which this cluster was restored, as the source of the chunks that it has not fetched yet.

use std::collections::HashSet;
use std::sync::Arc;

use bodies::chunk::WireChunk;
use bodies::connection::Connection;
use bodies::grant::VaultAddress;
use bytes::Bytes;
use futures::TryStreamExt as _;
use parking_lot::Mutex;
use store::external::ExternalError;
use types::state::ReadError;
use types::storage::BackupSource;

use crate::host::Host;
use crate::host::cipher::{Cipher, OVERHEAD_LEN, blob_path};
use crate::host::lifetime::blocking;

/// Chunks that are remembered as missing from the repository. Further ones count as not fetched yet.
const ABSENT_MAX: usize = 100_000;

pub(crate) struct Backup {
    pub(crate) source: BackupSource,
    cipher: Cipher,
    connection: Arc<Connection>,
    /// The digests of chunks that are missing or damaged in the repository.
    absent: Mutex<HashSet<[u8; 32]>>,
    /// Why the last request failed.
    trouble: Mutex<Option<String>>,
}

impl Backup {
    pub(super) fn new(host: &Host, source: &BackupSource) -> Result<Self, ReadError> {
        let cipher = Cipher::from_sealed(&host.keys.cluster, &source.sealed_key);
        let cipher = cipher.ok_or_else(|| ReadError("the key of the backup repository does not open".to_owned()))?;
        let address = VaultAddress::new(&source.repository, "");
        let connection = Connection::new(address, Some(&host.config.vault_credentials()));
        Ok(Self { source: source.clone(), cipher, connection, absent: Mutex::default(), trouble: Mutex::default() })
    }

    /// Whether the repository holds a chunk, as far as this node knows.
    pub(crate) fn has(&self, chunk: WireChunk) -> bool {
        chunk.placed_at < self.source.restored_at && !self.absent.lock().contains(&chunk.chunk.digest)
    }

    pub(crate) fn trouble(&self) -> Option<String> {
        self.trouble.lock().clone()
    }

    /// A verified chunk; `None` if the repository has no good copy.
    pub(crate) async fn read(&self, chunk: WireChunk) -> Result<Option<Bytes>, ExternalError> {
        if chunk.placed_at >= self.source.restored_at {
            return Ok(None);
        }
        let (digest, cipher) = (chunk.chunk.digest, self.cipher.clone());
        let (name, len) = (blob_path(cipher.blob_name(&digest)), chunk.chunk.len as usize + OVERHEAD_LEN);
        let path = name.as_str();
        let get = |client: store::external::External| async move {
            let read = client.get_object(path, len).await;
            if matches!(read, Err(ExternalError::Missing)) {
                expect_backups(&client).await?;
                // The repository may have been mounted between those two requests.
                return client.get_object(path, len).await;
            }
            read
        };
        let plain = match self.call(get).await {
            Err(ExternalError::Missing | ExternalError::Damaged) => None,
            sealed => {
                let sealed = sealed?;
                let open =
                    move || cipher.open(&name, &sealed).filter(|plain| *blake3::hash(plain).as_bytes() == digest);
                blocking(open).await.map_err(|error| ExternalError::Failed(error.to_string()))?
            }
        };
        let mut absent = self.absent.lock();
        if plain.is_some() {
            absent.remove(&digest);
        } else if absent.len() < ABSENT_MAX {
            absent.insert(digest);
        }
        Ok(plain.map(Bytes::from))
    }

    /// Writes or removes the lock that keeps `entangle backup --keep` from deleting blobs.
    pub(crate) async fn set_lock(&self, is_held: bool) -> Result<(), ExternalError> {
        let name = self.source.lock_name();
        let request = |client: store::external::External| async move {
            expect_backups(&client).await?;
            if is_held {
                client.put_object(&name, Bytes::from_static(b"\n")).await
            } else {
                client.delete_objects(&[name]).await
            }
        };
        self.connection.call(request).await
    }

    async fn call<T, F: Future<Output = Result<T, ExternalError>>>(
        &self,
        request: impl FnOnce(store::external::External) -> F,
    ) -> Result<T, ExternalError> {
        let result = self.connection.call(request).await;
        let failure =
            result.as_ref().err().filter(|error| !matches!(error, ExternalError::Missing | ExternalError::Damaged));
        let failure = failure.map(ToString::to_string);
        if failure.is_some() {
            // The operator may have supplied credentials since.
            let _ = self.connection.reload().await;
        }
        *self.trouble.lock() = failure;
        result
    }
}

/// An empty mount point lacks every chunk, and says nothing about what the repository holds.
async fn expect_backups(client: &store::external::External) -> Result<(), ExternalError> {
    let first = client.list_objects("backups").await.try_next().await;
    match first {
        Ok(Some(_)) => Ok(()),
        Ok(None) | Err(ExternalError::Missing) => {
            Err(ExternalError::Failed("it holds no backup; mount it, or put its files back".to_owned()))
        }
        Err(error) => Err(error),
    }
}
