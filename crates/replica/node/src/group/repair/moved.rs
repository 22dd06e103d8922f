//! Finds a chunk that another pass has moved since this pass listed it.
//!
//! A pass deletes the old copies only after it has read the new ones back. A search that begins after the old copies were found
//! missing therefore finds the new ones.

use bodies::chunk::WireChunk;
use bodies::keys::pieces::stored_len;
use store::external::{ExternalError, Listing};
use types::ReplicaId;
use types::state::ReadError;

use super::inventory::position;
use super::peers;
use placement::piece::{Piece, Pieces};

use crate::blobs::vaults::{VaultFailure, Vaults};
use crate::group::handle::Group;
use crate::net::requests::{AskError, Request, ShardRequest};

/// Why a place that may hold the chunk was not searched.
#[derive(Debug, thiserror::Error)]
pub(super) enum SearchError {
    #[error("member {0}: {1}")]
    Member(ReplicaId, AskError),
    #[error(transparent)]
    Vault(#[from] VaultFailure),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("a vault was added during the pass")]
    NewVault,
}

/// Adds to `found` the good copies and shards on the present members that are not in `good`.
pub(super) async fn search_members(
    group: &Group,
    chunk: WireChunk,
    good: &Pieces,
    found: &mut Pieces,
) -> Result<(), SearchError> {
    let codes = group.blobs.codes();
    for member in group.members.current().members.clone() {
        let failed = |error| SearchError::Member(member, error);
        if !good.has(Piece::copy(member))
            && peers::ask(group, member, &Request::confirm(chunk, None)).await.map_err(failed)?
        {
            found.add(Piece::copy(member));
        }
        if codes.is_empty() {
            continue;
        }
        let located = peers::ask(group, member, &ShardRequest::locate(chunk, codes.clone())).await.map_err(failed)?;
        for shape in located.shapes.iter().filter_map(|shape| shape.shard()).collect::<Vec<_>>() {
            let confirm = ShardRequest::confirm(chunk, shape.into(), None);
            let is_known = good.has(Piece::on((member, shape)));
            if !is_known && peers::ask(group, member, &confirm).await.map_err(failed)? {
                found.add(Piece::on((member, shape)));
            }
        }
    }
    Ok(())
}

/// The same for the pieces in the present vaults. `known` gives the positions of the pieces.
pub(super) async fn search_vaults(
    group: &Group,
    known: &Vaults,
    chunk: WireChunk,
    good: &Pieces,
    found: &mut Pieces,
) -> Result<(), SearchError> {
    let (vaults, plan) = (group.blobs.vaults()?, [Listing::Body(chunk.placement)]);
    for vault in &vaults.handles {
        let mut shapes = Vec::new();
        let listing = vault.list(&plan, |name, len| {
            let is_whole = (chunk.piece(name.shape), Some(stored_len(chunk, name.shape) as u64)) == (name, len);
            shapes.extend(is_whole.then_some(name.shape));
        });
        listing.await?;
        for shape in shapes {
            let piece = Piece::in_vault(position(known, vault.name()).ok_or(SearchError::NewVault)?, shape);
            if good.has(piece) {
                continue;
            }
            match vault.get(chunk, shape, None).await {
                Ok(_) => drop(found.add(piece)),
                Err(VaultFailure { source: ExternalError::Missing | ExternalError::Damaged, .. }) => {}
                Err(failure) => return Err(failure.into()),
            }
        }
    }
    Ok(())
}
