//! Stores a body as it is received. A small body stays in memory and travels in its command. A larger one goes to the vaults, while
//! other threads hash it.

use bytes::Bytes;
use node::{BodyWriter, Node, PlacedBody, WriteError};
use tokio::task::{JoinHandle, spawn_blocking};
use types::limits::INLINE_BODY_LEN_MAX;
use types::object::{Body, SealedKey};

use super::digest::Hashes;
use super::md5_pool::PooledMd5;
use super::{DigestChoice, Digests, Keystream};
use crate::limits::HASH_BATCH_LEN;

/// A body that was received and stored.
#[derive(Debug)]
pub struct Stored {
    /// As a command carries it.
    pub body: Body,
    /// Length in bytes.
    pub len: u64,
    /// Content digest.
    pub digest: [u8; 32],
    /// The ETag: the MD5 of the plain bytes, or of the encrypted ones under a customer's key.
    pub md5: [u8; 16],
    /// The other hashes, of the plain bytes.
    pub digests: Digests,
    /// The sealed SSE-S3 key, if the body is encrypted.
    pub sealed_key: Option<SealedKey>,
}

impl Stored {
    pub(crate) fn new(placed: PlacedBody, digests: Digests) -> Self {
        let PlacedBody { body, len, digest, sealed_key } = placed;
        Self { body, len, digest, md5: digests.md5, digests, sealed_key }
    }
}

/// The destination of one body.
pub enum Sink {
    /// At most [`INLINE_BODY_LEN_MAX`] bytes, hashed at the end without leaving the thread.
    Inline {
        /// The bytes so far.
        bytes: Vec<u8>,
        /// The digests to compute.
        wanted: DigestChoice,
        /// The node that encrypts the bytes, with SSE-S3.
        encrypts: Option<Node>,
    },
    /// A larger body, which goes to the vaults.
    Placed(Box<Placing>),
    /// Encrypted with a customer's key before it reaches another sink.
    Customer(Box<Encrypting>),
}

/// A body on its way to the vaults.
pub struct Placing {
    writer: BodyWriter,
    hasher: Hasher,
}

/// A body that is hashed, then encrypted, then stored.
pub struct Encrypting {
    hasher: Hasher,
    keystream: Keystream,
    offset: u64,
    inner: Sink,
}

/// Hashes a body in batches, beside the task that receives it.
pub struct Hasher {
    batch: Vec<Bytes>,
    batch_len: usize,
    md5: PooledMd5,
    /// The hashes besides MD5.
    others: Lane,
    wanted: DigestChoice,
}

impl Sink {
    /// A sink for a body of at most `len` bytes, which the node encrypts if it is told to. Dropping it unfinished stores nothing.
    pub fn new(node: &Node, len: u64, wanted: DigestChoice, is_encrypted: bool) -> Result<Self, WriteError> {
        Self::with_limit(node, (len, INLINE_BODY_LEN_MAX), wanted, is_encrypted)
    }

    fn with_limit(
        node: &Node,
        (len, inline_len_max): (u64, usize),
        wanted: DigestChoice,
        is_encrypted: bool,
    ) -> Result<Self, WriteError> {
        match usize::try_from(len) {
            Ok(len) if len <= inline_len_max => {
                let encrypts = is_encrypted.then(|| node.clone());
                Ok(Self::Inline { bytes: Vec::with_capacity(len), wanted, encrypts })
            }
            _ => Ok(Self::Placed(Box::new(Placing {
                writer: if is_encrypted { node.place_encrypted()? } else { node.place()? },
                hasher: Hasher::new(wanted),
            }))),
        }
    }

    /// A sink that follows the inline limit and the placement rule of a bucket. With a `keystream` the bytes are first
    /// encrypted with a customer's key. The node never sees that key.
    pub fn for_bucket(
        node: &Node,
        bucket: &str,
        len: u64,
        wanted: DigestChoice,
        is_encrypted: bool,
        keystream: Option<Keystream>,
    ) -> Result<Self, WriteError> {
        let row = node.bucket(bucket).map_err(|error| WriteError::Body(error.to_string()))?;
        let lens = (len, row.map_or(INLINE_BODY_LEN_MAX, |row| row.inline_len_max()));
        let mut sink = match keystream {
            None => Self::with_limit(node, lens, wanted, is_encrypted)?,
            Some(keystream) => {
                let inner = Self::with_limit(node, lens, DigestChoice::default(), is_encrypted)?;
                Self::Customer(Box::new(Encrypting { hasher: Hasher::new(wanted), keystream, offset: 0, inner }))
            }
        };
        sink.set_bucket(bucket);
        Ok(sink)
    }

    /// Selects the placement rule of this bucket for a large body.
    pub fn set_bucket(&mut self, bucket: &str) {
        match self {
            Self::Inline { .. } => {}
            Self::Placed(placing) => placing.writer.set_bucket(bucket),
            Self::Customer(sink) => sink.inner.set_bucket(bucket),
        }
    }

    /// Names the access key whose share of the links between members a large body uses.
    pub fn set_principal(&mut self, principal: &str) {
        match self {
            Self::Inline { .. } => {}
            Self::Placed(placing) => placing.writer.set_principal(principal),
            Self::Customer(sink) => sink.inner.set_principal(principal),
        }
    }

    /// Adds bytes.
    pub async fn push(&mut self, bytes: Bytes) -> Result<(), WriteError> {
        match self {
            Self::Inline { bytes: all, .. } => {
                all.extend_from_slice(&bytes);
                Ok(())
            }
            Self::Placed(placing) => {
                placing.hasher.push(bytes.clone()).await?;
                placing.writer.write(bytes).await
            }
            Self::Customer(sink) => {
                let encrypted = sink.keystream.apply(sink.offset, &bytes);
                sink.offset += bytes.len() as u64;
                sink.hasher.push(bytes).await?;
                Box::pin(sink.inner.push(encrypted)).await
            }
        }
    }

    /// Ends the body.
    pub async fn finish(self) -> Result<Stored, WriteError> {
        match self {
            Self::Inline { bytes, wanted, encrypts } => {
                let mut digests = Digests::default();
                let mut hashes = Hashes::all(wanted);
                hashes.update(&bytes);
                hashes.finish(wanted, &mut digests);
                let bytes = Bytes::from(bytes);
                let placed = match encrypts {
                    None => node::inline(bytes),
                    Some(node) => node.inline_encrypted(bytes),
                };
                Ok(Stored::new(placed, digests))
            }
            // Boxed: every small write would carry, and copy, a future of this size.
            Self::Placed(placing) => Box::pin(placing.finish()).await,
            Self::Customer(sink) => {
                let stored = Box::pin(sink.inner.finish()).await?;
                Ok(Stored { digests: Box::pin(sink.hasher.finish()).await?, ..stored })
            }
        }
    }
}

impl Placing {
    async fn finish(self) -> Result<Stored, WriteError> {
        let (placed, digests) = tokio::try_join!(self.writer.finish(), self.hasher.finish())?;
        Ok(Stored::new(placed, digests))
    }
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
