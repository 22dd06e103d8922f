//! Reads of a snapshot or a time, through an alias or a header. The access check leaves the real bucket and the point in the request's
//! permission, and the operations take them from there.

use std::sync::Arc;

use access::{RequestContext, reads};
use catalog::history;
use http::HeaderMap;
use node::{CachedObject, HistoryError, ReadView};
use s3s::{S3Error, S3Result, s3_error};
use s3wire::alias::{Alias, format_point};
use s3wire::error;
use s3wire::error_fields::ErrorFields as _;
use s3wire::outcome::version_selector;
use s3wire::signature::Version;
use types::history::{HistoryRefusal, Point};
use types::{OrderKey, Refusal};

use crate::state::S3Api;

/// The operations that can address a snapshot or a time.
const READS: [&str; 9] = [
    "GetBucketLocation",
    "GetObject",
    "GetObjectAttributes",
    "GetObjectTagging",
    "HeadBucket",
    "HeadObject",
    "ListObjectVersions",
    "ListObjects",
    "ListObjectsV2",
];

/// The point that a request names with the bucket name `name` or with `header`; `None` for a live bucket.
pub(crate) fn addressed(
    context: &RequestContext,
    name: &str,
    headers: &HeaderMap,
    header: &str,
) -> S3Result<Option<Alias>> {
    let alias = Alias::of_request(name, headers, header)?;
    let is_v2 = || context.signer.as_ref().is_some_and(|signer| signer.version == Version::V2);
    if alias.is_some() && is_v2() && headers.contains_key(header) {
        return Err(s3_error!(AccessDenied, "Access Denied: SigV2 does not cover {header}; use SigV4 or an alias"));
    }
    Ok(alias)
}

/// Refuses an operation that is not a read of objects.
pub(crate) fn expect_read(operation: &str, Alias { bucket, point }: &Alias) -> S3Result<()> {
    if READS.contains(&operation) {
        return Ok(());
    }
    Err(s3_error!(
        MethodNotAllowed,
        "{operation} is not possible on {}, which is a read-only view of the objects of {bucket}. Use the bucket itself, or a fork. \
         `entangle snapshot` creates and deletes snapshots.",
        format_point(point)
    ))
}

impl S3Api {
    /// The object that a read addresses, live or at a point, with a linearizable read. The response is authorized by this version.
    pub(crate) async fn find_addressed(
        &self,
        context: &RequestContext,
        key: &str,
        version: Option<&str>,
        detail: node::Detail,
    ) -> S3Result<Arc<CachedObject>> {
        let permission = context.permission()?;
        reads::catch_up(&self.node, &permission.bucket, key).await?;
        let object = match &permission.point {
            None => self.find_local(&permission.bucket, key, version, &|_| detail).await?,
            Some(point) => self.find_at((&permission.bucket, point), key, version, &|_| detail).await?,
        };
        context.set_shown(&object);
        Ok(object)
    }

    /// An object at a point, once the caller has caught up. A point has one version of each key.
    pub(crate) async fn find_at(
        &self,
        (bucket, point): (&str, &Point),
        key: &str,
        version: Option<&str>,
        needs: &node::Needs<'_>,
    ) -> S3Result<Arc<CachedObject>> {
        let selector = version_selector(version)?;
        let failed = |error| unreadable(bucket, point, &error);
        self.node.reach_point(point).await.map_err(failed)?;
        let found = self.node.object_at(bucket, key, point, needs).map_err(failed)?;
        let found = found.filter(|object| selector.is_none_or(|selector| selector == object.row.selector()));
        found.ok_or_else(|| match version {
            None => s3_error!(NoSuchKey).field("Key", key),
            Some(version) => s3_error!(NoSuchVersion).field("Key", key).field("VersionId", version),
        })
    }

    /// A view for listing a bucket at a point, and the point's position. Writes do not change the result, so no barrier is needed.
    pub(crate) async fn view_at(
        &self,
        context: &RequestContext,
        headers: &HeaderMap,
        (bucket, point): (&str, &Point),
    ) -> S3Result<(ReadView, OrderKey)> {
        let failed = |error| unreadable(bucket, point, &error);
        self.refresh(context, headers, bucket, "").await?;
        self.node.reach_point(point).await.map_err(failed)?;
        let view = self.node.read();
        let position = history::resolve(&view, bucket, point).map_err(|error| error::read(&error))?;
        Ok((view, position.map_err(|refusal| failed(refusal.into()))?))
    }

    /// The row of the bucket that a request addresses. If the request names a point, that must be readable.
    pub(crate) async fn addressed_bucket(&self, context: &RequestContext) -> S3Result<Arc<catalog::rows::BucketRow>> {
        let permission = context.permission()?;
        let bucket = permission.bucket.as_str();
        let row = reads::read_bucket(&self.node, bucket).await?;
        if let Some(point) = &permission.point {
            let failed = |error| unreadable(bucket, point, &error);
            self.node.reach_point(point).await.map_err(failed)?;
            self.node.expect_point(bucket, point).map_err(failed)?;
        }
        Ok(row)
    }
}

/// To an S3 client, a point that cannot be read is a bucket that does not exist.
fn unreadable(bucket: &str, point: &Point, error: &HistoryError) -> S3Error {
    let name = format_point(point);
    let missing = match error {
        HistoryError::Refused(Refusal::History(HistoryRefusal::NoSuchSnapshot)) => {
            s3_error!(NoSuchBucket, "The bucket {bucket} has no snapshot {name}.")
        }
        HistoryError::Refused(Refusal::History(reason)) => {
            s3_error!(NoSuchBucket, "The bucket {bucket} cannot be read as of {name}: {reason}.")
        }
        HistoryError::Future => s3_error!(NoSuchBucket, "The time {name} is in the future; times in aliases are UTC."),
        error => return error::history(error),
    };
    missing.field("BucketName", Alias { bucket: bucket.to_owned(), point: point.clone() })
}
