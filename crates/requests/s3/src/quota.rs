//! Bucket quotas. No counter spans slots, so a write is checked against this node's own count, before it is proposed. That count lacks
//! the writes that are in flight or not yet sealed.

use std::collections::{BTreeMap, BTreeSet};

use catalog::query;
use http::StatusCode;
use node::Usage;
use s3s::S3Result;
use s3wire::error;
use types::Op;
use types::attributes::Quota;
use types::command::{CompleteUpload, CopyObject, VersionSelector, Versioning};
use types::transaction::Operation;

use crate::state::S3Api;

/// What a request adds to one bucket.
#[derive(Default)]
pub(crate) struct Growth<'a> {
    added: Usage,
    /// The keys whose version `null` it replaces or deletes, unless the bucket keeps versions.
    replaced: BTreeSet<&'a str>,
}

impl<'a> Growth<'a> {
    pub(crate) fn object(key: &'a str, len: u64) -> Self {
        let mut growth = Self::default();
        growth.add(key, len);
        growth
    }

    fn add(&mut self, key: &'a str, len: u64) {
        self.added = Usage { objects: self.added.objects + 1, bytes: self.added.bytes.saturating_add(len) };
        self.replaced.insert(key);
    }
}

impl S3Api {
    /// Refuses a write that would take a bucket over its quota.
    pub(crate) fn check_quota(&self, op: &Op) -> S3Result<()> {
        if let Op::Transact(transact) = op {
            return self.check_transaction(&transact.operations);
        }
        let Some((bucket, key)) = op.first_key() else { return Ok(()) };
        if !self.has_quota(bucket)? {
            return Ok(());
        }
        let len = match op {
            Op::PutObject(put) => Some(put.len),
            // Parts count only once their upload is complete, but none is accepted that could not become an object.
            Op::UploadPart(part) => Some(part.len),
            Op::CopyObject(copy) => Some(self.source_len(copy)?),
            Op::CompleteUpload(complete) => self.completed_len(complete)?,
            _ => None,
        };
        len.map_or(Ok(()), |len| self.check_growth(bucket, &Growth::object(key, len)))
    }

    pub(crate) fn check_growth(&self, bucket: &str, growth: &Growth<'_>) -> S3Result<()> {
        let row = self.node.bucket(bucket).map_err(|error| error::read(&error))?;
        let Some(row) = row.filter(|row| row.quota != Quota::default()) else { return Ok(()) };
        let Some(used) = self.node.quota_usage(bucket) else { return Ok(()) };
        let mut added = growth.added;
        for key in growth.replaced.iter().filter(|_| row.versioning != Versioning::Enabled) {
            let old =
                self.node.object(bucket, key, Some(VersionSelector::Null)).map_err(|error| error::read(&error))?;
            if let Some(old) = old.filter(|old| !old.row.marker) {
                added =
                    Usage { objects: added.objects.saturating_sub(1), bytes: added.bytes.saturating_sub(old.row.len) };
            }
        }
        for (unit, limit, used, added) in [
            ("bytes", row.quota.bytes, used.bytes, added.bytes),
            ("objects", row.quota.objects, used.objects, added.objects),
        ] {
            if let Some(limit) = limit.filter(|limit| added > 0 && used.saturating_add(added) > *limit) {
                let message = format!(
                    "The bucket {bucket} has a quota of {limit} {unit}; it stores {used}, and this request adds {added}. Delete objects \
                     or old versions, or ask an administrator to raise the quota."
                );
                return Err(error::custom("QuotaExceeded", StatusCode::FORBIDDEN, message));
            }
        }
        Ok(())
    }

    fn check_transaction(&self, operations: &[Operation]) -> S3Result<()> {
        let mut buckets: BTreeMap<&str, Growth<'_>> = BTreeMap::new();
        for operation in operations {
            let (bucket, key) = operation.key();
            if !self.has_quota(bucket)? {
                continue;
            }
            let growth = buckets.entry(bucket).or_default();
            match operation {
                Operation::Put(put) => growth.add(key, put.len),
                Operation::Copy(copy) => growth.add(key, self.source_len(copy)?),
                Operation::Delete { item, .. } => growth.replaced.extend(item.version.is_none().then_some(key)),
            }
        }
        buckets.iter().try_for_each(|(bucket, growth)| self.check_growth(bucket, growth))
    }

    pub(crate) fn has_quota(&self, bucket: &str) -> S3Result<bool> {
        let row = self.node.bucket(bucket).map_err(|error| error::read(&error))?;
        Ok(row.is_some_and(|row| row.quota != Quota::default()))
    }

    fn source_len(&self, CopyObject { source, .. }: &CopyObject) -> S3Result<u64> {
        let found =
            self.node.object(&source.bucket, &source.key, source.version).map_err(|error| error::read(&error))?;
        Ok(found.map_or(0, |object| object.row.len))
    }

    /// The length of the object that a completion makes; `None` if the upload is gone, as it is for a retry.
    fn completed_len(&self, complete: &CompleteUpload) -> S3Result<Option<u64>> {
        let listed: BTreeSet<u16> = complete.parts.iter().map(|part| part.number).collect();
        let (view, mut len, mut next) = (self.node.read(), 0, Some(0));
        while let Some(after) = next {
            let page = query::list_parts(&view, &complete.bucket, &complete.key, complete.upload, after, usize::MAX);
            let Some(page) = page.map_err(|error| error::read(&error))? else { return Ok(None) };
            len +=
                page.parts.iter().filter(|(number, _)| listed.contains(number)).map(|(_, part)| part.len).sum::<u64>();
            next = page.next;
        }
        Ok(Some(len))
    }
}
