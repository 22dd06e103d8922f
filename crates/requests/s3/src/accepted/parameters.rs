//! The query parameters that each operation takes.
//!
//! S3 selects an operation by a *subresource*, a parameter without a value. s3s skips one that it does not know, so it would route
//! `DELETE /bucket/key?annotation` to DeleteObject. Applications also add parameters of their own, for logs and caches, and those
//! must pass.

use http::{Method, Uri};
use s3s::{S3Error, S3Result, s3_error};

use crate::unimplemented;

/// Parameters that change the target of a request whatever their value, so that they are never an application's own.
const SELECTORS: [&str; 12] = [
    "acl",
    "annotation",
    "events",
    "lambdaArn",
    "legal-hold",
    "max-directory-buckets",
    "partNumber",
    "replication-metrics",
    "retention",
    "tagging",
    "uploadId",
    "versionId",
];

/// Refuses a request whose query selects something that `operation` does not act on.
pub(crate) fn check(operation: &str, method: &Method, uri: &Uri, is_anonymous: bool) -> S3Result<()> {
    // Web pages link to public objects with any query, such as `?download`.
    let is_link = is_anonymous && matches!(operation, "GetObject" | "HeadObject");
    // A write with any unknown subresource is routed to one of these, and would create, replace or delete the resource itself.
    let is_fallback =
        matches!(operation, "CopyObject" | "CreateBucket" | "DeleteBucket" | "DeleteObject" | "PutObject");
    let is_subresource =
        |name: &str| !is_link && !matches!(name.get(..2), Some("x-" | "X-")) && (is_fallback || is_word(name));
    for (name, value) in form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()) {
        let selects = SELECTORS.contains(&&*name) || (value.is_empty() && is_subresource(&name));
        if selects && !taken_by(operation).contains(&&*name) {
            return Err(refusal(operation, method, &name));
        }
    }
    Ok(())
}

/// Whether a name is spelled like a subresource, unlike the time or hash that is added to a URL to bypass a cache.
fn is_word(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'-')
}

/// The selectors of an operation, and its parameters that can be empty after normalization.
fn taken_by(operation: &str) -> &'static [&'static str] {
    let subject = ["Get", "Put", "Delete", "List"].iter().find_map(|verb| operation.strip_prefix(verb));
    match (operation, subject.unwrap_or_default()) {
        ("GetObject" | "HeadObject", _) => &["partNumber", "versionId"],
        ("DeleteObject", _) => &["versionId"],
        ("DeleteObjects", _) => &["delete"],
        ("CreateMultipartUpload", _) => &["uploads"],
        ("UploadPart" | "UploadPartCopy", _) => &["partNumber", "uploadId"],
        ("AbortMultipartUpload" | "CompleteMultipartUpload" | "ListParts", _) => &["uploadId"],
        ("ListBuckets" | "ListObjects" | "ListObjectsV2", _) => &["delimiter", "prefix"],
        ("ListMultipartUploads", _) => &["uploads", "delimiter", "prefix"],
        ("ListObjectVersions", _) => &["versions", "delimiter", "prefix"],
        (_, "BucketAccelerateConfiguration") => &["accelerate"],
        (_, "BucketAcl") => &["acl"],
        (_, "BucketAnalyticsConfiguration" | "BucketAnalyticsConfigurations") => &["analytics"],
        (_, "BucketCors") => &["cors"],
        (_, "BucketEncryption") => &["encryption"],
        (_, "BucketIntelligentTieringConfiguration" | "BucketIntelligentTieringConfigurations") => {
            &["intelligent-tiering"]
        }
        (_, "BucketInventoryConfiguration" | "BucketInventoryConfigurations") => &["inventory"],
        (_, "BucketLifecycle" | "BucketLifecycleConfiguration") => &["lifecycle"],
        (_, "BucketLocation") => &["location"],
        (_, "BucketLogging") => &["logging"],
        (_, "BucketMetricsConfiguration" | "BucketMetricsConfigurations") => &["metrics"],
        (_, "BucketNotificationConfiguration") => &["notification"],
        (_, "BucketOwnershipControls") => &["ownershipControls"],
        (_, "BucketPolicy") => &["policy"],
        (_, "BucketPolicyStatus") => &["policyStatus"],
        (_, "BucketReplication") => &["replication"],
        (_, "BucketRequestPayment") => &["requestPayment"],
        (_, "BucketTagging") => &["tagging"],
        (_, "BucketVersioning") => &["versioning"],
        (_, "BucketWebsite") => &["website"],
        (_, "ObjectAcl") => &["acl", "versionId"],
        (_, "ObjectAttributes") => &["attributes", "versionId"],
        (_, "ObjectLegalHold") => &["legal-hold", "versionId"],
        (_, "ObjectLockConfiguration") => &["object-lock"],
        (_, "ObjectRetention") => &["retention", "versionId"],
        (_, "ObjectTagging") => &["tagging", "versionId"],
        (_, "PublicAccessBlock") => &["publicAccessBlock"],
        _ => &[],
    }
}

fn refusal(operation: &str, method: &Method, name: &str) -> S3Error {
    let shown: String = name.escape_default().take(64).collect();
    if !method.is_safe() {
        let advice = unimplemented::advice(name);
        s3_error!(MethodNotAllowed, "{method} with ?{shown} is not implemented for this resource. {advice}")
    } else if name == "events" && operation == "GetObject" {
        s3_error!(InvalidArgument, "Listen for events on a bucket, with the parameter prefix.")
    } else {
        unimplemented::feature(&format!("The subresource ?{shown}"))
    }
}
