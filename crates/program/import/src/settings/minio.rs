//! What MinIO has outside S3's settings: quotas, CORS for every bucket, and keys without a leading slash.

use api::buckets::{SetLeadingSlash, SetQuota};
use client::{Error, Request};
use http::header::{ACCESS_CONTROL_ALLOW_ORIGIN, ORIGIN};
use http::{HeaderValue, Method};
use serde_json::Value;

use super::document::{branch, leaf};
use super::{Bucket, CORS};
use crate::Severity;
use crate::store::retry;

/// A browser sends credentials only if the response names the origin, which a bare `*` does not.
const ORIGINS: [&str; 3] = ["https://*", "http://*", "*"];
const METHODS: [&str; 5] = ["GET", "PUT", "HEAD", "POST", "DELETE"];
/// S3 has no wildcard for exposed headers.
const EXPOSED: &str = "Accept-Ranges Content-Disposition Content-Encoding Content-Range Date ETag Location Retry-After \
    x-amz-bucket-region x-amz-checksum-crc32 x-amz-checksum-crc32c x-amz-checksum-crc64nvme x-amz-checksum-sha1 \
    x-amz-checksum-sha256 x-amz-delete-marker x-amz-request-id x-amz-server-side-encryption x-amz-version-id";

/// A MinIO bucket can hold more than its quota, so an early quota could refuse the copy.
pub(super) async fn quota(bucket: &Bucket<'_>) -> Result<(), Error> {
    let body = bucket.read_source("/minio/admin/v3/get-bucket-quota", ("bucket", bucket.name)).await?;
    let quota = body.map(|body| serde_json::from_slice::<Value>(&body)).transpose();
    let quota = quota.map_err(|error| Error::Unexpected(error.to_string()))?.unwrap_or_default();
    let bytes = ["size", "quota"].into_iter().filter_map(|name| quota[name].as_u64()).find(|bytes| *bytes > 0);
    let existing = bucket.described().await?.map(|found| found.quota).unwrap_or_default();
    if existing.bytes.is_none() && bytes.is_some() && !bucket.switch_over {
        bucket.note(Severity::Note, "awaits_switch_over", "a run with --switch-over sets the quota");
    } else if existing.bytes != bytes
        && (existing.bytes.is_none() || bucket.may_replace("quota", bytes.is_some()).await?)
    {
        bucket.write_native("quotas", SetQuota { bytes, objects: existing.objects }).await?;
    }
    Ok(())
}

/// Without rules in the bucket, MinIO allows the origins of a server-wide setting: by default all.
pub(super) async fn cors(bucket: &Bucket<'_>) -> Result<(), Error> {
    if let Some(rules) = bucket.of_source(CORS).await? {
        return bucket.apply(CORS, Some(&rules)).await.map(drop);
    }
    let is_asked = bucket.import.options.settings.minio_cors;
    if !is_asked && bucket.of_target(CORS).await?.is_some() {
        return Ok(());
    }
    let probe =
        Request::new(Method::HEAD, bucket.path()).header(ORIGIN, HeaderValue::from_static("https://any.invalid"));
    if !retry(|| bucket.import.source.head(probe.clone())).await?.contains_key(ACCESS_CONTROL_ALLOW_ORIGIN) {
        let message = "MinIO limits CORS to the origins in its setting cors_allow_origin; give them to `entangle serve --s3-cors-origin`";
        bucket.note(if is_asked { Severity::Skipped } else { Severity::Note }, "default_cors", message);
    } else if is_asked {
        let mut rule = vec![leaf("AllowedHeader", "*")];
        rule.extend(METHODS.map(|method| leaf("AllowedMethod", method)));
        rule.extend(ORIGINS.map(|origin| leaf("AllowedOrigin", origin)));
        rule.extend(EXPOSED.split(' ').map(|name| leaf("ExposeHeader", name)));
        if bucket.apply(CORS, Some(&branch(CORS.1, vec![branch("CORSRule", rule)]))).await? {
            bucket.note(Severity::Note, "default_cors", "a CORS rule allows every origin, as MinIO does");
        }
    } else {
        let message = "MinIO allows CORS requests from every origin; if browsers use the bucket, run with --minio-cors";
        bucket.note(Severity::Note, "default_cors", message);
    }
    Ok(())
}

/// No listing shows whether applications depend on this.
pub(super) async fn leading_slash(bucket: &Bucket<'_>) -> Result<(), Error> {
    let existing = bucket.described().await?.and_then(|found| found.ignores_leading_slash);
    let may_set = match (bucket.import.options.settings.minio_leading_slash, existing) {
        (false, None) => {
            let message = "MinIO ignores a leading slash in a key; if applications use keys such as /a, run with --minio-leading-slash";
            bucket.note(Severity::Note, "leading_slash", message);
            false
        }
        (false, _) | (true, Some(true)) => false,
        (true, Some(false)) => bucket.may_replace("leading-slash", true).await?,
        (true, None) => bucket.may_affect_objects("leading-slash").await?,
    };
    if may_set {
        bucket.write_native("leading-slashes", SetLeadingSlash { ignore: true }).await?;
        bucket.note(Severity::Note, "leading_slash", "the bucket ignores a leading slash in a key, as MinIO does");
    }
    Ok(())
}
