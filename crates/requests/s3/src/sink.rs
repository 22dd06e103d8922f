//! Stores a body as it is received. A small body stays in memory and travels in its command. A larger one goes to the vaults, while
//! other threads hash it.

use bytes::Bytes;
use node::{BodyWriter, Node, PlacedBody, WriteError};
use s3wire::body::{DigestChoice, Digests, Expected, Hasher, Hashes, Keystream, Payload, ReceiveError};
use types::limits::INLINE_BODY_LEN_MAX;
use types::object::{Body, SealedKey};

/// A body that was received and stored.
#[derive(Debug)]
pub(crate) struct Stored {
    /// As a command carries it.
    pub(crate) body: Body,
    /// Length in bytes.
    pub(crate) len: u64,
    /// Content digest.
    pub(crate) digest: [u8; 32],
    /// The ETag: the MD5 of the plain bytes, or of the encrypted ones under a customer's key.
    pub(crate) md5: [u8; 16],
    /// The other hashes, of the plain bytes.
    pub(crate) digests: Digests,
    /// The sealed SSE-S3 key, if the body is encrypted.
    pub(crate) sealed_key: Option<SealedKey>,
}

impl Stored {
    pub(crate) fn new(placed: PlacedBody, digests: Digests) -> Self {
        let PlacedBody { body, len, digest, sealed_key } = placed;
        Self { body, len, digest, md5: digests.md5, digests, sealed_key }
    }
}

/// The destination of one body.
pub(crate) enum Sink {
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
pub(crate) struct Placing {
    writer: BodyWriter,
    hasher: Hasher,
}

/// A body that is hashed, then encrypted, then stored.
pub(crate) struct Encrypting {
    hasher: Hasher,
    keystream: Keystream,
    offset: u64,
    inner: Sink,
}

impl Sink {
    /// A sink for a body of at most `len` bytes, which the node encrypts if it is told to. Dropping it unfinished stores nothing.
    pub(crate) fn new(node: &Node, len: u64, wanted: DigestChoice, is_encrypted: bool) -> Result<Self, WriteError> {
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
    pub(crate) fn for_bucket(
        node: &Node,
        bucket: &str,
        len: u64,
        wanted: DigestChoice,
        is_encrypted: bool,
        keystream: Option<Keystream>,
    ) -> Result<Self, WriteError> {
        let lens = (len, node.inline_len_max(bucket).map_err(|error| WriteError::Body(error.to_string()))?);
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
    pub(crate) fn set_bucket(&mut self, bucket: &str) {
        match self {
            Self::Inline { .. } => {}
            Self::Placed(placing) => placing.writer.set_bucket(bucket),
            Self::Customer(sink) => sink.inner.set_bucket(bucket),
        }
    }

    /// Names the access key whose share of the links between members a large body uses.
    pub(crate) fn set_principal(&mut self, principal: &str) {
        match self {
            Self::Inline { .. } => {}
            Self::Placed(placing) => placing.writer.set_principal(principal),
            Self::Customer(sink) => sink.inner.set_principal(principal),
        }
    }

    /// Adds bytes.
    pub(crate) async fn push(&mut self, bytes: Bytes) -> Result<(), WriteError> {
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
    pub(crate) async fn finish(self) -> Result<Stored, WriteError> {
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

/// Reads, decodes, stores and verifies a whole object body.
pub(crate) async fn receive(mut payload: Payload, mut sink: Sink, expected: &Expected) -> Result<Stored, ReceiveError> {
    while let Some(bytes) = payload.next().await? {
        sink.push(bytes).await?;
    }
    let stored = sink.finish().await?;
    expected.check(&stored.digests, payload.trailers())?;
    Ok(stored)
}
