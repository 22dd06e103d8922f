//! What operators and their automation need from a node: the maintenance permit, revoked gateway tokens, and a joined
//! node's request to become a member.

use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use catalog::query;
use catalog::rows::QkdRow;
use dace::Membership;
use types::command::{Operate, QkdPolicy, QkdScope};
use types::state::ReadError;
use types::{Op, Outcome, Refusal, ReplicaId};

use super::Node;
use crate::error::{ChangeError, StopReason, WriteError};
use crate::group::reconfig::{self, Change, MemberRole};
use crate::jobs::health::guards;
use crate::jobs::health::permit::{self, StopRefusal};
use crate::net::requests::{Raw, Request, decode};

/// Why an operator's request was not carried out.
#[derive(Debug, thiserror::Error)]
pub enum OperateError {
    /// The node is not a member.
    #[error("node {0} is not a member")]
    NoMember(ReplicaId),
    /// Taking one more member down would exceed the failures that the cluster tolerates.
    #[error(transparent)]
    Degraded(#[from] StopRefusal),
    /// The state machine refused the command.
    #[error("{0}")]
    Refused(String),
    /// No member could be asked, or the member refused.
    #[error("{0}")]
    NotPromoted(String),
    /// The member whose name this node has is running.
    #[error("{0}")]
    NamesakeRunning(String),
    /// The cluster has removed this node before it became a member.
    #[error("the cluster has removed this node")]
    Forgotten,
    /// The command was not executed, or its outcome is unknown.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The state could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl Node {
    /// The member that holds the maintenance permit, as far as this node knows.
    pub fn maintenance(&self) -> Result<Option<ReplicaId>, ReadError> {
        let holder = self.permit_holder()?;
        Ok(holder.filter(|holder| self.membership().has(*holder)))
    }

    /// Grants the permit to take `member` down. One member holds it at a time, whichever nodes are asked.
    /// With `force`, it is granted even if objects cannot be read without the member.
    #[boxed]
    pub async fn begin_maintenance(&self, principal: &str, member: ReplicaId, force: bool) -> Result<(), OperateError> {
        self.catch_up_shared().await?;
        let membership = self.membership();
        if !membership.has(member) {
            return Err(OperateError::NoMember(member));
        }
        let basis = Box::pin(permit::check(self.group(), member, force)).await?;
        let (left, holder) = (self.departed()?, self.permit_holder()?);
        let departed = holder.filter(|holder| left.contains(holder));
        match self.operate(principal, Operate::BeginMaintenance { member, departed }).await {
            Err(OperateError::Refused(reason)) => {
                return Err(OperateError::Refused(self.describe_permit()?.unwrap_or(reason)));
            }
            taken => taken?,
        }
        let confirmed = Box::pin(permit::confirm(self.group(), member, force, basis)).await;
        if confirmed.is_err() && holder != Some(member) {
            self.end_maintenance(principal, member).await?;
        }
        Ok(confirmed?)
    }

    /// Returns the permit of `member`. Does nothing if another member holds it.
    #[boxed]
    pub async fn end_maintenance(&self, principal: &str, member: ReplicaId) -> Result<(), OperateError> {
        self.operate(principal, Operate::EndMaintenance(member)).await
    }

    /// Revokes a gateway token at every member.
    #[boxed]
    pub async fn revoke_gateway_token(&self, principal: &str, id: u64) -> Result<(), OperateError> {
        self.operate(principal, Operate::RevokeGatewayToken(id)).await
    }

    /// Whether a gateway token is revoked, as far as this node knows.
    pub fn is_gateway_token_revoked(&self, id: u64) -> Result<bool, ReadError> {
        self.group().state.read(|rows| query::is_token_revoked(rows, id))
    }

    /// Sets whether a new access key must state its rights.
    #[boxed]
    pub async fn set_strict(&self, principal: &str, is_on: bool) -> Result<(), OperateError> {
        self.operate(principal, Operate::SetStrict(is_on)).await
    }

    /// Whether a new access key must state its rights, as far as this node of the root group knows.
    pub fn is_strict(&self) -> Result<bool, ReadError> {
        self.group().state.read(|rows| query::is_strict(rows))
    }

    /// Sets a QKD policy for the whole cluster, or removes it.
    #[boxed]
    pub async fn set_qkd_policy(
        &self,
        principal: &str,
        scope: QkdScope,
        policy: Option<QkdPolicy>,
    ) -> Result<(), OperateError> {
        self.operate(principal, Operate::SetQkdPolicy(scope, policy)).await
    }

    /// The cluster's QKD policies, as far as this node knows.
    pub fn qkd_policies(&self) -> Result<Option<QkdRow>, ReadError> {
        self.group().state.read(|rows| query::qkd(rows))
    }

    /// Asks the nearest member to make this node a member. A node that the cluster has forgotten stops, like a removed member.
    #[boxed]
    pub async fn request_membership(&self, role: MemberRole) -> Result<(), OperateError> {
        let request = match role {
            MemberRole::Full => Request::promote(),
            MemberRole::Arbiter => Request::promote_arbiter(),
        };
        let mut reason = "no member is reachable".to_owned();
        self.group().readiness.note_joining(true);
        for link in self.group().links.nearest_first() {
            match request.send_untimed(link.as_ref()).await {
                Ok(Raw(response)) if response.is_empty() => return Ok(()),
                Ok(Raw(response)) => match decode::<ReplicaId>(&response) {
                    Ok(own) if own == self.replica() => {
                        self.group().fail(StopReason::Removed);
                        return Err(OperateError::Forgotten);
                    }
                    Ok(old) => {
                        self.group().readiness.note_joining(false);
                        return Err(OperateError::NamesakeRunning(ChangeError::Running(old).to_string()));
                    }
                    Err(error) => reason = error.to_string(),
                },
                Err(error) => reason = error.to_string(),
            }
        }
        Err(OperateError::NotPromoted(reason))
    }

    /// Changes the members. A removal holds the permit, so that no other member is stopped while the cluster shrinks.
    pub(super) async fn change_with_permit(&self, change: Change, force: bool) -> Result<Arc<Membership>, ChangeError> {
        let guard = || {
            let refusal = match change {
                Change::Remove(old) if !force => guards::removal(self.group(), old)?,
                Change::Replace(old, new) if !force => guards::replacement(self.group(), old, new)?,
                Change::SetRole(member, MemberRole::Arbiter) if !force => guards::demotion(self.group(), member)?,
                _ => None,
            };
            refusal.map_or(Ok(()), |reason| Err(ChangeError::Redundancy(reason)))
        };
        guard()?;
        let changing = async {
            Box::pin(permit::check_change(self.group(), change)).await?;
            // The change looks for a permit only after this: see `permit::confirm`.
            let needs_announcement = matches!(change, Change::SetRole(_, MemberRole::Arbiter) | Change::Faults(_));
            let _announcement = needs_announcement.then(|| self.group().members.announce_change());
            Box::pin(reconfig::change(self.group(), change, force, &guard)).await
        };
        let Change::Remove(leaving) = change else { return changing.await };
        let is_taken = self.take_permit_to_remove(leaving).await?;
        let changed = changing.await;
        // After a timeout the removal may still take effect.
        let is_over =
            !matches!(changed, Ok(_) | Err(ChangeError::Pending | ChangeError::Refused(WriteError::TimedOut)));
        if is_taken
            && is_over
            && let Err(error) = self.end_maintenance("", leaving).await
        {
            tracing::warn!(%error, "member {leaving} keeps the maintenance permit after a failed removal");
        }
        changed
    }

    /// Returns whether this call has taken the permit.
    async fn take_permit_to_remove(&self, member: ReplicaId) -> Result<bool, ChangeError> {
        let (group, membership) = (self.group(), self.membership());
        let is_known = catalog::logic_needed(&Op::Operate(Operate::EndMaintenance(member))) <= membership.logic;
        if !is_known || !membership.has(member) || membership.members.len() == 1 {
            return Ok(false);
        }
        group.readiness.check_soon().await?;
        self.catch_up_shared().await?;
        let (holder, left) = (self.permit_holder()?, self.departed()?);
        if holder == Some(member) {
            return Ok(false);
        }
        let departed = holder.filter(|holder| left.contains(holder));
        match group.writes.execute("", Op::Operate(Operate::BeginMaintenance { member, departed })).await? {
            Outcome::Refused(_) => Err(ChangeError::InMaintenance(self.permit_holder()?.or(holder).unwrap_or(member))),
            _ => Ok(true),
        }
    }

    /// Names the holder of the permit, of which the state machine knows only the number.
    fn describe_permit(&self) -> Result<Option<String>, ReadError> {
        let (group, Some(holder)) = (self.group(), self.permit_holder()?) else { return Ok(None) };
        let row = group.members.nodes()?.into_iter().find(|row| row.node.member.replica == holder);
        let (name, map) = (row.map_or_else(|| holder.to_string(), |row| row.node.label), group.cluster.map());
        let own = map.group(group.identity.group).filter(|_| map.groups.len() > 1);
        let scope = own.map(|own| format!(" --group {}", own.name)).unwrap_or_default();
        Ok(Some(format!(
            "{name} holds the maintenance permit; once it is ready again, run `entangle cluster maintenance end {name}{scope}`"
        )))
    }

    fn permit_holder(&self) -> Result<Option<ReplicaId>, ReadError> {
        Ok(self.group().state.read(|rows| query::maintenance(rows))?.map(|row| row.member))
    }

    async fn operate(&self, principal: &str, op: Operate) -> Result<(), OperateError> {
        match self.group().writes.execute(principal, Op::Operate(op)).await? {
            Outcome::Refused(Refusal::Invalid(reason)) => Err(OperateError::Refused(reason)),
            Outcome::Refused(other) => Err(OperateError::Refused(format!("{other:?}"))),
            _ => Ok(()),
        }
    }
}
