//! The chunks of a body, their digests, and the finished body that a command names.

use bytes::{Bytes, BytesMut};
use minicbor::{Decode, Encode};
use store::external::{PieceName, Shape};
use store::vault::ChunkName;
use types::Timestamp;
use types::object::{Body, Chunk, Placement, PlacementId, SealedKey};

use crate::keys::{BodyKey, ClusterKey};

/// Identifies a chunk of a body in a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct WireChunk {
    /// The body.
    #[n(0)]
    pub placement: PlacementId,
    /// When the body was placed.
    #[n(1)]
    pub placed_at: Timestamp,
    /// The chunk's position in the body.
    #[n(2)]
    pub index: u32,
    /// Its length and digest.
    #[n(3)]
    pub chunk: Chunk,
}

impl WireChunk {
    /// The chunk at `index` of a body.
    pub fn new(placement: PlacementId, placed_at: Timestamp, index: u32, chunk: Chunk) -> Self {
        Self { placement, placed_at, index, chunk }
    }

    /// The chunks of a body, in order.
    pub fn all_of(body: &Placement) -> impl Iterator<Item = Self> {
        (0..body.chunks.len()).map(|index| Self::new(body.id, body.placed_at, index as u32, body.chunks[index]))
    }

    /// The name of one of its copies or shards.
    pub fn piece(&self, shape: Shape) -> PieceName {
        PieceName { placement: self.placement, placed_at: self.placed_at, index: self.index, shape }
    }

    /// Its name on a member's disks.
    pub fn name(&self) -> ChunkName {
        let Self { placement, placed_at, index, chunk } = *self;
        ChunkName { placement, placed_at, index, digest: chunk.digest }
    }
}

/// What a finished body is: where its bytes are, and what they are.
#[derive(Clone, Debug)]
pub struct PlacedBody {
    /// For the command.
    pub body: Body,
    /// Length in bytes.
    pub len: u64,
    /// Content digest ([`content_digest`]).
    pub digest: [u8; 32],
    /// What the bytes are encrypted with, if they are.
    pub sealed_key: Option<SealedKey>,
}

/// A short body, kept in the command itself.
#[must_use]
pub fn inline(bytes: Bytes) -> PlacedBody {
    let digest = *blake3::hash(&bytes).as_bytes();
    PlacedBody { len: bytes.len() as u64, digest, body: Body::Inline(bytes), sealed_key: None }
}

/// The same, encrypted.
pub fn inline_encrypted(cluster: &ClusterKey, key: &BodyKey, bytes: Bytes) -> PlacedBody {
    let mut bytes = BytesMut::from(bytes);
    key.apply(0, &mut bytes);
    let placed = inline(bytes.freeze());
    PlacedBody { sealed_key: Some(cluster.seal_body_key(key, &placed.digest)), ..placed }
}

/// The content digest of a placed body: that of its one chunk, or of the list of its chunks
/// (`docs/internals/formats/commands.md`).
#[must_use]
pub fn content_digest(chunks: &[Chunk]) -> [u8; 32] {
    if let [chunk] = chunks {
        return chunk.digest;
    }
    let mut hasher = blake3::Hasher::new();
    hasher.update(b"entangle/content/v1\n");
    for chunk in chunks {
        hasher.update(&chunk.len.to_be_bytes());
        hasher.update(&chunk.digest);
    }
    *hasher.finalize().as_bytes()
}

/// The length and the digest of a chunk. Blocks while it hashes.
#[must_use]
pub fn describe_chunk(bytes: &[u8]) -> Chunk {
    Chunk { len: u32::try_from(bytes.len()).unwrap_or(u32::MAX), digest: *blake3::hash(bytes).as_bytes() }
}

/// Keeps `guard` alive as long as any part of `bytes`. The HTTP server drops a response body as soon as it has the last
/// piece, and a stalled client then keeps that piece in memory.
pub fn holding(bytes: Bytes, guard: impl Send + 'static) -> Bytes {
    struct Held<G> {
        bytes: Bytes,
        _guard: G,
    }
    impl<G> AsRef<[u8]> for Held<G> {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }
    Bytes::from_owner(Held { bytes, _guard: guard })
}
