//! Hashes a large body on other threads while it is received.

use bytes::Bytes;
use tokio::task::{JoinHandle, spawn_blocking};
use types::error::WriteError;

use super::md5_pool::PooledMd5;
use super::{DigestChoice, Digests, Hashes};
use crate::limits::HASH_BATCH_LEN;

/// Hashes a body in batches, beside the task that receives it.
pub struct Hasher {
    batch: Vec<Bytes>,
    batch_len: usize,
    md5: PooledMd5,
    /// The hashes besides MD5.
    others: Lane,
    wanted: DigestChoice,
}

impl Hasher {
    /// Computes the MD5, and the digests in `wanted`.
    pub fn new(wanted: DigestChoice) -> Self {
        Self {
            batch: Vec::new(),
            batch_len: 0,
            md5: PooledMd5::new(),
            others: Lane::Idle(Box::new(Hashes::without_md5(wanted))),
            wanted,
        }
    }

    /// Hashes the next bytes.
    pub async fn push(&mut self, bytes: Bytes) -> Result<(), WriteError> {
        self.batch_len += bytes.len();
        self.batch.push(bytes);
        if self.batch_len >= HASH_BATCH_LEN { self.hash_batch().await } else { Ok(()) }
    }

    /// Waits for the earlier batches, which bounds the memory in use, and then hands this batch on.
    async fn hash_batch(&mut self) -> Result<(), WriteError> {
        self.batch_len = 0;
        let batch = core::mem::take(&mut self.batch);
        match &mut self.others {
            // A CRC of one batch takes less time than a switch to another thread.
            Lane::Idle(hashes) if !self.wanted.is_heavy() => batch.iter().for_each(|bytes| hashes.update(bytes)),
            others => others.start(batch.clone()).await?,
        }
        self.md5.push(batch).await;
        Ok(())
    }

    /// Returns the digests of all bytes.
    pub async fn finish(mut self) -> Result<Digests, WriteError> {
        if !self.batch.is_empty() {
            self.hash_batch().await?;
        }
        let mut digests = Digests { md5: self.md5.finish().await, ..Digests::default() };
        self.others.finish().await?.finish(self.wanted, &mut digests);
        Ok(digests)
    }
}

/// Hashes that go over the batches one after the other, on blocking threads.
enum Lane {
    /// Between batches.
    Idle(Box<Hashes>),
    /// A batch is being hashed.
    Busy(JoinHandle<Box<Hashes>>),
    /// Set only during a transition, and after a failure.
    Lost,
}

impl Lane {
    async fn start(&mut self, batch: Vec<Bytes>) -> Result<(), WriteError> {
        let mut hashes = core::mem::replace(self, Self::Lost).finish().await?;
        *self = Self::Busy(spawn_blocking(move || {
            for bytes in batch {
                hashes.update(&bytes);
            }
            hashes
        }));
        Ok(())
    }

    async fn finish(self) -> Result<Box<Hashes>, WriteError> {
        match self {
            Self::Idle(hashes) => Ok(hashes),
            Self::Busy(task) => task.await.map_err(|_| WriteError::Stopping),
            Self::Lost => Err(WriteError::Stopping),
        }
    }
}
