//! Signature Version 2, in the `Authorization` header and in presigned URLs. boto3 still presigns with it by default.

use std::collections::BTreeMap;
use std::sync::Arc;

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::request::Parts;
use http::{HeaderValue, Method};
use s3s::auth::Credentials;
use s3s::{S3Result, s3_error};
use s3wire::request::{Query, is_added_by_cdn};

use super::{Location, Signer, Version, expired, mismatch, requires_v4, signatures_match, signed_at};

/// The query parameters that a signature covers, beside `response-*`. Every parameter that selects an operation is here, including
/// those newer than SigV2. Besides these, a request may have only what [`unsigned_parameters`] lists.
const SUBRESOURCES: [&str; 40] = [
    "accelerate",
    "acl",
    "analytics",
    "attributes",
    "cors",
    "defaultObjectAcl",
    "delete",
    "encryption",
    "intelligent-tiering",
    "inventory",
    "legal-hold",
    "lifecycle",
    "location",
    "logging",
    "metadataTable",
    "metrics",
    "notification",
    "object-lock",
    "ownershipControls",
    "partNumber",
    "policy",
    "policyStatus",
    "publicAccessBlock",
    "renameObject",
    "replication",
    "requestPayment",
    "restore",
    "retention",
    "select",
    "select-type",
    "session",
    "storageClass",
    "tagging",
    "torrent",
    "uploadId",
    "uploads",
    "versionId",
    "versioning",
    "versions",
    "website",
];

/// Headers that version 2 of the AWS SDK for JavaScript copies into a URL that it presigns. Nothing evaluates them there.
const COPIED_HEADERS: [&str; 5] =
    ["Cache-Control", "Content-Disposition", "Content-Encoding", "Content-Language", "Range"];

/// A signature as the request states it: well formed and in time, but not verified yet.
pub(super) struct Claimed<'a> {
    pub(super) access_key: &'a str,
    signature: &'a str,
    /// The date line of the string to sign.
    date: &'a [u8],
    location: Location,
}

impl<'a> Claimed<'a> {
    /// Reads `AWS KEY:SIGNATURE`.
    pub(super) fn of_header(head: &'a Parts, value: &'a str, now: i64) -> S3Result<Self> {
        let (access_key, signature) =
            value.strip_prefix("AWS ").ok_or_else(requires_v4)?.rsplit_once(':').ok_or_else(|| {
                s3_error!(InvalidArgument, "AWS authorization header is invalid. Expected AwsAccessKeyId:signature")
            })?;
        signed_at(head, now)?;
        let has_amz_date = head.headers.get("x-amz-date").is_some_and(|date| !date.is_empty());
        let date = head.headers.get("date").filter(|_| !has_amz_date).map(HeaderValue::as_bytes).unwrap_or_default();
        Ok(Self { access_key, signature, date, location: Location::Header })
    }

    /// Reads the parameters of a presigned URL.
    pub(super) fn of_query(query: &'a Query, now: i64) -> S3Result<Self> {
        let get = |name| {
            query.get(name).ok_or_else(|| {
                s3_error!(
                    AccessDenied,
                    "Query-string authentication requires the Signature, Expires and AWSAccessKeyId parameters"
                )
            })
        };
        let (access_key, signature, expires) = (get("AWSAccessKeyId")?, get("Signature")?, get("Expires")?);
        match expires.parse::<i64>() {
            Err(_) => Err(s3_error!(AccessDenied, "Invalid date (should be seconds since epoch)")),
            Ok(until) if now > until => Err(expired(until, now)),
            Ok(_) => Ok(Self { access_key, signature, date: expires.as_bytes(), location: Location::Query }),
        }
    }

    pub(super) fn verify(
        &self,
        head: &Parts,
        query: &Query,
        host_bucket: Option<&str>,
        credentials: Arc<Credentials>,
    ) -> S3Result<Signer> {
        if let Some((name, _)) = query.pairs().find(|(name, value)| is_ambiguous(name, value)) {
            return Err(s3_error!(
                InvalidArgument,
                "Signature Version 2 cannot sign this value of {name:?}; use Version 4."
            ));
        }
        // A CDN adds its headers after the client has signed, but a client that repeats them has signed them too.
        let has_cdn_headers = head.headers.keys().any(|name| is_added_by_cdn(name.as_str()));
        let (start, end) = (self.signed_headers(head, query, false), subresources(query));
        let with_cdn = has_cdn_headers.then(|| self.signed_headers(head, query, true));
        let text = |start: &[u8], path: &str| [start, path.as_bytes(), end.as_bytes()].concat();
        let covers = |path: &str| {
            let mut starts = [&start].into_iter().chain(&with_cdn);
            starts.any(|start| {
                signatures_match(&sign(credentials.secret_key.expose(), &text(start, path)), self.signature)
            })
        };
        let path = match host_bucket {
            Some(bucket) => format!("/{bucket}{}", head.uri.path()),
            None => head.uri.path().to_owned(),
        };
        // botocore sends `/bucket` and signs `/bucket/`.
        let is_bucket = path.len() > 1 && path.matches('/').count() == 1;
        let plus_is_space = if covers(&path) || (is_bucket && covers(&format!("{path}/"))) {
            false
        } else if path.contains('+') && covers(&path.replace('+', "%20")) {
            true
        } else {
            return Err(mismatch::error(self.access_key, self.signature, &text(&start, &path), None));
        };
        self.expect_signed_parameters(&head.method, &path, query)?;
        Ok(Signer { credentials, version: Version::V2, location: self.location, scope: None, plus_is_space })
    }

    /// Refuses a parameter that the signature does not cover, unless AWS defines it for this operation. Otherwise the holder of a
    /// URL could append `events` or `metadata`, or whatever is added later, and get more than the signer has offered.
    fn expect_signed_parameters(&self, method: &Method, path: &str, query: &Query) -> S3Result<()> {
        let unsigned = unsigned_parameters(method, path, query);
        let is_admitted = |name: &str| {
            is_subresource(name)
                || is_signed_header(&name.to_ascii_lowercase())
                || unsigned.contains(&name)
                // AWS's SDKs repeat the name of the operation, also when rclone signs their requests.
                || name == "x-id"
                || (self.location == Location::Query && COPIED_HEADERS.contains(&name))
                || (self.location == Location::Query && matches!(name, "AWSAccessKeyId" | "Expires" | "Signature"))
        };
        let Some((name, _)) = query.pairs().find(|(name, _)| !is_admitted(name)) else { return Ok(()) };
        let shown: String = name.escape_default().take(64).collect();
        Err(s3_error!(
            AccessDenied,
            "Signature Version 2 does not cover the parameter {shown}; remove it, or use Version 4."
        ))
    }

    /// The string to sign up to the resource. A parameter that stands for a header is signed like that header.
    fn signed_headers(&self, head: &Parts, query: &Query, with_cdn: bool) -> Vec<u8> {
        let mut values: BTreeMap<String, Vec<&[u8]>> = BTreeMap::new();
        let is_signed = |name: &str| is_signed_header(name) && (with_cdn || !is_added_by_cdn(name));
        for (name, value) in head.headers.iter().filter(|(name, _)| is_signed(name.as_str())) {
            values.entry(name.as_str().to_owned()).or_default().push(value.as_bytes().trim_ascii());
        }
        for (name, value) in query.pairs() {
            let name = name.to_ascii_lowercase();
            if is_signed_header(&name) {
                values.entry(name).or_insert_with(|| vec![value.as_bytes().trim_ascii()]);
            }
        }
        let mut take = |name: &str| values.remove(name).unwrap_or_default().join(&b',');
        let (md5, content_type) = (take("content-md5"), take("content-type"));
        let mut text = [head.method.as_str().as_bytes(), &md5, &content_type, self.date, b""].join(&b'\n');
        for (name, value) in values {
            text.extend([name.as_bytes(), b":", &value.join(&b','), b"\n"].concat());
        }
        text
    }
}

pub(super) fn sign(secret: &str, text: &[u8]) -> String {
    BASE64.encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes()), text))
}

/// The parameters that AWS defines for an operation and leaves out of its signature. The signed subresources name the operation.
fn unsigned_parameters(method: &Method, path: &str, query: &Query) -> &'static [&'static str] {
    let path = path.strip_prefix('/').unwrap_or(path);
    let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
    let subresource = query.pairs().map(|(name, _)| name).find(|name| SUBRESOURCES.contains(name));
    match subresource {
        Some("analytics" | "intelligent-tiering" | "inventory" | "metrics") if key.is_empty() => {
            &["continuation-token", "id"]
        }
        _ if method != Method::GET => &[],
        Some("uploadId") => &["encoding-type", "max-parts", "part-number-marker"],
        _ if !key.is_empty() => &[],
        None if bucket.is_empty() => &["bucket-region", "continuation-token", "max-buckets", "prefix"],
        None => &[
            "continuation-token",
            "delimiter",
            "encoding-type",
            "fetch-owner",
            "list-type",
            "marker",
            "max-keys",
            "prefix",
            "start-after",
        ],
        Some("versions") => &["delimiter", "encoding-type", "key-marker", "max-keys", "prefix", "version-id-marker"],
        Some("uploads") => &["delimiter", "encoding-type", "key-marker", "max-uploads", "prefix", "upload-id-marker"],
        Some(_) => &[],
    }
}

fn is_signed_header(name: &str) -> bool {
    name.starts_with("x-amz-") || name == "content-md5" || name == "content-type"
}

fn is_subresource(name: &str) -> bool {
    SUBRESOURCES.contains(&name) || name.starts_with("response-")
}

/// Whether a parameter reads like several in the string to sign, which escapes nothing. The holder of a URL could otherwise fold a
/// signed `versionId` or `x-amz-server-side-encryption` into the parameter before it, and so remove it from the request.
fn is_ambiguous(name: &str, value: &str) -> bool {
    if is_subresource(name) {
        let starts_another = |part: &str| is_subresource(part.split_once('=').map_or(part, |(name, _)| name));
        return name.contains(['&', '=']) || value.split('&').skip(1).any(starts_another);
    }
    is_signed_header(&name.to_ascii_lowercase()) && (name.contains([':', '\n']) || value.contains('\n'))
}

fn subresources(query: &Query) -> String {
    let mut signed: Vec<_> = query.pairs().filter(|(name, _)| is_subresource(name)).collect();
    signed.sort_by_key(|(name, _)| *name);
    let mut text = String::new();
    for (name, value) in signed {
        text.push(if text.is_empty() { '?' } else { '&' });
        text.push_str(name);
        if !value.is_empty() {
            text.push('=');
            text.push_str(value);
        }
    }
    text
}
