//! Membership changes while a member runs a build below cluster version 5, which knows no repair passes: `f + 1` members of
//! the next epoch fetch every body. `secure` replaces this from version 5 on.

use std::collections::HashSet;
use std::ops::ControlFlow;

use bodies::chunk::WireChunk;
use catalog::query;
use futures::stream::{self, FuturesUnordered, StreamExt as _, TryStreamExt as _};
use placement::space::Class;
use store::vault::{ChunkName, VaultError};
use types::ReplicaId;
use types::state::ReadError;

use crate::blobs::ChunkError;
use crate::blobs::renew::WritesInFlight;
use crate::error::WriteError;
use crate::group::handle::Group;
use crate::host::lifetime::{Stopping, blocking};
use crate::net::requests::{AskError, Request};

/// Chunks that are fetched at a time.
const AT_A_TIME: usize = 4;

/// Why a member does not hold all bodies.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HoldError {
    #[error("node {0} cannot be reached")]
    Unreachable(ReplicaId),
    #[error("a chunk of a body is on no reachable node")]
    Unavailable,
    #[error(transparent)]
    Node(#[from] WriteError),
    #[error(transparent)]
    InFlight(#[from] WritesInFlight),
    #[error(transparent)]
    Vault(#[from] VaultError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Chunk(#[from] ChunkError),
    #[error(transparent)]
    Request(#[from] AskError),
    #[error(transparent)]
    Stopping(#[from] Stopping),
}

/// Sees to it that every body that the state refers to is in the vault here. Gives how many chunks were fetched. Nobody has all of them who
/// lacks some of the state, or whose writes under way name bodies that former members have placed.
pub(crate) async fn hold_all(group: &Group) -> Result<u64, HoldError> {
    group.reads.catch_up_everywhere().await?;
    group.blobs.settle().await?;
    let held = group.blobs.vault.list().await?;
    let held: HashSet<ChunkName> = held.into_iter().collect();
    let view = group.state.view();
    let walk = move || {
        let mut missing = Vec::new();
        query::each_body(&view, |_, placement| {
            missing.extend(WireChunk::all_of(&placement).filter(|chunk| !held.contains(&chunk.name())));
            ControlFlow::Continue(())
        })?;
        Ok::<_, ReadError>(missing)
    };
    let missing = blocking(walk).await??;
    let count = missing.len() as u64;
    let fetch = |chunk: WireChunk| async move {
        group.host.admit(Class::Client, 0)?;
        let bytes = group.blobs.fetch_from_any(chunk).await.ok_or(HoldError::Unavailable)?;
        Ok::<(), HoldError>(group.blobs.rewrite_chunk(chunk, bytes, Class::Repair).await.map(drop)?)
    };
    stream::iter(missing.into_iter().map(fetch)).buffer_unordered(AT_A_TIME).try_collect::<Vec<()>>().await?;
    Ok(count)
}

/// Has all bodies placed in the vaults of `needed` of these members. Gives how many have them, and why one of the others has not.
pub(crate) async fn hold_everywhere(group: &Group, members: &[ReplicaId], needed: usize) -> (usize, Option<HoldError>) {
    let ask = |member: &ReplicaId| {
        let member = *member;
        async move {
            if member == group.identity.replica {
                return hold_all(group).await;
            }
            let link = group.links.link_to(member).ok_or(HoldError::Unreachable(member))?;
            Ok(Request::hold().send_untimed(link.as_ref()).await?)
        }
    };
    let mut answers: FuturesUnordered<_> = members.iter().map(ask).collect();
    let (mut held, mut reason) = (0, None);
    // Nobody waits for the slowest: the others fetch what they lack by themselves.
    while held < needed
        && let Some(answer) = answers.next().await
    {
        match answer {
            Ok(_) => held += 1,
            Err(error) => reason = Some(error),
        }
    }
    (held, reason)
}
