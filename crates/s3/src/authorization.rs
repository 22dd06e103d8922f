//! Authorizes S3 writes just before they are proposed. `access::Authorizer` explains why the local state is enough for that.

use std::sync::Arc;

use access::{Action, ObjectTags, Permission, Principal, Rules, old_versions, reads, reads_object_tags};
use node::CachedObject;
use s3s::{S3Result, s3_error};
use s3wire::alias::COPY_SOURCE_SNAPSHOT_HEADER;
use s3wire::error;
use types::OrderKey;
use types::attributes::CannedAcl;
use types::command::{AccessVersion, DeleteItem, Source};
use types::history::Point;

use crate::call::{Call, Publishes};
use crate::copy_source::SourcePlace;
use crate::history::addressed;
use crate::state::S3Api;
use crate::tags::Tags;

impl S3Api {
    /// Authorizes reading the source of a copy, and adds that permission to those that are checked again with the write. A source in
    /// another group is left to that group. Replaces an alias in `source` with the real bucket, and an old version ID with the real one.
    pub(crate) async fn authorize_source(&self, call: &mut Call, source: &mut Source) -> S3Result<SourcePlace> {
        let mut point = None;
        if let Some(alias) = addressed(&call.context, &source.bucket, &call.headers, COPY_SOURCE_SNAPSHOT_HEADER)? {
            (source.bucket, point) = (alias.bucket, Some(alias.point));
        }
        if self.is_foreign(&call.context, source)? {
            return Ok(SourcePlace { point, is_foreign: true });
        }
        source.version =
            old_versions::resolve(&self.node, (&source.bucket, &source.key), point.as_ref(), source.version).await?;
        let action = if source.version.is_some() { Action::GetObjectVersion } else { Action::GetObject };
        let permission = call.context.permission()?.to(action, &source.bucket, &source.key).of_version(source.version);
        let permission = permission.at(point.clone());
        self.authorize(&permission).await?;
        call.others.push(permission);
        Ok(SourcePlace { point, is_foreign: false })
    }

    /// The source of a copy, with a linearizable read. One at a point is authorized again, now that its version and tags are known.
    pub(crate) async fn find_source(
        &self,
        call: &mut Call,
        source: &Source,
        point: Option<&Point>,
    ) -> S3Result<Arc<CachedObject>> {
        let version = source.version.map(crate::convert::selector_text);
        let Some(point) = point else { return self.find(&source.bucket, &source.key, version.as_deref()).await };
        reads::catch_up(&self.node, &source.bucket, &source.key).await?;
        let object = self.find_at((&source.bucket, point), &source.key, version.as_deref()).await?;
        for permission in call.others.iter_mut().filter(|permission| permission.point.is_some()) {
            permission.object_tags = ObjectTags::Of(Arc::clone(&object));
            self.authorizer.authorize(permission).await?;
        }
        Ok(object)
    }

    /// The tags of the source of a copy, in the local state.
    pub(crate) fn source_tags(&self, source: &Source) -> S3Result<Tags> {
        let found =
            self.node.object(&source.bucket, &source.key, source.version).map_err(|error| error::read(&error))?;
        Ok(found.map(|object| object.row.attributes.tags.clone()).unwrap_or_default())
    }

    /// Authorizes all permissions of a write. Returns the versions of the key, role and bucket rules that allowed it.
    pub(crate) async fn authorize_write(&self, call: &Call) -> S3Result<Vec<AccessVersion>> {
        let permission = call.context.permission()?;
        let mut versions = self.authorizer.identities.versions(&permission.caller)?;
        if call.is_import {
            self.authorizer.expect_cluster_right(&call.context, Action::Administer)?;
        }
        for permission in
            [permission].into_iter().chain(&call.others).filter(|permission| !permission.actions.is_empty())
        {
            let access = self.authorize(permission).await?;
            let version = AccessVersion { bucket: permission.bucket.clone(), access };
            if permission.is_in_bucket() && !versions.contains(&version) {
                versions.push(version);
            }
        }
        if let Some(source) = &call.tags_from {
            Box::pin(self.authorize_copied_tags(permission, source)).await?;
        }
        if call.publishes != Publishes::Nothing
            && permission.is_in_bucket()
            && let Some(rules) = self.authorizer.rules(&permission.bucket)?
        {
            may_publish(&rules, call.publishes)?;
        }
        Ok(versions)
    }

    /// Authorizes taking the source's tags along. Reading them costs a round trip, which is saved if any tags would do. The
    /// caller already has the versions of both buckets' rules, so the write is refused if those have changed.
    async fn authorize_copied_tags(&self, write: &Permission, source: &Source) -> S3Result<()> {
        let any_tags = copied_tag_permissions(write, (source, None), vec![Default::default()]);
        if any_tags.iter().all(|permission| self.authorizer.grants_for_any_tags(permission).unwrap_or(false)) {
            return Ok(());
        }
        reads::catch_up(&self.node, &source.bucket, &source.key).await?;
        for permission in copied_tag_permissions(write, (source, None), self.source_tags(source)?) {
            self.authorize(&permission).await?;
        }
        Ok(())
    }

    /// Authorizes each item of a DeleteObjects. Returns the versions of the rules, and whether each item is allowed.
    pub(crate) async fn authorize_deletions(
        &self,
        call: &Call,
        bucket: &str,
        items: &[DeleteItem],
    ) -> S3Result<(Vec<AccessVersion>, Vec<bool>)> {
        let permission = call.context.permission()?;
        let mut versions = self.authorizer.identities.versions(&permission.caller)?;
        let is_granted = |principal: &Principal, rules: Option<&Rules>, item: &DeleteItem| {
            let action = if item.version.is_some() { Action::DeleteObjectVersion } else { Action::DeleteObject };
            let mut permission = permission.to(action, bucket, &item.key).of_version(item.version);
            permission.actions.extend(item.bypass.then_some(Action::BypassGovernanceRetention));
            if item.condition.tells_content() {
                permission.add_reading();
            }
            self.authorizer.grants(&permission, principal, rules)
        };
        let evaluate = || -> S3Result<(OrderKey, Vec<bool>)> {
            let (principal, rules) =
                (self.authorizer.identities.principal(&permission.caller)?, self.authorizer.rules(bucket)?);
            let is_unrestricted =
                principal.is_unrestricted() && rules.as_ref().is_none_or(|rules| rules.policy.is_none());
            let granted =
                items.iter().map(|item| is_unrestricted || is_granted(&principal, rules.as_deref(), item)).collect();
            Ok((rules.map_or_else(OrderKey::default, |rules| rules.access), granted))
        };
        if reads_object_tags(
            &self.authorizer.identities.principal(&permission.caller)?,
            self.authorizer.rules(bucket)?.as_deref(),
        ) {
            self.node.read_caught_up(Some(bucket)).await.map_err(|error| error::write(&error))?;
        }
        let (mut access, mut granted) = evaluate()?;
        if access == OrderKey::default() || granted.contains(&false) {
            reads::catch_up(&self.node, bucket, "").await?;
            (access, granted) = evaluate()?;
        }
        items.iter().try_for_each(|item| self.expect_rewritten(bucket, Some(&item.key)))?;
        versions.push(AccessVersion { bucket: bucket.to_owned(), access });
        Ok((versions, granted))
    }
}

/// What a copy needs besides `write`, its permission on the destination, to take `tags` along. As in AWS, it reads them from the source
/// and puts them on the destination. Otherwise a copy would get around the policy's rules for tags.
pub(crate) fn copied_tag_permissions(
    write: &Permission,
    (source, point): (&Source, Option<&Point>),
    tags: Tags,
) -> Vec<Permission> {
    if tags.is_empty() {
        return Vec::new();
    }
    let action = if source.version.is_some() { Action::GetObjectVersionTagging } else { Action::GetObjectTagging };
    let read = write.to(action, &source.bucket, &source.key).of_version(source.version).at(point.cloned());
    let actions = [Action::PutObject, Action::PutObjectTagging].into_iter().collect();
    let mut write = Permission { actions, ..write.clone() };
    write.condition_values.request_tags = tags;
    vec![read, write]
}

fn may_publish(rules: &Rules, publishes: Publishes) -> S3Result<()> {
    match publishes {
        Publishes::Acl(_) if !rules.has_acls() => {
            Err(s3_error!(AccessControlListNotSupported, "The bucket does not allow ACLs"))
        }
        Publishes::Acl(acl) if acl != CannedAcl::Private && rules.block.new_acls => {
            Err(s3_error!(AccessDenied, "Access Denied: the public access block of the bucket forbids public ACLs"))
        }
        Publishes::NoAcls if rules.acl != CannedAcl::Private => Err(s3_error!(
            InvalidBucketAclWithObjectOwnership,
            "Bucket cannot have ACLs set with ObjectOwnership's BucketOwnerEnforced setting"
        )),
        Publishes::Policy if rules.block.new_policies => {
            Err(s3_error!(AccessDenied, "Access Denied: the public access block of the bucket forbids public policies"))
        }
        _ => Ok(()),
    }
}
