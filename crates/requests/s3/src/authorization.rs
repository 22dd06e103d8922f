//! Authorizes S3 writes just before they are proposed. `access::Authorizer` explains why the local state is enough for that.

use std::collections::BTreeSet;
use std::sync::Arc;

use access::{Action, ObjectTags, Permission, Rules, old_versions, reads, reads_object_tags};
use node::CachedObject;
use s3s::{S3Result, s3_error};
use s3wire::alias::COPY_SOURCE_SNAPSHOT_HEADER;
use s3wire::error;
use types::attributes::CannedAcl;
use types::command::{AccessVersion, DeleteItem, EtagMatch, SeenTags, Source};
use types::history::Point;
use types::{Op, OrderKey};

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

    /// The source of a copy, with a linearizable read. The copy takes the bytes of this version, so from here on it is authorized
    /// by this version, whatever happens to the key.
    pub(crate) async fn find_source(
        &self,
        call: &mut Call,
        source: &Source,
        point: Option<&Point>,
    ) -> S3Result<Arc<CachedObject>> {
        let version = source.version.map(crate::convert::selector_text);
        let found = async {
            reads::catch_up(&self.node, &source.bucket, &source.key).await?;
            match point {
                None => {
                    self.find_local(&source.bucket, &source.key, version.as_deref(), &|_| node::Detail::Bytes).await
                }
                Some(point) => {
                    self.find_at((&source.bucket, point), &source.key, version.as_deref(), &|_| node::Detail::Bytes)
                        .await
                }
            }
        };
        let found: S3Result<Arc<CachedObject>> = found.await;
        for permission in &mut call.others {
            if let Ok(object) = &found {
                permission.object_tags = ObjectTags::Of(Arc::clone(object));
                self.authorizer.check(permission).await?;
            } else if point.is_none() {
                // The command that records the failure does not touch the source, and so cannot check its tags.
                permission.object_tags = ObjectTags::Given(self.source_tags(source)?);
            }
        }
        found
    }

    /// The tags of the source of a copy, in the local state.
    fn source_tags(&self, source: &Source) -> S3Result<Tags> {
        let found =
            self.node.object_row(&source.bucket, &source.key, source.version).map_err(|error| error::read(&error))?;
        Ok(found.map(|object| object.row.attributes.tags.clone()).unwrap_or_default())
    }

    /// Reads the tags of an authorized source, and adds them to what execution checks.
    pub(crate) async fn pin_source_tags(&self, source: &Source, versions: &mut [AccessVersion]) -> S3Result<Tags> {
        reads::catch_up(&self.node, &source.bucket, &source.key).await?;
        let tags = self.source_tags(source)?;
        let version = versions.iter_mut().find(|version| version.bucket == source.bucket);
        let version = version.ok_or_else(|| s3_error!(InternalError, "the source of a copy was not authorized"))?;
        add_tags(version, SeenTags::new(&source.key, source.version, &tags));
        Ok(tags)
    }

    /// Authorizes all permissions of a write. Returns the versions of the key, role, bucket rules and tags that allowed it.
    pub(crate) async fn authorize_write(&self, call: &Call, op: &Op) -> S3Result<Vec<AccessVersion>> {
        let permission = call.context.permission()?;
        let mut versions = self.authorizer.identities.versions(&permission.caller)?;
        if call.is_import {
            self.authorizer.expect_cluster_right(&call.context, Action::Administer)?;
        }
        for permission in
            [permission].into_iter().chain(&call.others).filter(|permission| !permission.actions.is_empty())
        {
            self.authorize_into(permission, &mut versions).await?;
        }
        match op {
            Op::CopyObject(copy) if !copy.replaces_tags => {
                Box::pin(self.authorize_copied_tags(permission, &copy.source, &mut versions)).await?;
            }
            Op::Transact(transact) => Box::pin(self.authorize_transaction(permission, transact, &mut versions)).await?,
            _ => {}
        }
        if matches!(call.publishes, Publishes::Acl(acl) if acl != CannedAcl::Private)
            && self.authorizer.identities.principal(&permission.caller)?.voids_public_acls()
        {
            return Err(s3_error!(AccessDenied, "Access Denied: the caller's policy has the statement NoPublicAcls"));
        }
        if call.publishes != Publishes::Nothing
            && permission.is_in_bucket()
            && let Some(rules) = self.authorizer.rules(&permission.bucket)?
        {
            may_publish(&rules, call.publishes)?;
        }
        Ok(versions)
    }

    /// Authorizes one permission of a write, and adds what the decision depends on to `versions`.
    pub(crate) async fn authorize_into(
        &self,
        permission: &Permission,
        versions: &mut Vec<AccessVersion>,
    ) -> S3Result<()> {
        let granted = self.authorize(permission).await?;
        if !permission.is_in_bucket() {
            return Ok(());
        }
        match versions.iter_mut().find(|known| known.bucket == permission.bucket && known.access == granted.access) {
            Some(known) => granted.tags.into_iter().for_each(|seen| add_tags(known, *seen)),
            None => versions.push(granted.into_version(&permission.bucket)),
        }
        Ok(())
    }

    /// Whether a copy may take any tags along, which saves the round trip to read them. The caller already has the versions of both
    /// buckets' rules, so the write is refused if those have changed.
    pub(crate) fn may_copy_any_tags(&self, write: &Permission, source: &Source) -> bool {
        let needed = copied_tag_permissions(write, (source, None), vec![Default::default()]);
        needed.iter().flatten().all(|permission| self.authorizer.grants_for_any_tags(permission).unwrap_or(false))
    }

    async fn authorize_copied_tags(
        &self,
        write: &Permission,
        source: &Source,
        versions: &mut Vec<AccessVersion>,
    ) -> S3Result<()> {
        if self.may_copy_any_tags(write, source) {
            return Ok(());
        }
        let tags = self.pin_source_tags(source, versions).await?;
        if let Some([read, write]) = copied_tag_permissions(write, (source, None), tags) {
            self.authorize_into(&read, versions).await?;
            self.authorize_into(&write, versions).await?;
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
        if reads_object_tags(
            &self.authorizer.identities.principal(&permission.caller)?,
            self.authorizer.rules(bucket)?.as_deref(),
        ) {
            self.node.read_caught_up(Some(bucket)).await.map_err(|error| error::write(&error))?;
        }
        let (mut version, mut granted) = self.evaluate_deletions(permission, bucket, items)?;
        if version.access == OrderKey::default() || granted.contains(&false) {
            reads::catch_up(&self.node, bucket, "").await?;
            (version, granted) = self.evaluate_deletions(permission, bucket, items)?;
        }
        items.iter().try_for_each(|item| self.expect_rewritten(bucket, Some(&item.key)))?;
        versions.push(version);
        Ok((versions, granted))
    }

    fn evaluate_deletions(
        &self,
        base: &Permission,
        bucket: &str,
        items: &[DeleteItem],
    ) -> S3Result<(AccessVersion, Vec<bool>)> {
        let (principal, rules) = (self.authorizer.identities.principal(&base.caller)?, self.authorizer.rules(bucket)?);
        let rules = rules.as_deref();
        let mut version =
            AccessVersion::new(bucket.to_owned(), rules.map_or_else(OrderKey::default, |rules| rules.access));
        if principal.is_unrestricted() && rules.is_none_or(|rules| rules.policy.is_none()) {
            return Ok((version, vec![true; items.len()]));
        }
        // The keys of which an earlier item removes a version. Any older version may then be the current one.
        let (mut uncovered, mut granted) = (BTreeSet::new(), Vec::with_capacity(items.len()));
        for item in items {
            let action = if item.version.is_some() { Action::DeleteObjectVersion } else { Action::DeleteObject };
            let mut permission = base.to(action, bucket, &item.key).of_version(item.version);
            permission.condition_values.keep_for(action);
            let if_match = item.condition.if_match.as_ref().map(|wanted| match wanted {
                EtagMatch::Any => "*".to_owned(),
                EtagMatch::OneOf(tags) => format!("\"{}\"", tags.join("\", \"")),
            });
            permission.condition_values.set("if-match", if_match);
            permission.actions.extend(item.bypass.then_some(Action::BypassGovernanceRetention));
            if item.condition.tells_content() && !crate::mirror::is_name(&item.condition) {
                permission.add_reading();
            }
            if item.version.is_none() && uncovered.contains(&item.key) {
                permission.object_tags = ObjectTags::Lost;
            }
            let is_granted = self.authorizer.grants_write(&permission, &principal, rules, &mut version.tags)?;
            if is_granted && item.version.is_some() {
                uncovered.insert(&item.key);
            }
            granted.push(is_granted);
        }
        Ok((version, granted))
    }
}

/// What a copy needs besides `write`, its permission on the destination, to take `tags` along. As in AWS, it reads them from the source
/// and puts them on the destination. Otherwise a copy would get around the policy's rules for tags.
pub(crate) fn copied_tag_permissions(
    write: &Permission,
    (source, point): (&Source, Option<&Point>),
    tags: Tags,
) -> Option<[Permission; 2]> {
    if tags.is_empty() {
        return None;
    }
    let action = if source.version.is_some() { Action::GetObjectVersionTagging } else { Action::GetObjectTagging };
    let read = write.to(action, &source.bucket, &source.key).of_version(source.version).at(point.cloned());
    let actions = [Action::PutObject, Action::PutObjectTagging].into_iter().collect();
    let mut write = Permission { actions, ..write.clone() };
    write.condition_values.request_tags = tags;
    Some([read, write])
}

fn add_tags(version: &mut AccessVersion, seen: SeenTags) {
    if !version.tags.contains(&seen) {
        version.tags.push(seen);
    }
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
