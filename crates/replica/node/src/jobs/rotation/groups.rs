//! Key rotation across groups. The root orders the stages and delivers them like other changes. Before each next stage, it asks
//! every group whether all its members have applied the last. Members fetch the secret from the root or from each other.

use std::time::Duration;

use catalog::groups;
use futures::future::try_join_all;
use tokio::time::{Instant, sleep};
use types::command::Member;
use types::groups::GroupState;
use types::identity::{Rotation, RotationStage};
use types::state::ReadError;
use types::{GroupId, ReplicaId};

use super::handover;
use super::{POLL_EVERY, RECONNECT_TIMEOUT, REQUEST_TIMEOUT, RotationError, STAGE_TIMEOUT, applied_at, check_members};
use crate::group::handle::Group;
use crate::net::groups::{Call, Failure};
use crate::net::requests::SecretRequest;
use crate::net::responses::WrappedSecret;

/// Time for nodes to reconnect to other groups with their new certificates. The last stage closes the connections of those
/// that have not.
const RECONNECT_PAUSE: Duration = Duration::from_secs(3);

/// Another group that has nodes, with its members as the root has recorded them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Other {
    id: GroupId,
    name: String,
    pub(super) members: Vec<Member>,
}

pub(super) fn others(group: &Group) -> Result<Vec<Other>, ReadError> {
    let rows = group.state.read_shared(|rows| groups::groups(rows))?.into_iter();
    let running = rows.filter(|row| matches!(row.state, GroupState::Forming | GroupState::Complete));
    let others = running.filter(|row| row.profile.group != GroupId::ROOT).map(|row| Other {
        id: row.profile.group,
        name: row.profile.name,
        members: row.members.into_iter().map(|node| node.member).collect(),
    });
    Ok(others.collect())
}

/// Checks that every member of the other groups responds.
pub(super) async fn check(group: &Group, others: &[Other]) -> Result<(), RotationError> {
    let mut checks = Vec::new();
    for other in others {
        checks.push(async move {
            match ask(group, other, &Call::CheckMembers).await? {
                Some(member) => Err(RotationError::Down(member)),
                None => Ok(()),
            }
        });
    }
    try_join_all(checks).await.map(drop)
}

/// Waits until every member of the other groups has applied a stage.
pub(super) async fn confirm(group: &Group, expected: &[Other], rotation: Rotation) -> Result<(), RotationError> {
    let mut confirmations = Vec::new();
    for other in expected {
        confirmations.push(confirm_group(group, other, rotation));
    }
    try_join_all(confirmations).await?;
    if rotation.stage == RotationStage::Active && !expected.is_empty() {
        sleep(RECONNECT_PAUSE).await;
    }
    // Members get the secret by the root's record, and the operator is shown that record. A certificate suffices to change it.
    if others(group)? == expected { Ok(()) } else { Err(RotationError::MembersChanged) }
}

async fn confirm_group(group: &Group, other: &Other, rotation: Rotation) -> Result<(), RotationError> {
    let (deadline, mut last_response) = (Instant::now() + STAGE_TIMEOUT, Instant::now());
    loop {
        match ask(group, other, &Call::CheckRotation(rotation)).await {
            Ok(None) => return Ok(()),
            Ok(Some(member)) if Instant::now() > deadline => return Err(RotationError::Unconfirmed(member)),
            Ok(Some(_)) => last_response = Instant::now(),
            // Each stage replaces the connections.
            Err(error) if last_response.elapsed() > RECONNECT_TIMEOUT => return Err(error),
            Err(_) => {}
        }
        group.host.running()?;
        sleep(POLL_EVERY).await;
    }
}

async fn ask(group: &Group, other: &Other, call: &Call) -> Result<Option<ReplicaId>, RotationError> {
    let asked = group.cluster.call(other.id, call, 2 * REQUEST_TIMEOUT).await;
    asked.map_err(|failure| RotationError::Group { name: other.name.clone(), reason: failure.to_string() })
}

/// Outside the root: a member that does not respond.
pub(crate) async fn serve_members(group: &Group) -> Result<Option<ReplicaId>, Failure> {
    group.readiness.check().map_err(Failure::declined)?;
    match check_members(group).await {
        Ok(()) => Ok(None),
        Err(RotationError::Down(member)) => Ok(Some(member)),
        Err(error) => Err(Failure::declined(error)),
    }
}

/// Outside the root: a member that has not applied a stage.
pub(crate) async fn serve_stage(group: &Group, rotation: Rotation) -> Result<Option<ReplicaId>, Failure> {
    // Without a barrier, this node might not know of a new member.
    group.cluster.catch_up().await.map_err(Failure::declined)?;
    for member in group.members.current().members.clone() {
        if applied_at(group, member).await != Some(rotation) {
            return Ok(Some(member));
        }
    }
    Ok(None)
}

/// In the root: the secret for a recorded member of another group, if that member has signed the request.
pub(crate) fn serve_secret(group: &Group, peer: ReplicaId, request: &SecretRequest) -> Result<WrappedSecret, Failure> {
    let mut members = others(group).map_err(Failure::declined)?.into_iter().flat_map(|other| other.members);
    let member = members.find(|member| member.replica == peer);
    let member = member.ok_or_else(|| Failure::declined(format!("replica {peer} is not a member of a group")))?;
    let wrapped = handover::wrap_stored(group, &member.key, request).map_err(Failure::declined)?;
    wrapped.ok_or_else(|| Failure::declined("this member does not have the secret"))
}
