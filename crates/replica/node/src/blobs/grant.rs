//! Chooses the pieces that a stateless gateway may read or write.

use bodies::chunk::WireChunk;
use bodies::grant::{ChunkGrant, VaultAddress};
use store::external::Shape;

use super::handle::Blobs;
use super::topology::{Piece, Stripe, in_vaults};

impl Stripe {
    /// The pieces that the rule asks for. `None` while one of their vaults fails or lags: only a member chooses spares.
    pub(super) fn grant_write(&self, chunk: WireChunk, may_hedge: bool) -> Option<ChunkGrant> {
        let (pieces, _) = self.assign(chunk.placement);
        let is_usable =
            |(vault, _): &Piece| vault.is_own() && vault.takes_writes() && !vault.histories().writes.is_lagging();
        let mut grant = (pieces.iter().all(is_usable) && self.is_safe(&pieces)).then(|| grant(chunk, &pieces))?;
        let promised = in_vaults(&pieces)?;
        let is_replaceable = |name: &&str| {
            let others = self.without(name).vaults.into_iter().map(|vault| (vault, Shape::COPY));
            in_vaults(&others.filter(is_usable).collect::<Vec<_>>()).is_some_and(|left| !left.is_below(promised))
        };
        let names = pieces.iter().map(|(vault, _)| vault.name());
        grant.replaceable = may_hedge.then(|| names.filter(is_replaceable).map(str::to_owned).collect());
        Some(grant)
    }

    /// The expected pieces in the vaults that work. `None` if there are none.
    pub(crate) fn grant_read(&self, chunk: WireChunk) -> Option<ChunkGrant> {
        let (mut pieces, _) = self.assign(chunk.placement);
        pieces.retain(|(vault, _)| vault.trouble().is_none());
        pieces.sort_by_cached_key(|(vault, _)| vault.distance());
        (!pieces.is_empty()).then(|| grant(chunk, &pieces))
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

fn grant(chunk: WireChunk, pieces: &[Piece]) -> ChunkGrant {
    let describe = |(vault, shape): &Piece| {
        (VaultAddress::new(&vault.row.spec, &vault.row.folder), *shape, vault.piece_key(chunk, *shape))
    };
    ChunkGrant::new(chunk, pieces.iter().map(describe))
}
