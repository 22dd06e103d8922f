//! What a member gives a stateless gateway so that it can read or write one chunk in the external vaults: the places of
//! the chunk's pieces and their keys. No key in a grant opens any other piece (`docs/formats/gateway.md`).

use catalog::rows::VaultRow;
use minicbor::{Decode, Encode};
use store::external::Shape;
use zeroize::ZeroizeOnDrop;

use super::Blobs;
use super::topology::{Piece, Stripe};
use crate::net::requests::WireChunk;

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
    pub(super) url: String,
    #[n(2)]
    pub(super) endpoint: Option<String>,
    #[n(3)]
    pub(super) folder: String,
}

impl VaultAddress {
    pub(super) fn of(row: &VaultRow) -> Self {
        let (name, url, endpoint) = (row.spec.name.clone(), row.spec.url.clone(), row.spec.endpoint.clone());
        Self { name, url, endpoint, folder: row.folder.clone() }
    }
}

/// The pieces of one chunk.
#[derive(Clone, Encode, Decode)]
pub struct ChunkGrant {
    #[n(0)]
    pub(super) chunk: WireChunk,
    /// All of one code, nearest first.
    #[n(1)]
    pub(super) pieces: Vec<PieceGrant>,
}

#[derive(Clone, Encode, Decode)]
pub(super) struct PieceGrant {
    #[n(0)]
    pub(super) vault: VaultAddress,
    /// Data shards, parity shards, and the number of this shard.
    #[n(1)]
    shape: (u8, u8, u8),
    #[n(2)]
    pub(super) key: KeyBytes,
}

impl PieceGrant {
    pub(super) fn shape(&self) -> Shape {
        Shape { data: self.shape.0, parity: self.shape.1, shard: self.shape.2 }
    }
}

impl ChunkGrant {
    /// The pieces that the rule asks for. `None` while one of their vaults fails: only a member chooses spares.
    pub(super) fn to_write(stripe: &Stripe, chunk: WireChunk) -> Option<Self> {
        let (pieces, _) = stripe.assign(chunk.placement);
        let is_usable = |(vault, _): &Piece| vault.is_own() && vault.trouble().is_none();
        (pieces.iter().all(is_usable) && stripe.is_safe(&pieces)).then(|| Self::new(chunk, &pieces))
    }

    /// The expected pieces in the vaults that work. `None` if there are none.
    pub(crate) fn to_read(stripe: &Stripe, chunk: WireChunk) -> Option<Self> {
        let (mut pieces, _) = stripe.assign(chunk.placement);
        pieces.retain(|(vault, _)| vault.trouble().is_none());
        pieces.sort_by_cached_key(|(vault, _)| vault.distance());
        (!pieces.is_empty()).then(|| Self::new(chunk, &pieces))
    }

    fn new(chunk: WireChunk, pieces: &[Piece]) -> Self {
        let grant = |(vault, shape): &Piece| PieceGrant {
            vault: VaultAddress::of(&vault.row),
            shape: (shape.data, shape.parity, shape.shard),
            key: KeyBytes(*vault.piece_key(chunk, *shape).bytes()),
        };
        Self { chunk, pieces: pieces.iter().map(grant).collect() }
    }
}

impl Blobs {
    /// Whether a vault holds the test object that a gateway has written. The object is deleted.
    pub(crate) async fn has_probe(&self, vault: &str, token: [u8; 16]) -> bool {
        let Some(vault) = self.vaults().ok().and_then(|vaults| vaults.named(vault).cloned()) else { return false };
        let found = vault.call(|client| async move {
            client.check_probe(&token).await?;
            client.delete_probe(&token).await
        });
        found.await.is_ok()
    }
}
