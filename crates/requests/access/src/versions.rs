//! Authorizes the native writes that act on other versions than the current one without an S3 version ID.

use std::ops::ControlFlow;

use catalog::query;
use s3s::S3Result;
use s3wire::error;
use types::OrderKey;
use types::command::{AccessVersion, SeenTags, VersionSelector};

use crate::authorizer::{Authorizer, denied, reads_object_tags, reads_version_id};
use crate::permission::Permission;

impl Authorizer {
    /// Authorizes a write to the version that the command `order` wrote, which may be the version `null`.
    pub async fn authorize_version(&self, permission: &Permission, order: OrderKey) -> S3Result<AccessVersion> {
        self.catch_up(permission).await?;
        let key = permission.object.as_deref().unwrap_or_default();
        let null = self.object(&permission.bucket, key, Some(VersionSelector::Null))?;
        let is_null = null.is_some_and(|object| object.row.order == order);
        let version = if is_null { VersionSelector::Null } else { VersionSelector::Id(order) };
        self.authorize(&permission.clone().of_version(Some(version))).await
    }

    /// Authorizes a write to all versions of a key. Execution checks the tags of the newest [`SeenTags::COUNT_MAX`] again.
    pub async fn authorize_all_versions(&self, permission: &Permission) -> S3Result<AccessVersion> {
        let mut granted = self.authorize(permission).await?;
        let (principal, rules) = (self.identities.principal(&permission.caller)?, self.rules(&permission.bucket)?);
        let rules = rules.as_deref();
        if !reads_object_tags(&principal, rules) && !reads_version_id(&principal, rules) {
            return Ok(granted);
        }
        self.catch_up(permission).await?;
        let (key, mut is_granted) = (permission.object.as_deref().unwrap_or_default(), true);
        let visited = query::visit_versions(&self.node().read(), &permission.bucket, key, |row| {
            let version = Some(row.selector());
            is_granted = self.grants_for_row(&permission.clone().of_version(version), &principal, rules, row);
            if granted.tags.len() < SeenTags::COUNT_MAX {
                granted.tags.push(SeenTags::new(key, version, &row.attributes.tags));
            }
            if is_granted { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        visited.map_err(|error| error::read(&error))?;
        if is_granted { Ok(granted) } else { Err(denied()) }
    }
}
