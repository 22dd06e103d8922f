//! The request headers that Entangle understands.
//!
//! S3's features use the prefixes `x-amz-` and `x-minio-`, so an unknown name with either is refused. Other names belong to HTTP,
//! proxies and tracing. Most known headers are accepted on every operation, because clients repeat those of a multipart upload on
//! its parts and its completion.

use access::RequestContext;
use http::HeaderMap;
use http::header::CONTENT_RANGE;
use s3s::{S3Result, s3_error};
use s3wire::body::algorithm_of;
use s3wire::error_fields::ErrorFields as _;
use s3wire::request::is_added_by_cdn;

use crate::headers::ownership;
use crate::{storage_class, unimplemented};

/// Refuses a request with a header that is not understood.
pub(crate) fn check(operation: &str, headers: &HeaderMap, context: &RequestContext) -> S3Result<()> {
    storage_class::of_headers(headers)?;
    for (name, value) in headers.iter().chain(&context.removed_headers.customer_keys) {
        check_one(operation, name.as_str(), value.as_bytes())?;
        if name == CONTENT_RANGE && operation == "PutObject" && !is_whole(value.as_bytes(), context.payload_len()) {
            return Err(s3_error!(
                InvalidRequest,
                "Content-Range cannot write a part of an object. Send the whole object, or use a multipart upload."
            ));
        }
    }
    Ok(())
}

/// Refuses a header, or a field of a form, that is not understood. `name` is in lower case.
pub(crate) fn check_one(operation: &str, name: &str, value: &[u8]) -> S3Result<()> {
    let is_understood = match (name.strip_prefix("x-amz-"), name.strip_prefix("x-minio-")) {
        (Some(rest), _) => {
            is_served(operation, rest, value) || is_harmless(operation, rest, value) || is_added_by_cdn(name)
        }
        (_, Some("extract")) => value != b"true",
        // The deletions evaluate the first. The second forbids reading from a replication target, which never happens.
        (_, Some(rest)) => matches!(rest, "force-delete" | "source-proxy-request"),
        (None, None) => true,
    };
    if is_understood { Ok(()) } else { Err(unimplemented::header(name).field("Header", name)) }
}

/// Whether authentication or an operation evaluates `x-amz-{name}`.
fn is_served(operation: &str, name: &str, value: &[u8]) -> bool {
    match name {
        "acl"
        | "bucket-object-lock-enabled"
        | "bypass-governance-retention"
        | "checksum-algorithm"
        | "checksum-mode"
        | "checksum-type"
        | "content-sha256"
        | "copy-source"
        | "copy-source-if-match"
        | "copy-source-if-modified-since"
        | "copy-source-if-none-match"
        | "copy-source-if-unmodified-since"
        | "copy-source-server-side-encryption-customer-algorithm"
        | "copy-source-server-side-encryption-customer-key"
        | "copy-source-server-side-encryption-customer-key-md5"
        | "date"
        | "decoded-content-length"
        | "entangle-import"
        | "expected-bucket-owner"
        | "if-match-initiated-time"
        | "if-match-last-modified-time"
        | "if-match-size"
        | "max-parts"
        | "metadata-directive"
        | "mp-object-size"
        | "object-attributes"
        | "object-lock-legal-hold"
        | "object-lock-mode"
        | "object-lock-retain-until-date"
        | "part-number-marker"
        | "sdk-checksum-algorithm"
        | "security-token"
        | "server-side-encryption"
        | "server-side-encryption-aws-kms-key-id"
        | "server-side-encryption-bucket-key-enabled"
        | "server-side-encryption-context"
        | "server-side-encryption-customer-algorithm"
        | "server-side-encryption-customer-key"
        | "server-side-encryption-customer-key-md5"
        | "source-expected-bucket-owner"
        | "storage-class"
        | "tagging"
        | "tagging-directive"
        | "trailer"
        | "transition-default-minimum-object-size"
        | "website-redirect-location" => true,
        // CopyObject would copy the whole source.
        "copy-source-range" => operation == "UploadPartCopy",
        "object-ownership" => core::str::from_utf8(value).is_ok_and(|text| ownership(text).is_some()),
        "meta-snowball-auto-extract" => !value.eq_ignore_ascii_case(b"true"),
        _ => name.starts_with("meta-") || name.strip_prefix("checksum-").and_then(algorithm_of).is_some(),
    }
}

/// Whether the client gets what it asks for although nothing evaluates `x-amz-{name}`.
fn is_harmless(operation: &str, name: &str, value: &[u8]) -> bool {
    match name {
        // SDKs and CloudFront describe themselves.
        "api-version" | "source-account" | "source-arn" | "user-agent" => true,
        // Parts of a signature, which forms have as fields and some signers repeat as headers.
        "algorithm" | "credential" | "expires" | "region" | "region-set" | "signature" | "signedheaders" => true,
        // The Java SDK offers to read a checksum after the body, and does so only if the response announces one.
        "te" => true,
        // These matter only with MFA delete, billing or annotations, none of which can be enabled.
        "mfa" | "request-payer" | "object-annotation-directive" => true,
        // These waive a precaution of AWS.
        "bucket-object-lock-token" | "confirm-remove-self-bucket-access" | "skip-destination-validation" => true,
        "bucket-namespace" => value == b"global",
        // Only an archived object has this status.
        "optional-object-attributes" => value == b"RestoreStatus",
        // Response headers. Applications pass the metadata that they have read of one object to the upload of another.
        "bucket-region" | "expiration" | "id-2" | "mp-parts-count" | "replication-status" | "request-charged" => true,
        "request-id" | "restore" | "tagging-count" => true,
        // This is one too, but a read or a deletion with it would act on another version than the client means.
        "version-id" => matches!(operation, "CopyObject" | "CreateMultipartUpload" | "PutObject"),
        _ => false,
    }
}

/// Whether a `Content-Range` says that the body of `len` bytes is the whole object, as that of `curl --continue-at -` does.
fn is_whole(range: &[u8], len: Option<u64>) -> bool {
    len.is_some_and(|len| len > 0 && range == format!("bytes 0-{}/{len}", len - 1).as_bytes())
}
