//! Authorizes a transaction. Each operation is evaluated with the tags that the operations before it leave.

use std::collections::BTreeMap;

use access::{Action, ObjectTags, Permission};
use s3s::{S3Result, s3_error};
use types::command::{AccessVersion, CopyObject, Source, VersionSelector};
use types::transaction::{Operation, Transact};

use crate::authorization::copied_tag_permissions;
use crate::state::S3Api;
use crate::tags::Tags;

/// Where the tags of a key come from, once an operation has changed the key.
#[derive(Clone, Copy)]
enum Origin<'a> {
    Given(&'a [(String, String)]),
    /// From a version that is stored before the transaction.
    Copied(&'a Source),
    Unknown,
}

/// One pass over the operations of a transaction.
struct Pass<'a> {
    api: &'a S3Api,
    base: &'a Permission,
    versions: &'a mut Vec<AccessVersion>,
    /// By bucket and key.
    changed: BTreeMap<(&'a str, &'a str), Origin<'a>>,
}

impl S3Api {
    /// Authorizes all compares and operations, and adds what the decisions depend on to `versions`.
    pub(crate) async fn authorize_transaction(
        &self,
        base: &Permission,
        transact: &Transact,
        versions: &mut Vec<AccessVersion>,
    ) -> S3Result<()> {
        // A compare reveals as much as HeadObject.
        for compare in &transact.compares {
            self.authorize_into(&base.to(Action::GetObject, &compare.bucket, &compare.key), versions).await?;
        }
        let mut pass = Pass { api: self, base, versions, changed: BTreeMap::new() };
        for operation in &transact.operations {
            let (bucket, key) = operation.key();
            let origin = match operation {
                Operation::Put(put) => {
                    pass.authorize(base.to(Action::PutObject, bucket, key)).await?;
                    Origin::Given(&put.attributes.tags)
                }
                Operation::Delete { item, .. } if item.version.is_none() => {
                    pass.authorize(base.to(Action::DeleteObject, bucket, key)).await?;
                    Origin::Given(&[])
                }
                Operation::Delete { item, .. } => {
                    pass.authorize(base.to(Action::DeleteObjectVersion, bucket, key).of_version(item.version)).await?;
                    // Any older version may become the current one.
                    Origin::Unknown
                }
                Operation::Copy(copy) => pass.authorize_copy(copy).await?,
            };
            pass.changed.insert((bucket, key), origin);
        }
        Ok(())
    }
}

impl<'a> Pass<'a> {
    /// Returns the origin of the tags that the destination gets.
    async fn authorize_copy(&mut self, copy: &'a CopyObject) -> S3Result<Origin<'a>> {
        let source @ Source { bucket, key, version, .. } = &copy.source;
        let read = if version.is_some() { Action::GetObjectVersion } else { Action::GetObject };
        self.authorize(self.base.to(read, bucket, key).of_version(*version)).await?;
        let mut write = self.base.to(Action::PutObject, &copy.bucket, &copy.key);
        write.condition_values.set("x-amz-copy-source", Some(format!("{bucket}/{key}")));
        self.authorize(write.clone()).await?;
        let origin = self.origin(bucket, key, *version).unwrap_or(Origin::Copied(source));
        if self.api.may_copy_any_tags(&write, source) {
            return Ok(origin);
        }
        let Some(tags) = self.tags(origin).await? else {
            return Err(s3_error!(
                AccessDenied,
                "Access Denied: an earlier operation changes the versions of {bucket}/{key}, so the tags of the copy cannot be \
                 checked. Name the source by its version ID, or copy it first."
            ));
        };
        if let Some([read, write]) = copied_tag_permissions(&write, (source, None), tags) {
            self.authorize(read).await?;
            self.authorize(write).await?;
        }
        Ok(origin)
    }

    async fn authorize(&mut self, mut permission: Permission) -> S3Result<()> {
        let key = permission.object.as_deref().unwrap_or_default();
        if let Some(origin) = self.origin(&permission.bucket, key, permission.version) {
            permission.object_tags = ObjectTags::Lost;
            // Reading tags costs a round trip, which is saved if any tags would do.
            if !self.api.authorizer.still_grants(&permission)
                && let Some(tags) = self.tags(origin).await?
            {
                permission.object_tags = ObjectTags::Given(tags);
            }
        }
        self.api.authorize_into(&permission, self.versions).await
    }

    /// `None` if the version is as it was before the transaction.
    fn origin(&self, bucket: &str, key: &str, version: Option<VersionSelector>) -> Option<Origin<'a>> {
        let changed: &BTreeMap<(&str, &str), Origin<'a>> = &self.changed;
        let origin = *changed.get(&(bucket, key))?;
        match version {
            None => Some(origin),
            Some(VersionSelector::Id(_)) => None,
            // Whether the earlier operation replaces this version depends on the bucket's versioning at execution.
            Some(VersionSelector::Null) => Some(Origin::Unknown),
        }
    }

    async fn tags(&mut self, origin: Origin<'a>) -> S3Result<Option<Tags>> {
        match origin {
            Origin::Given(tags) => Ok(Some(tags.to_vec())),
            Origin::Copied(source) => self.api.pin_source_tags(source, self.versions).await.map(Some),
            Origin::Unknown => Ok(None),
        }
    }
}
