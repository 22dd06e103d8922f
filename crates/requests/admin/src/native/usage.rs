//! The usage of buckets, and their quotas.

mod sum;

use access::{Action, Exposure, RequestContext, reads};
use api::buckets::{Bucket, Public, RetainedQuota, SetQuota, Shard, Usage, UsageWithUploads};
use catalog::query;
use catalog::rows::BucketRow;
use http::StatusCode;
use node::{Wait, WriteRequest};
use s3s::{Body, S3Response, S3Result};
use s3wire::error;
use types::Op;
use types::attributes::{BucketChange, ConfigureBucket, Quota};
use types::identity::ClusterRight;

use super::keys::accept;
use super::others::Others;
use super::{NativeRoutes, document, json};
use crate::groups::{is_orphan, name_of};
use crate::limits::SMALL_DOCUMENT_LEN_MAX;

impl NativeRoutes {
    pub(super) async fn list_usage(
        &self,
        context: &RequestContext,
        others: Option<&Others<'_>>,
    ) -> S3Result<S3Response<Body>> {
        let mut own = UsageWithUploads::from(self.own_usage(context).await?);
        // A group that has moved a bucket away may keep a spare copy of its uploads.
        let is_here = |bucket: &&Bucket| {
            bucket
                .shards
                .as_ref()
                .is_none_or(|shards| shards.iter().any(|shard| shard.group.id == self.node.group_id().0))
        };
        let uploads =
            |bucket: &Bucket| Some((bucket.name.clone(), self.node.upload_len(&bucket.name).filter(|len| *len > 0)?));
        own.upload_bytes = own.usage.buckets.iter().filter(is_here).filter_map(uploads).collect();
        let Some(others) = others else { return json(StatusCode::OK, &own) };
        let map = self.node.map();
        let reports =
            others.read::<UsageWithUploads>("usage").await.into_iter().map(|(group, report)| (group.id, report.ok()));
        let reports = reports.chain([(self.node.group_id(), Some(own))]);
        json(
            StatusCode::OK,
            &sum::merge_with_uploads(reports.map(|(id, report)| (name_of(&map, id), report)).collect()),
        )
    }

    /// Principals with the monitor right see all buckets. Others see the buckets that they may list without a prefix.
    async fn own_usage(&self, context: &RequestContext) -> S3Result<Usage> {
        reads::catch_up_shared(&self.node).await?;
        self.node.catch_up_ledger().await;
        let sees_all = self.authorizer.identities.principal(&context.caller)?.cluster_right() >= ClusterRight::Monitor;
        let base = context.native_permission();
        let view = self.node.read();
        let rows = query::buckets(&view).map_err(|error| error::read(&error))?;
        let retained =
            sees_all.then(|| query::retained_quotas(&view)).transpose().map_err(|error| error::read(&error))?;
        let describe = |(name, quota)| RetainedQuota { name, quota: describe_quota(quota) };
        let retained_quotas = retained.map(|quotas| quotas.into_iter().map(describe).collect());
        let visible = rows
            .iter()
            .filter(|(_, row)| !is_orphan(&self.node, row))
            .filter(|(name, _)| sees_all || self.authorizer.still_grants(&base.to_bucket(Action::ListBucket, name)));
        let buckets = visible.map(|(name, row)| self.describe_bucket(name, row)).collect::<S3Result<_>>()?;
        Ok(Usage { buckets, retained_quotas, missing_groups: None })
    }

    pub(super) async fn put_quota(
        &self,
        context: &RequestContext,
        others: Option<&Others<'_>>,
        bucket: &str,
    ) -> S3Result<S3Response<Body>> {
        let SetQuota { bytes, objects } = document(context, ("quota", SMALL_DOCUMENT_LEN_MAX))?;
        let quota = Quota { bytes, objects };
        let change = BucketChange::Quota(quota);
        let request = WriteRequest {
            principal: context.caller.name().to_owned(),
            request: None,
            op: Op::ConfigureBucket(ConfigureBucket { bucket: bucket.to_owned(), change }),
            wait: Wait::Commit,
            judged: self.administrator_versions(context)?,
        };
        accept(&self.node.write(request).await.map_err(|error| error::write(&error))?.outcome)?;
        reads::catch_up_shared(&self.node).await?;
        let described = match self.node.bucket(bucket).map_err(|error| error::read(&error))? {
            Some(row) => self.describe_whole_bucket(others, bucket, &row).await?,
            // The quota was that of a deleted bucket.
            None => Bucket {
                name: bucket.to_owned(),
                created_ms: 0,
                objects: Some(0),
                bytes: Some(0),
                retained_bytes: Some(0),
                quota: describe_quota(quota),
                public: Some(Public::default()),
                inline_limit: None,
                ignores_leading_slash: None,
                location: None,
                shards: None,
            },
        };
        json(StatusCode::OK, &described)
    }

    /// A bucket with the counts of all its groups.
    pub(super) async fn describe_whole_bucket(
        &self,
        others: Option<&Others<'_>>,
        name: &str,
        row: &BucketRow,
    ) -> S3Result<Bucket> {
        let mut bucket = self.describe_bucket(name, row)?;
        if let Some(others) = others.filter(|_| bucket.shards.is_some()) {
            let reports = others.read::<Usage>("usage").await.into_iter().filter_map(|(_, report)| report.ok());
            reports.flat_map(|report| report.buckets).for_each(|reported| sum::add(&mut bucket, &reported));
        }
        Ok(bucket)
    }

    /// A bucket with the counts of this group.
    fn describe_bucket(&self, name: &str, row: &BucketRow) -> S3Result<Bucket> {
        let usage = self.node.usage(name);
        let exposure = self.authorizer.rules(name)?.map(|rules| Exposure::of(&rules, name)).unwrap_or_default();
        let mut bucket = Bucket {
            name: name.to_owned(),
            created_ms: row.created_ms(),
            objects: usage.map(|usage| usage.objects),
            bytes: usage.map(|usage| usage.bytes),
            retained_bytes: self.node.retained(name).map(|usage| usage.bytes),
            quota: describe_quota(row.quota),
            public: Some(Public { list: exposure.list, read: exposure.read, write: exposure.write }),
            inline_limit: row.inline_limit,
            ignores_leading_slash: row.ignores_leading_slash,
            location: row.route().and_then(|route| route.location()).map(str::to_owned),
            shards: None,
        };
        if let Some(route) = row.route() {
            let map = self.node.map();
            let shard = |group| {
                let counted = |count: Option<u64>| count.filter(|_| group == self.node.group_id());
                let [objects, bytes, retained_bytes] =
                    [bucket.objects, bucket.bytes, bucket.retained_bytes].map(counted);
                Shard { group: name_of(&map, group), objects, bytes, retained_bytes }
            };
            bucket.shards = Some(route.groups().into_iter().map(shard).collect());
            sum::total(&mut bucket);
        }
        Ok(bucket)
    }
}

fn describe_quota(Quota { bytes, objects }: Quota) -> api::buckets::Quota {
    api::buckets::Quota { bytes, objects }
}
