//! The errors for features that Entangle does not have. Each says what to use instead.

use s3s::{S3Error, s3_error};

/// A part of the name of an operation or a subresource, in lower case, and the advice for it. The first match counts.
const ADVICE: [(&str, &str); 17] = [
    ("replication", "Use `entangle replication`, or PutBucketReplication with the AWS CLI."),
    ("logging", "Members write an access log with --s3-access-log, and `entangle ledger log` lists all writes."),
    ("select", "Query objects on the client, for example with DuckDB."),
    ("restore", "No object is archived; read it with GetObject."),
    ("torrent", "Share the object with a presigned URL."),
    ("analytics", "Use `entangle bucket list` and the Prometheus metrics."),
    ("metrics", "Use the Prometheus metrics of the admin port."),
    ("inventory", "List the objects with ListObjectsV2, and follow changes with `entangle watch`."),
    ("metadata", "List the objects with ListObjectsV2, and follow changes with `entangle watch`."),
    ("tiering", "Choose where a bucket is stored with `entangle bucket placement`."),
    ("storage-class", "Choose where a bucket is stored with `entangle bucket placement`."),
    ("payment", "There is no billing; `entangle bucket list` shows each bucket's usage."),
    ("session", "Get temporary credentials from STS, with AssumeRole."),
    ("directory", "Use ordinary buckets."),
    ("rename", "Use CopyObject and DeleteObject; a native transaction does both atomically."),
    ("annotation", "Use object tags or user metadata."),
    ("abac", "Name buckets in policies by their ARN."),
];

/// The error for an operation or a subresource that is not implemented.
pub(crate) fn feature(name: &str) -> S3Error {
    s3_error!(NotImplemented, "{name} is not implemented. {}", advice(name))
}

/// What to use instead of an operation or a subresource.
pub(crate) fn advice(name: &str) -> &'static str {
    let lower = name.to_ascii_lowercase();
    let advice = ADVICE.iter().find(|(part, _)| lower.contains(part));
    advice.map_or("docs/s3.md lists the operations that are.", |(_, advice)| advice)
}

/// The error for a header that asks for such a feature.
pub(crate) fn header(name: &str) -> S3Error {
    let advice = match name.strip_prefix("x-amz-").unwrap_or(name) {
        "write-offset-bytes" => "Write the whole object, or use a multipart upload with UploadPartCopy.",
        "x-minio-force-delete" => "List the versions and delete each, as `mc rm --recursive --versions --force` does.",
        "x-minio-extract" => "Download the archive, or read its entries with ranges.",
        "meta-snowball-auto-extract" => "Archives are not unpacked; upload the objects one by one.",
        "copy-source-range" => "Copy a range with UploadPartCopy.",
        "version-id" => "Name the version in the parameter versionId.",
        rest if rest.starts_with("object-lock-") => "Protect the version with a retention date or a legal hold.",
        "acl" => "Set the ACL with PutObjectAcl or PutBucketAcl.",
        rest if rest.starts_with("grant-") => "Use a canned ACL or a bucket policy.",
        rest if rest.contains("server-side-encryption") => {
            "Use SSE-S3 (AES256), SSE-KMS or SSE-C, on requests that write an object."
        }
        rest if rest.starts_with("checksum-") => "Use another checksum, such as CRC32, CRC64NVME or SHA256.",
        rest if rest.starts_with("if-") => "Writes of objects take If-Match, and PutObject takes If-None-Match.",
        _ => "Leave it out.",
    };
    s3_error!(NotImplemented, "A header you provided implies functionality that is not implemented: {name}. {advice}")
}
