//! MinIO's treatment of keys that start with a slash, which is a setting of a bucket.

use catalog::query::{self, ListVersions};
use catalog::rows::BucketRow;
use node::Node;
use s3s::S3Result;
use s3wire::error;

/// The key that `key` stands for in `bucket`; `None` if it stands for itself.
#[must_use]
pub fn stored_key(bucket: &BucketRow, key: &str) -> Option<String> {
    (key.starts_with('/') && bucket.ignores_leading_slash == Some(true)).then(|| strip(key))
}

/// Removes the leading slashes of a key. Like MinIO, it also merges the repeated slashes in the rest of such a key.
#[must_use]
pub fn strip(key: &str) -> String {
    key.split_inclusive('/').filter(|segment| *segment != "/").collect()
}

/// Whether this group has a version or a delete marker whose key starts with a slash, with a linearizable read.
pub async fn has_slashed_keys(node: &Node, bucket: &str) -> S3Result<bool> {
    let view = node.read_prefix(bucket, "/").await.map_err(|error| error::write(&error))?;
    let list = ListVersions { bucket, prefix: "/", max: 1, ..ListVersions::default() };
    let page = query::list_versions(&view, &list).map_err(|error| error::read(&error))?;
    Ok(!page.versions.is_empty() || page.next.is_some())
}
