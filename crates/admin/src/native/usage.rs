//! The usage of buckets, and their quotas.

use access::{Action, RequestContext};
use api::buckets::{Bucket, SetQuota, Usage};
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
        let rows = query::buckets(&self.node.read()).map_err(|error| error::read(&error))?;
        let visible = rows
            .iter()
            .filter(|(name, _)| sees_all || self.authorizer.still_grants(&base.to_bucket(Action::ListBucket, name)));
        json(StatusCode::OK, &Usage { buckets: visible.map(|(name, row)| self.describe_bucket(name, row)).collect() })
    }

    pub(super) async fn put_quota(&self, context: &RequestContext, bucket: &str) -> S3Result<S3Response<Body>> {
        let SetQuota { bytes, objects } = document(context, ("quota", SMALL_DOCUMENT_LEN_MAX))?;
        let change = BucketChange::Quota(Quota { bytes, objects });
        let request = WriteRequest {
            principal: context.caller.name().to_owned(),
            request: None,
            op: Op::ConfigureBucket(ConfigureBucket { bucket: bucket.to_owned(), change }),
            wait: Wait::Commit,
            judged: self.administrator_versions(context)?,
        };
        accept(&self.node.write(request).await.map_err(|error| error::write(&error))?.outcome)?;
        let row = reads::read_bucket(&self.node, bucket).await?;
        json(StatusCode::OK, &self.describe_bucket(bucket, &row))
    }

    fn describe_bucket(&self, name: &str, row: &BucketRow) -> Bucket {
        let usage = self.node.usage(name);
        Bucket {
            name: name.to_owned(),
            created_ms: row.created_ms(),
            objects: usage.map(|usage| usage.objects),
            bytes: usage.map(|usage| usage.bytes),
            quota: api::buckets::Quota { bytes: row.quota.bytes, objects: row.quota.objects },
        }
    }
}
