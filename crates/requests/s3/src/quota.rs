//! Bucket quotas. No counter spans slots, so a write is checked against this node's own count, before it is proposed. That count lacks
//! the writes that are in flight or not yet sealed.

use std::collections::{BTreeMap, BTreeSet};

use catalog::query;
use http::StatusCode;
use node::Usage;
use s3s::S3Result;
use s3wire::error;
use types::attributes::Quota;
use types::command::{CompleteUpload, CopyObject, VersionSelector, Versioning};
use types::transaction::Operation;
use types::{Op, OrderKey};

use crate::state::S3Api;

/// What a request adds to one bucket.
#[derive(Default)]
pub(crate) struct Growth<'a> {
    added: Usage,
    /// The keys whose version `null` it replaces or deletes, unless the bucket keeps versions.
    replaced: BTreeSet<&'a str>,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Kind {
    #[default]
    Objects,
    /// The part with this number of this multipart upload.
    Part(OrderKey, u16),
    /// The object that an upload becomes. Its parts have their space already, so unfinished uploads do not count against it.
    Completion,
}

impl<'a> Growth<'a> {
    pub(crate) fn object(key: &'a str, len: u64) -> Self {
        let mut growth = Self::default();
        growth.add(key, len);
        growth
    }

    /// The growth of a PutObject or an UploadPart with this query string.
    pub(crate) fn upload(key: &'a str, len: u64, query: &str) -> Self {
        let value = |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
        let upload = value("uploadId").and_then(OrderKey::from_hex);
        let part = upload.zip(value("partNumber").and_then(|number| number.parse::<u16>().ok()));
        Self {
            kind: part.map_or(Kind::Objects, |(upload, number)| Kind::Part(upload, number)),
            ..Self::object(key, len)
        }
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
        let (kind, len) = match op {
            Op::PutObject(put) => (Kind::Objects, Some(put.len)),
            Op::UploadPart(part) => (Kind::Part(part.upload, part.number), Some(part.len)),
            Op::CopyObject(copy) => (Kind::Objects, Some(self.source_len(copy)?)),
            Op::CompleteUpload(complete) => (Kind::Completion, self.completed_len(complete)?),
            _ => return Ok(()),
        };
        len.map_or(Ok(()), |len| self.check_growth(bucket, &Growth { kind, ..Growth::object(key, len) }))
    }

    pub(crate) fn check_growth(&self, bucket: &str, growth: &Growth<'_>) -> S3Result<()> {
        let row = self.node.bucket(bucket).map_err(|error| error::read(&error))?;
        let Some(row) = row.filter(|row| row.quota != Quota::default()) else { return Ok(()) };
        let Some(used) = self.node.quota_usage(bucket) else { return Ok(()) };
        let mut freed = Usage::default();
        for key in growth.replaced.iter().filter(|_| row.versioning != Versioning::Enabled) {
            let old =
                self.node.object_row(bucket, key, Some(VersionSelector::Null)).map_err(|error| error::read(&error))?;
            if let Some(old) = old.filter(|old| !old.row.marker) {
                freed = Usage { objects: freed.objects + 1, bytes: freed.bytes.saturating_add(old.row.len) };
            }
        }
        let in_uploads = self.node.upload_len(bucket).filter(|_| growth.kind != Kind::Completion).unwrap_or(0);
        let in_uploads = in_uploads.saturating_sub(self.replaced_part_len(bucket, growth)?);
        let is_part = matches!(growth.kind, Kind::Part(..));
        // The object that an upload replaces makes up for all of its parts together, and not for each of them.
        let (earlier_parts, used_bytes) = (if is_part { in_uploads } else { 0 }, used.bytes.saturating_add(in_uploads));
        let added_bytes = growth.added.bytes.saturating_sub(freed.bytes);
        let grows = growth.added.bytes.saturating_add(earlier_parts) > freed.bytes;
        if let Some(limit) = row
            .quota
            .bytes
            .filter(|limit| grows && used_bytes.saturating_add(growth.added.bytes).saturating_sub(freed.bytes) > *limit)
        {
            let added = if is_part { growth.added.bytes } else { added_bytes };
            return Err(exceeded(bucket, (limit, "bytes"), (used_bytes, in_uploads), added));
        }
        let added = growth.added.objects.saturating_sub(freed.objects);
        match row.quota.objects.filter(|limit| added > 0 && used.objects.saturating_add(added) > *limit) {
            Some(limit) => Err(exceeded(bucket, (limit, "objects"), (used.objects, 0), added)),
            None => Ok(()),
        }
    }

    /// The length of the stored part that a request sends again.
    fn replaced_part_len(&self, bucket: &str, growth: &Growth<'_>) -> S3Result<u64> {
        let (Kind::Part(upload, number), Some(key)) = (growth.kind, growth.replaced.first()) else { return Ok(0) };
        let page = query::list_parts(&self.node.read(), bucket, key, upload, number.saturating_sub(1), 1);
        let page = page.map_err(|error| error::read(&error))?;
        let stored = page.as_ref().and_then(|page| page.parts.first()).filter(|(found, _)| *found == number);
        Ok(stored.map_or(0, |(_, part)| part.len))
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
            self.node.object_row(&source.bucket, &source.key, source.version).map_err(|error| error::read(&error))?;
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

fn exceeded(bucket: &str, (limit, unit): (u64, &str), (used, in_uploads): (u64, u64), added: u64) -> s3s::S3Error {
    let uploads = if in_uploads == 0 {
        String::new()
    } else {
        format!(" ({in_uploads} in unfinished multipart uploads, which can be aborted)")
    };
    let message = format!(
        "The bucket {bucket} has a quota of {limit} {unit}; it stores {used}{uploads}, and this request adds {added}. Delete objects \
         or old versions, or ask an administrator to raise the quota."
    );
    error::custom("QuotaExceeded", StatusCode::FORBIDDEN, message)
}
