//! Lists and changes the members of the cluster.

use access::RequestContext;
use api::cluster::{AssignRole, ChangeMembers, MemberChange, MemberRole, MemberRoles, Members, Node as ListedNode};
use http::StatusCode;
use node::{Change, ChangeError, WriteError};
use s3s::{Body, S3Response, S3Result, s3_error};
use s3wire::error;
use types::ReplicaId;

use super::{NativeRoutes, document, json};
use crate::documents;
use crate::limits::SMALL_DOCUMENT_LEN_MAX;

impl NativeRoutes {
    pub(super) fn list_members(&self) -> S3Result<S3Response<Body>> {
        let node = &self.node;
        let membership = node.membership();
        let rows = node.nodes().map_err(|error| error::read(&error))?;
        let departed = node.departed().map_err(|error| error::read(&error))?;
        let maintenance = node.maintenance().map_err(|error| error::read(&error))?.map(|member| member.0);
        let nodes = rows
            .into_iter()
            .map(|row| ListedNode {
                replica: row.node.member.replica.0,
                name: row.node.label,
                region: row.node.region,
                mesh: row.node.mesh,
                member: membership.has(row.node.member.replica),
                departed: Some(departed.contains(&row.node.member.replica)),
            })
            .collect();
        let members = membership.members.iter().map(|member| member.0).collect();
        let (epoch, faults, logic) = (membership.epoch.0, membership.f, membership.logic);
        let listed = Members {
            epoch,
            faults,
            logic,
            logic_max: Some(catalog::LOGIC_VERSION),
            maintenance,
            members,
            nodes,
            health: Some(documents::health(node.health())),
        };
        let mut roles = MemberRoles::new(listed, membership.arbiters.iter().map(|member| member.0).collect());
        roles.cluster_version = Some(node.cluster_version());
        json(StatusCode::OK, &roles)
    }

    pub(super) async fn change_members(&self, context: &RequestContext) -> S3Result<S3Response<Body>> {
        let expected = ("membership change", SMALL_DOCUMENT_LEN_MAX);
        let has_role = document::<serde_json::Value>(context, expected)?.get("role").is_some();
        if has_role {
            let request: AssignRole = document(context, expected)?;
            return self.apply_change(self.role_change(&request)?, request.force).await;
        }
        let ChangeMembers { change, force } = document(context, expected)?;
        let change = match change {
            MemberChange::Add(node) => Change::Add(self.node_named(&node)?),
            MemberChange::Remove(node) => Change::Remove(self.node_to_remove(&node).await?),
            MemberChange::Replace(old, new) => Change::Replace(self.node_named(&old)?, self.newest_named(&new)?),
            MemberChange::Faults(faults) => Change::Faults(faults),
            MemberChange::Upgrade(true) => Change::Upgrade,
            MemberChange::Upgrade(false) => return self.list_members(),
        };
        self.apply_change(change, force).await
    }

    fn role_change(&self, request: &AssignRole) -> S3Result<Change> {
        let role = if request.role == MemberRole::Arbiter { node::MemberRole::Arbiter } else { node::MemberRole::Full };
        match (&request.add, &request.member) {
            (Some(node), None) => Ok(Change::add_as(self.node_named(node)?, role)),
            (None, Some(member)) => Ok(Change::SetRole(self.node_named(member)?, role)),
            _ => Err(s3_error!(InvalidArgument, "A `role` needs exactly one of `add` and `member`.")),
        }
    }

    async fn apply_change(&self, change: Change, force: bool) -> S3Result<S3Response<Body>> {
        let node = &self.node;
        let changed = if force { node.force_change(change).await } else { node.change(change).await };
        // A request ID means nothing here, so the advice for a write that has timed out does not apply.
        changed.map_err(|error| match error {
            ChangeError::Refused(WriteError::TimedOut) => refused(&ChangeError::Pending),
            error => refused(&error),
        })?;
        self.list_members()
    }

    /// The node with a replica number or a name. A reused name means the member, or else the newest node.
    pub(super) fn node_named(&self, name: &str) -> S3Result<ReplicaId> {
        let (named, membership) = (self.nodes_named(name)?, self.node.membership());
        let mut members = named.iter().copied().filter(|node| membership.has(*node));
        match (members.next(), members.next()) {
            (Some(member), None) => Ok(member),
            (Some(_), Some(_)) => {
                Err(s3_error!(InvalidArgument, "Several members are called {name}: give the node's number instead."))
            }
            (None, _) => self.newest_named(name),
        }
    }

    /// A successor that failed to start has the name of its member. Whoever wants to forget it must not evict that member.
    async fn node_to_remove(&self, name: &str) -> S3Result<ReplicaId> {
        let (node, newest) = (self.node_named(name)?, self.newest_named(name)?);
        let departed = self.node.departed().map_err(|error| error::read(&error))?;
        if newest != node && !departed.contains(&newest) && self.node.is_responding(node).await {
            return Err(s3_error!(
                InvalidArgument,
                "The running member {node} and the joined node {newest} are both called {name}: give the number instead."
            ));
        }
        Ok(node)
    }

    fn newest_named(&self, name: &str) -> S3Result<ReplicaId> {
        self.nodes_named(name)?.pop().ok_or_else(|| {
            let message =
                format!("The cluster has no such node: {}; `entangle cluster nodes` lists them.", name.escape_debug());
            error::custom("NoSuchNode", StatusCode::NOT_FOUND, message)
        })
    }

    fn nodes_named(&self, name: &str) -> S3Result<Vec<ReplicaId>> {
        match name.parse() {
            Ok(number) => Ok(vec![ReplicaId(number)]),
            Err(_) => self.node.nodes_named(name).map_err(|error| error::read(&error)),
        }
    }
}

pub(super) fn refused(reason: &ChangeError) -> s3s::S3Error {
    match reason {
        ChangeError::Pending => {
            let mut response = error::write(&WriteError::TimedOut);
            response.set_message(error::sentence(&reason.to_string()));
            response
        }
        ChangeError::Refused(reason) => error::write(reason),
        ChangeError::Read(reason) => error::read(reason),
        ChangeError::Arbiter(_) => s3_error!(InvalidArgument, "{}", error::sentence(&reason.to_string())),
        ChangeError::Unsecured(_) => {
            error::custom("CopiesMissing", StatusCode::CONFLICT, error::sentence(&reason.to_string()))
        }
        other => {
            error::custom("MembersNotChanged", StatusCode::CONFLICT, format!("The members were not changed: {other}."))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_undecided_change_is_not_reported_as_refused() {
        let response = refused(&ChangeError::Pending);
        assert_eq!(response.code().as_str(), "ServiceUnavailable");
        assert!(response.message().is_some_and(|message| message.contains("may still take effect")));
        assert!(response.headers().is_some_and(|headers| headers["x-entangle-outcome"] == "unknown"));
    }
}
