//! The setting that makes a bucket ignore the leading slash of a key, as MinIO does.

use access::{RequestContext, leading_slash, reads};
use api::buckets::SetLeadingSlash;
use catalog::rows::BucketRow;
use http::{HeaderMap, Method, StatusCode};
use s3s::{Body, S3Response, S3Result};
use s3wire::{error, groups};
use types::attributes::BucketChange;

use super::others::Others;
use super::{NativeRoutes, document};
use crate::limits::SMALL_DOCUMENT_LEN_MAX;

impl NativeRoutes {
    pub(super) async fn put_leading_slash(
        &self,
        context: &RequestContext,
        others: Option<&Others<'_>>,
        bucket: &str,
    ) -> S3Result<S3Response<Body>> {
        let SetLeadingSlash { ignore } = document(context, ("leading slash setting", SMALL_DOCUMENT_LEN_MAX))?;
        let row = reads::read_bucket(&self.node, bucket).await?;
        // A client that lists `/a` and deletes it would delete `a`.
        if ignore && self.has_slashed_keys(context, bucket, &row).await? {
            let message = format!(
                "The bucket {bucket} has keys that start with a slash, and no request could reach them. Rename or delete them first, with all their versions."
            );
            return Err(error::custom("InvalidBucketState", StatusCode::CONFLICT, message));
        }
        self.configure_bucket(context, others, bucket, BucketChange::IgnoreLeadingSlash(ignore)).await
    }

    async fn has_slashed_keys(&self, context: &RequestContext, bucket: &str, row: &BucketRow) -> S3Result<bool> {
        if let Some(route) = row.route().filter(|_| context.groups.is_some()) {
            for shard in &route.shards {
                let request = groups::internal_request(Method::GET, "slashed-keys", &HeaderMap::new(), &bucket)?;
                let response = context.call_group(shard.group, request).await?;
                if groups::decode_response::<bool>(response).await?.into_body() {
                    return Ok(true);
                }
            }
            return Ok(false);
        }
        leading_slash::has_slashed_keys(&self.node, bucket).await
    }
}
