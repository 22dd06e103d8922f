//! Checks each external vault when this member first sees it, and probes those that fail.
//!
//! A vault without a marker may come from a release that wrote none, or it may be an empty mount point. A member marks it
//! only on evidence that it is the real vault, and only if it has never seen that vault's marker.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bodies::chunk::WireChunk;
use catalog::query;
use store::external::{ExternalError, Shape};
use store::marker::MarkerError;
use types::state::{ReadError, StateRead};

use super::job::{Next, Schedule};
use super::runner;
use crate::blobs::vaults::{Handle, VaultFailure, Vaults};
use crate::group::handle::Group;
use crate::group::repair::peers;
use crate::host::lifetime::blocking;
use crate::host::progress;

const TICK: Duration = Duration::from_millis(100);
/// Pieces that are looked for in a vault without a marker.
const SAMPLE_PIECES: usize = 32;

pub(super) fn spawn(group: &Arc<Group>) {
    runner::repeat(group, "vault-check", Schedule::every(TICK).at_start(), |group| async move {
        let vaults = group.blobs.vaults()?;
        // One task for each, so that a hung vault delays no other.
        for vault in vaults.handles.iter().filter(|vault| vault.begin_check()) {
            let (vaults, vault) = (vaults.clone(), vault.clone());
            runner::once(&group, "vault-check", |group| async move {
                runner::catch_panic(Box::pin(check(&group, &vaults, &vault))).await;
                vault.end_check();
            });
        }
        Ok(Next::Done)
    });
}

/// A failure is recorded in the vault's handle.
async fn check(group: &Group, vaults: &Arc<Vaults>, vault: &Arc<Handle>) -> Result<(), VaultFailure> {
    if !vault.takes_writes() {
        vault.reload().await?;
    }
    let was_marked = vault.was_marked();
    if let Err(error) = vault.read_marker().await {
        let is_absent = error == ExternalError::Unrecognised(MarkerError::Missing) && !was_marked;
        if is_absent && vault.is_own() && is_evident(group, vaults, vault).await? {
            vault.mark().await?;
            tracing::info!(vault = vault.name(), "wrote the marker of a vault");
        } else if !is_absent {
            return Err(vault.note_down(error));
        } else if vault.is_own() {
            // `vault add` may have written the marker since it was read.
            vault.read_marker().await.map_err(|error| vault.note_down(error))?;
        }
    }
    let probed = if vault.takes_writes() { Ok(()) } else { vault.probe(None).await };
    if probed.is_err() && vault.has_refused_write() { vault.probe_without_write().await } else { probed }
}

/// Whether the storage at the location of an unmarked vault is that vault.
async fn is_evident(group: &Group, vaults: &Arc<Vaults>, vault: &Arc<Handle>) -> Result<bool, VaultFailure> {
    let is_directory = vault.call(|client| async move { Ok(client.is_directory()) }).await?;
    // A restored cluster continues in a new folder, beside that of its source.
    let location = |vault: &Handle| (vault.row.spec.url.clone(), vault.row.spec.endpoint.clone());
    let sources: Vec<_> =
        vaults.handles.iter().filter(|other| !other.is_own() && location(other) == location(vault)).collect();
    for source in &sources {
        if !is_directory || source.read_marker().await.is_ok() {
            return Ok(true);
        }
    }
    if is_directory && !has_test_folder(group, vault, &sources).await? {
        return Ok(false);
    }
    let (view, known, name) = (group.state.view(), vaults.clone(), vault.name().to_owned());
    let Ok(Ok(expected)) = blocking(move || expected_pieces(&view, &known, &name)).await else { return Ok(false) };
    let mut found = 0;
    for (chunk, shape) in &expected {
        for holder in sources.iter().copied().chain([vault]) {
            if holder.has(*chunk, *shape).await? {
                found += 1;
                break;
            }
        }
    }
    Ok(expected.is_empty() || found > 0)
}

/// Whether a directory has the test folder that `vault add` of an earlier release left, in this cluster or in one that it
/// was restored from. Pieces alone prove nothing: the repair of such a release fills an empty mount point with all of them.
async fn has_test_folder(group: &Group, vault: &Arc<Handle>, sources: &[&Arc<Handle>]) -> Result<bool, VaultFailure> {
    let mut names = vec![peers::test_folder(group)];
    for source in sources {
        names.extend(source.row.folder.split_once('-').map(|(cluster, _)| format!("{cluster}-test")));
    }
    for name in names {
        if vault.call(|client| async move { client.has_directory(&name).await }).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Some pieces that the placement rules put into a vault.
fn expected_pieces(view: &dyn StateRead, vaults: &Vaults, name: &str) -> Result<Vec<(WireChunk, Shape)>, ReadError> {
    let (mut pieces, mut failed) = (Vec::new(), None);
    query::each_body(view, |owner, body| {
        progress::advance();
        match vaults.stripe_of(view, &owner.bucket) {
            Ok(stripe) => {
                let assigned = stripe.map(|stripe| stripe.assign(body.id).0).unwrap_or_default();
                let shape = assigned.iter().find(|(holder, _)| holder.name() == name).map(|(_, shape)| *shape);
                let chunk = body.chunks.first().map(|chunk| WireChunk::new(body.id, body.placed_at, 0, *chunk));
                pieces.extend(chunk.zip(shape));
            }
            Err(error) => failed = Some(error),
        }
        if pieces.len() < SAMPLE_PIECES && failed.is_none() {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })?;
    failed.map_or(Ok(pieces), Err)
}
