//! The usage of buckets, and their quotas.

use access::{Action, Exposure, RequestContext};
use api::buckets::{Bucket, Public, RetainedQuota, SetQuota, Usage};
use catalog::query;
use catalog::rows::BucketRow;
use http::StatusCode;
use node::{Wait, WriteRequest};
use s3s::{Body, S3Response, S3Result};
use s3wire::{error, reads};
use types::Op;
use types::attributes::{BucketChange, ConfigureBucket, Quota};
use types::identity::ClusterRight;

use super::keys::accept;
use super::{NativeRoutes, document, json};
use crate::limits::SMALL_DOCUMENT_LEN_MAX;

impl NativeRoutes {
    /// Principals with the monitor right see all buckets. Others see the buckets that they may list without a prefix.
    pub(super) async fn list_usage(&self, context: &RequestContext) -> S3Result<S3Response<Body>> {
        reads::catch_up_shared(&self.node).await?;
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
            .filter(|(name, _)| sees_all || self.authorizer.still_grants(&base.to_bucket(Action::ListBucket, name)));
        let buckets = visible.map(|(name, row)| self.describe_bucket(name, row)).collect::<S3Result<_>>()?;
        json(StatusCode::OK, &Usage { buckets, retained_quotas })
    }

    pub(super) async fn put_quota(&self, context: &RequestContext, bucket: &str) -> S3Result<S3Response<Body>> {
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
            Some(row) => self.describe_bucket(bucket, &row)?,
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
            },
        };
        json(StatusCode::OK, &described)
    }

    pub(super) fn describe_bucket(&self, name: &str, row: &BucketRow) -> S3Result<Bucket> {
        let usage = self.node.usage(name);
        let exposure = self.authorizer.rules(name)?.map(|rules| Exposure::of(&rules, name)).unwrap_or_default();
        Ok(Bucket {
            name: name.to_owned(),
            created_ms: row.created_ms(),
            objects: usage.map(|usage| usage.objects),
            bytes: usage.map(|usage| usage.bytes),
            retained_bytes: self.node.retained(name).map(|usage| usage.bytes),
            quota: describe_quota(row.quota),
            public: Some(Public { list: exposure.list, read: exposure.read, write: exposure.write }),
            inline_limit: row.inline_limit,
        })
    }
}

fn describe_quota(Quota { bytes, objects }: Quota) -> api::buckets::Quota {
    api::buckets::Quota { bytes, objects }
}
