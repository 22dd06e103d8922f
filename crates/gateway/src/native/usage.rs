//! The usage of buckets, and their quotas.

use catalog::query;
use catalog::rows::BucketRow;
use http::StatusCode;
use node::{Wait, WriteRequest};
use s3s::{Body, S3Response, S3Result};
use serde::Deserialize;
use serde_json::{Value, json};
use types::Op;
use types::attributes::{BucketChange, ConfigureBucket, Quota};
use types::identity::ClusterRight;

use super::keys::accept;
use super::{NativeRoutes, document, json};
use crate::access::{Action, Claim};
use crate::context::RequestContext;
use crate::error;
use crate::limits::NOTE_LEN_MAX;

/// A limit that is left out is removed.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    bytes: Option<u64>,
    objects: Option<u64>,
}

impl NativeRoutes {
    /// Monitors see all buckets, and others those that they may list whole.
    pub(super) async fn list_usage(&self, context: &RequestContext) -> S3Result<S3Response<Body>> {
        let frontend = &self.frontend;
        frontend.catch_up_shared().await?;
        let sees_all = frontend.identities.principal(&context.caller)?.cluster_right() >= ClusterRight::Monitor;
        let asker = Claim::native(context);
        let rows = query::buckets(&frontend.node.read()).map_err(|error| error::read(&error))?;
        let visible = rows
            .iter()
            .filter(|(name, _)| sees_all || frontend.still_grants(&asker.to_bucket(Action::ListBucket, name)));
        let buckets: Vec<Value> = visible.map(|(name, row)| self.describe_bucket(name, row)).collect();
        json(StatusCode::OK, &json!({ "buckets": buckets }))
    }

    pub(super) async fn put_quota(&self, context: &RequestContext, bucket: &str) -> S3Result<S3Response<Body>> {
        let Wanted { bytes, objects } = document(context, ("quota", NOTE_LEN_MAX))?;
        let change = BucketChange::Quota(Quota { bytes, objects });
        let request = WriteRequest {
            principal: context.caller.name().to_owned(),
            request: None,
            op: Op::ConfigureBucket(ConfigureBucket { bucket: bucket.to_owned(), change }),
            wait: Wait::Commit,
            judged: self.administrator_versions(context)?,
        };
        accept(&self.frontend.node.write(request).await.map_err(|error| error::write(&error))?.outcome)?;
        let row = self.frontend.read_bucket(bucket).await?;
        json(StatusCode::OK, &self.describe_bucket(bucket, &row))
    }

    fn describe_bucket(&self, name: &str, row: &BucketRow) -> Value {
        let usage = self.frontend.node.usage(name);
        json!({
            "name": name,
            "created_ms": row.created_ms(),
            "objects": usage.map(|usage| usage.objects),
            "bytes": usage.map(|usage| usage.bytes),
            "quota": { "bytes": row.quota.bytes, "objects": row.quota.objects },
        })
    }
}
