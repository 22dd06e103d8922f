//! Read barriers and bucket lookups on a node, with S3 errors.

use std::sync::Arc;

use catalog::rows::BucketRow;
use node::Node;
use s3s::{S3Result, s3_error};
use s3wire::error;
use s3wire::error_fields::ErrorFields as _;

/// Waits until the local state has every acknowledged write to the key and to its bucket's settings. An empty key means only the latter.
pub async fn catch_up(node: &Node, bucket: &str, key: &str) -> S3Result<()> {
    node.catch_up(bucket, key).await.map_err(|error| error::write(&error))
}

/// Waits until the local state has every acknowledged change to buckets, access keys and roles.
pub async fn catch_up_shared(node: &Node) -> S3Result<()> {
    node.catch_up_shared().await.map_err(|error| error::write(&error))
}

/// Looks up a bucket for a write. A stale row is enough, because execution checks the bucket again. `NoSuchBucket` is returned only
/// after catching up: another node may have just created the bucket.
pub async fn expect_bucket(node: &Node, bucket: &str) -> S3Result<Arc<BucketRow>> {
    match node.bucket(bucket).map_err(|error| error::read(&error))? {
        Some(row) => Ok(row),
        None => Box::pin(read_bucket(node, bucket)).await,
    }
}

/// Looks up a bucket with a linearizable read.
pub async fn read_bucket(node: &Node, bucket: &str) -> S3Result<Arc<BucketRow>> {
    catch_up(node, bucket, "").await?;
    let row = node.bucket(bucket).map_err(|error| error::read(&error))?;
    row.ok_or_else(|| s3_error!(NoSuchBucket).field("BucketName", bucket))
}
