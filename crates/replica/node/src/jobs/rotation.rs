//! Rotation of the cluster key and the CA key.
//!
//! The catalog holds a commitment to the new secret and the stage that the cluster is at. Every member follows that row, and the node
//! that was asked advances it whenever all members have applied it. The secret itself passes from member to member (`handover`).

pub(crate) mod groups;
mod handover;
pub(super) mod resume;

use std::sync::Arc;
use std::time::Duration;

use catalog::query;
use tokio::time::{Instant, sleep};
use types::identity::{IdentityChange, Rotation, RotationStage};
use types::state::ReadError;
use types::{Op, Outcome, ReplicaId};
use zeroize::Zeroizing;

use super::job::{JobError, Next, Schedule};
use super::runner;
use crate::error::{StartError, WriteError};
use crate::group::handle::Group;
use crate::host::keys::rotation::{ROTATIONS_MAX, commitment};
use crate::host::keys::{RotatedKeys, random};
use crate::host::lifetime::blocking;
use crate::host::pacing::Backoff;
use crate::net::requests::Request;
use groups::Other;
pub(crate) use handover::serve;

/// How often the row is read, and how often members are asked for their progress.
const POLL_EVERY: Duration = Duration::from_millis(250);
/// The pause after a stage could not be applied.
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// How long a request to a member may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a member whose link was lost during a rotation is waited for.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long all members may take to apply a stage.
const STAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Why the keys were not rotated.
#[derive(Debug, thiserror::Error)]
pub enum RotationError {
    /// A member does not respond. Nothing was changed.
    #[error(
        "member {0} is down or unreachable, and every member has to take part; start or remove that member, then run the command again"
    )]
    Down(ReplicaId),
    /// A member failed during the rotation, or cannot store the keys.
    #[error(
        "member {0} did not confirm, and every member has to take part; start or remove that member, then run the command again"
    )]
    Unconfirmed(ReplicaId),
    /// No member of another group responds.
    #[error(
        "group {name} cannot be reached ({reason}), and every group has to take part; start or remove that group, then run the command again"
    )]
    Group {
        /// The group's name.
        name: String,
        /// Why the last call failed.
        reason: String,
    },
    /// A group was started, or its members changed, during the rotation.
    #[error(
        "the members of a group changed during the rotation; check `entangle group list`, then run the command again"
    )]
    MembersChanged,
    /// Another rotation was started meanwhile.
    #[error("another key rotation is in progress; run the command again when it has finished")]
    Concurrent,
    /// The limit of rotations is reached.
    #[error("the keys of a cluster can be rotated at most {ROTATIONS_MAX} times")]
    TooMany,
    /// A stage was not committed.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The state could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The keys directory could not be read.
    #[error(transparent)]
    Keys(#[from] Box<StartError>),
}

/// Runs a whole rotation, and returns the members that have the new keys.
pub(crate) async fn rotate(group: &Group, principal: &str) -> Result<Vec<ReplicaId>, RotationError> {
    if !group.cluster.is_root() {
        return Err(WriteError::WrongGroup.into());
    }
    check_members(group).await?;
    if RotatedKeys::read(&group.host.config.keys).map_err(Box::new)?.len() >= ROTATIONS_MAX {
        return Err(RotationError::TooMany);
    }
    group.reads.catch_up_shared().await?;
    let others = groups::others(group)?;
    groups::check(group, &others).await?;
    // An interrupted rotation is finished first. It does not suffice: a member may have been removed since it began.
    if let Some(begun) = newest(group)?.filter(|begun| begun.stage == RotationStage::Active) {
        confirm(group, begun).await?;
        groups::confirm(group, &others, begun).await?;
        advance(group, principal, &others, Rotation { stage: RotationStage::Done, ..begun }).await?;
    }
    let secret = Zeroizing::new(random());
    let commitment = commitment(&secret);
    *group.host.keys.rotation.proposed.lock() = Some(secret);
    for stage in [RotationStage::Prepared, RotationStage::Active, RotationStage::Done] {
        advance(group, principal, &others, Rotation { commitment, stage }).await?;
    }
    let elsewhere = others.iter().flat_map(|other| &other.members).map(|member| member.replica);
    Ok(group.members.current().members.iter().copied().chain(elsewhere).collect())
}

/// Asks every member before anything is changed. A link does not suffice: that of a killed process stays up for seconds.
async fn check_members(group: &Group) -> Result<(), RotationError> {
    let membership = group.members.current();
    let others = membership.members.iter().copied().filter(|member| *member != group.identity.replica);
    let ask = |member| async move {
        let link = group.links.link_to(member).ok_or(RotationError::Down(member))?;
        let asked = Request::logic().send(link.as_ref(), REQUEST_TIMEOUT).await;
        asked.map_err(|_| RotationError::Down(member))
    };
    futures::future::try_join_all(others.map(ask)).await.map(drop)
}

async fn advance(group: &Group, principal: &str, others: &[Other], rotation: Rotation) -> Result<(), RotationError> {
    match group.writes.execute(principal, Op::ChangeIdentity(Box::new(IdentityChange::Rotate(rotation)))).await? {
        Outcome::Refused(_) => return Err(RotationError::Concurrent),
        _ => confirm(group, rotation).await?,
    }
    groups::confirm(group, others, rotation).await
}

/// Waits until every member has applied a stage.
async fn confirm(group: &Group, rotation: Rotation) -> Result<(), RotationError> {
    let (deadline, mut confirmed) = (Instant::now() + STAGE_TIMEOUT, Vec::new());
    let mut last_linked = Instant::now();
    while let Some(member) = group.members.current().members.iter().copied().find(|member| !confirmed.contains(member))
    {
        let applied = applied_at(group, member).await;
        if member == group.identity.replica || group.links.link_to(member).is_some() {
            last_linked = Instant::now();
        }
        if applied == Some(rotation) {
            confirmed.push(member);
        } else if newest(group)? != Some(rotation) {
            return Err(RotationError::Concurrent);
        } else if Instant::now() > deadline || last_linked.elapsed() > RECONNECT_TIMEOUT {
            return Err(RotationError::Unconfirmed(member));
        } else {
            group.host.running()?;
            sleep(POLL_EVERY).await;
        }
    }
    Ok(())
}

/// The stage that a member has applied; `None` also if it does not respond.
async fn applied_at(group: &Group, member: ReplicaId) -> Option<Rotation> {
    match group.links.link_to(member) {
        _ if member == group.identity.replica => group.host.keys.rotation.applied(),
        Some(link) => Request::rotation().send(link.as_ref(), REQUEST_TIMEOUT).await.unwrap_or(None),
        None => None,
    }
}

fn newest(group: &Group) -> Result<Option<Rotation>, ReadError> {
    group.state.read(|rows| query::rotation(rows))
}

/// Applies the stages of rotations at this member, until the node stops.
pub(super) fn spawn(group: &Arc<Group>) {
    let schedule = Schedule::every(POLL_EVERY).retry(Backoff::fixed(RETRY_AFTER));
    runner::repeat(group, "rotation-apply", schedule, |group| async move {
        apply_newest(&group).await.map(|()| Next::Done)
    });
}

async fn apply_newest(group: &Arc<Group>) -> Result<(), JobError> {
    let state = &group.host.keys.rotation;
    if newest(group)?.is_none_or(|rotation| Some(rotation) == state.applied()) || group.readiness.check().is_err() {
        return Ok(());
    }
    // A node that replays its journal may see an abandoned rotation, whose secret would displace the one that it has confirmed.
    group.reads.catch_up_shared().await?;
    let Some(rotation) = newest(group)? else { return Ok(()) };
    let proposed = state.proposed.lock().clone().filter(|secret| commitment(secret) == rotation.commitment);
    let stored = RotatedKeys::read(&group.host.config.keys).map_err(JobError::failed)?.secret(&rotation.commitment);
    let secret = match stored.or(proposed) {
        Some(secret) => secret,
        None => handover::fetch(group, rotation.commitment)
            .await
            .ok_or_else(|| JobError::waiting("no member that can be reached has the new keys"))?,
    };
    let host = group.host.clone();
    let apply = move || host.keys.rotation.apply(&host.config.keys, &host.keys.cluster, secret, rotation);
    blocking(apply).await?.map_err(JobError::failed)?;
    tracing::info!(stage = ?rotation.stage, "key rotation applied");
    Ok(())
}
