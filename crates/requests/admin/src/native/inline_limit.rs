//! The inline limit of a bucket: the size up to which its objects are stored on every member.

use access::{RequestContext, reads};
use api::buckets::SetInlineLimit;
use http::StatusCode;
use node::{Wait, WriteRequest};
use s3s::{Body, S3Response, S3Result, s3_error};
use s3wire::error;
use types::Op;
use types::attributes::{BucketChange, ConfigureBucket};
use types::limits::INLINE_BODY_LEN_MAX;

use super::keys::accept;
use super::others::Others;
use super::{NativeRoutes, document, json};
use crate::limits::SMALL_DOCUMENT_LEN_MAX;

impl NativeRoutes {
    pub(super) async fn put_inline_limit(
        &self,
        context: &RequestContext,
        others: Option<&Others<'_>>,
        bucket: &str,
    ) -> S3Result<S3Response<Body>> {
        let SetInlineLimit { bytes } = document(context, ("inline limit", SMALL_DOCUMENT_LEN_MAX))?;
        let checked = |len: u64| {
            let len = u32::try_from(len).ok().filter(|len| *len as usize <= INLINE_BODY_LEN_MAX);
            len.ok_or_else(|| {
                s3_error!(InvalidArgument, "An inline limit is at most {INLINE_BODY_LEN_MAX} bytes (128 KiB).")
            })
        };
        let change = BucketChange::InlineLimit(bytes.map(checked).transpose()?);
        self.configure_bucket(context, others, bucket, change).await
    }

    /// Changes a setting as an administrator, and responds with the bucket.
    pub(super) async fn configure_bucket(
        &self,
        context: &RequestContext,
        others: Option<&Others<'_>>,
        bucket: &str,
        change: BucketChange,
    ) -> S3Result<S3Response<Body>> {
        let request = WriteRequest {
            principal: context.caller.name().to_owned(),
            request: None,
            op: Op::ConfigureBucket(ConfigureBucket { bucket: bucket.to_owned(), change }),
            wait: Wait::Commit,
            judged: self.administrator_versions(context)?,
        };
        accept(&self.node.write(request).await.map_err(|error| error::write(&error))?.outcome)?;
        reads::catch_up_shared(&self.node).await?;
        let row = self.node.bucket(bucket).map_err(|error| error::read(&error))?;
        let row = row.ok_or_else(|| s3_error!(NoSuchBucket, "The bucket was deleted meanwhile."))?;
        json(StatusCode::OK, &self.describe_whole_bucket(others, bucket, &row).await?)
    }
}
