//! What a member gives a stateless gateway so that it can read or write one chunk in the external vaults: the places of
//! the chunk's pieces and their keys. No key in a grant opens any other piece (`docs/internals/formats/gateway.md`).

use minicbor::{Decode, Encode};
use store::external::Shape;
use types::storage::VaultSpec;
use zeroize::ZeroizeOnDrop;

use crate::chunk::WireChunk;
use crate::keys::pieces::PieceKey;

/// A 256-bit key on its way to a gateway. It has no `Debug`, so that it cannot reach a log.
#[derive(Clone, Encode, Decode, ZeroizeOnDrop)]
#[cbor(transparent)]
pub struct KeyBytes(#[cbor(n(0), with = "minicbor::bytes")] pub [u8; 32]);

/// Where a vault is. It holds no credentials.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub struct VaultAddress {
    /// The vault's name.
    #[n(0)]
    pub name: String,
    #[n(1)]
    pub(crate) url: String,
    #[n(2)]
    pub(crate) endpoint: Option<String>,
    #[n(3)]
    pub(crate) folder: String,
}

impl VaultAddress {
    /// The address of a cluster's folder in a vault.
    pub fn new(spec: &VaultSpec, folder: &str) -> Self {
        Self {
            name: spec.name.clone(),
            url: spec.url.clone(),
            endpoint: spec.endpoint.clone(),
            folder: folder.to_owned(),
        }
    }
}

/// The pieces of one chunk.
#[derive(Clone, Encode, Decode)]
pub struct ChunkGrant {
    #[n(0)]
    pub(crate) chunk: WireChunk,
    /// All of one code, nearest first.
    #[n(1)]
    pub(crate) pieces: Vec<PieceGrant>,
    /// For a write, the vaults that the member can do without. Only those may be reported as a [`LateVault`].
    #[n(2)]
    pub replaceable: Option<Vec<String>>,
}

/// A vault for which a gateway has stopped waiting.
#[derive(Clone, Debug, Encode, Decode)]
pub struct LateVault {
    /// Its name.
    #[n(0)]
    pub name: String,
    /// The bytes of the piece.
    #[n(1)]
    pub len: u32,
    /// What such a piece usually takes.
    #[n(2)]
    pub usual_ms: u32,
}

impl ChunkGrant {
    /// Grants these pieces, which are of one code, nearest first.
    pub fn new(chunk: WireChunk, pieces: impl Iterator<Item = (VaultAddress, Shape, PieceKey)>) -> Self {
        let pieces = pieces.map(|(vault, Shape { data, parity, shard }, key)| PieceGrant {
            vault,
            shape: (data, parity, shard),
            key: KeyBytes(*key.bytes()),
        });
        Self { chunk, pieces: pieces.collect(), replaceable: None }
    }
}

#[derive(Clone, Encode, Decode)]
pub(crate) struct PieceGrant {
    #[n(0)]
    pub(crate) vault: VaultAddress,
    /// Data shards, parity shards, and the number of this shard.
    #[n(1)]
    shape: (u8, u8, u8),
    #[n(2)]
    pub(crate) key: KeyBytes,
}

impl PieceGrant {
    pub(crate) fn shape(&self) -> Shape {
        Shape { data: self.shape.0, parity: self.shape.1, shard: self.shape.2 }
    }
}
