//! `entangle scrub --accept-loss` for versions that no request can delete: those under Object Lock, those that only a bucket's
//! history keeps, and those of a hidden copy.
//!
//! The version and its remaining chunks stay. Only the listed chunks and inline bodies stop counting as lost.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use catalog::groups::moves;
use catalog::query::{self, BodyOwner};
use types::attributes::RetentionMode;
use types::object::PlacementId;
use types::state::{ReadError, StateRead};
use types::storage::{ConfigureStorage, LOST_CHUNKS_MAX};
use types::{Op, Outcome};

use crate::error::WriteError;
use crate::group::handle::Group;
use crate::group::repair::Findings;
use crate::host::lifetime::blocking_here;
use crate::host::progress;
use crate::net::repair::{INLINE_INDEX, inline_loss};

/// After a scrub of everything: forgets the accepted chunks that were repaired or deleted, and with `accepted_by` adds the new
/// ones. Returns whether the list has changed.
pub(crate) async fn update(group: &Group, accepted_by: Option<&str>, findings: &Findings) -> Result<bool, WriteError> {
    let mut chunks = findings.accepted_chunks.clone();
    let by_member = findings.lost_bodies.as_ref();
    // A member that has not checked its inline bodies shows neither a loss nor a repair.
    chunks.extend(findings.accepted_before.iter().filter(|body| {
        body.1 == INLINE_INDEX && by_member.is_none_or(|members| members.iter().any(|lost| lost.contains(*body)))
    }));
    let lost_everywhere = by_member.into_iter().flatten().cloned().reduce(|all, one| &all & &one).unwrap_or_default();
    let lost = findings.lost_chunks.iter().map(|chunk| (chunk.placement, chunk.index));
    let lost: Vec<_> = lost.chain(lost_everywhere).collect();
    if accepted_by.is_some() && !lost.is_empty() {
        let bodies = lost.iter().map(|(body, _)| *body).collect();
        let kept = blocking_here(|| only_undeletable(group, bodies)).map_err(WriteError::unreadable)?;
        chunks.extend(lost.into_iter().filter(|(body, _)| kept.contains(body)));
    }
    if chunks == findings.accepted_before {
        return Ok(false);
    }
    let op = ConfigureStorage::SetLostChunks(chunks.into_iter().take(LOST_CHUNKS_MAX).collect());
    match group.writes.execute(accepted_by.unwrap_or_default(), Op::ConfigureStorage(op)).await? {
        Outcome::Done => Ok(true),
        other => Err(WriteError::Failed(format!("a command was refused: {other:?}"))),
    }
}

/// Leaves out the bodies with an owner that the operator can delete.
fn only_undeletable(group: &Group, mut bodies: BTreeSet<PlacementId>) -> Result<BTreeSet<PlacementId>, ReadError> {
    let (view, now_ms, mut result) = (group.state.view(), group.host.cluster_clock.now().unix_ms(), Ok(()));
    let mut visit = |owner: &BodyOwner, body: PlacementId| {
        progress::advance();
        if bodies.contains(&body) {
            match is_undeletable(&view, owner, now_ms) {
                Ok(true) => {}
                Ok(false) => _ = bodies.remove(&body),
                Err(error) => result = Err(error),
            }
        }
        ControlFlow::Continue(())
    };
    query::each_body(&view, |owner, placement| visit(owner, placement.id))?;
    query::each_inline_body(&view, |owner, body| visit(owner, inline_loss(&body.key).0))?;
    result.map(|()| bodies)
}

/// A snapshot or a hidden copy can only be deleted as a whole, with its intact objects, and a retention may forbid even that.
fn is_undeletable(state: &dyn StateRead, owner: &BodyOwner, now_ms: u64) -> Result<bool, ReadError> {
    Ok(owner.is_history || is_hidden(state, owner)? || is_locked(state, owner, now_ms)?)
}

fn is_hidden(state: &dyn StateRead, owner: &BodyOwner) -> Result<bool, ReadError> {
    let is_kept = moves::holding(state, &owner.bucket)?
        .is_some_and(|held| held.kept.is_some() && held.route.owner(&owner.key) != held.here);
    Ok(is_kept || query::bucket(state, &owner.bucket)?.is_some_and(|row| moves::is_orphaned(&row)))
}

fn is_locked(state: &dyn StateRead, owner: &BodyOwner, now_ms: u64) -> Result<bool, ReadError> {
    let mut is_locked = false;
    query::visit_versions(state, &owner.bucket, &owner.key, |row| {
        if row.order != owner.order {
            return ControlFlow::Continue(());
        }
        let retention = row.attributes.retention.filter(|retention| retention.until_ms > now_ms);
        is_locked = row.attributes.legal_hold == Some(true)
            || retention.is_some_and(|retention| retention.mode == RetentionMode::Compliance);
        ControlFlow::Break(())
    })?;
    Ok(is_locked)
}
