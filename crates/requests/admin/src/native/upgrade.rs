//! Raises the cluster version of all groups in one request, so that the upgrade does not depend on its client.

use api::cluster::{ChangeMembers, MemberChange, Members, Upgraded};
use http::StatusCode;
use node::Change;
use s3s::{Body, S3Response, S3Result};
use types::GroupId;

use super::members::refused;
use super::others::{Others, trouble};
use super::{NativeRoutes, json};

impl NativeRoutes {
    pub(super) async fn upgrade(&self, others: Option<&Others<'_>>) -> S3Result<S3Response<Body>> {
        let mut groups: Vec<GroupId> = others.into_iter().flat_map(Others::groups).map(|group| group.id).collect();
        groups.push(self.node.group_id());
        // The root is raised last, because it sends the other groups rows that they must understand.
        groups.sort_by_key(|group| *group == GroupId::ROOT);
        let (mut upgraded, mut done) = (Vec::new(), true);
        for group in groups {
            if group == GroupId::ROOT && !done {
                break;
            }
            let raised = match others.filter(|_| group != self.node.group_id()) {
                Some(others) => upgrade_other(others, group).await,
                None => self.upgrade_own().await,
            };
            match raised {
                Ok(is_raised) => upgraded.extend(is_raised.then_some(group.0)),
                Err(error) => {
                    tracing::warn!(group = group.0, reason = trouble(&error), "a group was not upgraded");
                    done = false;
                }
            }
        }
        json(StatusCode::OK, &Upgraded { upgraded, done })
    }

    /// Returns whether the group had an older version.
    async fn upgrade_own(&self) -> S3Result<bool> {
        let is_older = self.node.membership().logic < catalog::LOGIC_VERSION;
        if is_older {
            self.node.change(Change::Upgrade).await.map_err(|error| refused(&error))?;
        }
        Ok(is_older)
    }
}

async fn upgrade_other(others: &Others<'_>, group: GroupId) -> S3Result<bool> {
    let before: Members = others.read_in(group, "members").await?;
    if before.logic >= catalog::LOGIC_VERSION {
        return Ok(false);
    }
    let after: Members = others.post(group, "members", &ChangeMembers::from(MemberChange::Upgrade(true))).await?;
    if after.logic < catalog::LOGIC_VERSION {
        return Err(s3s::s3_error!(InvalidRequest, "A member of the group runs an older release."));
    }
    Ok(true)
}
