//! The fields of an error document that repeat a part of the request, such as `<BucketName>` in `NoSuchBucket`.
//!
//! A field that the operation has set stays: the missing key of a copy, for example, is its source.

use access::RequestContext;
use http::request::Parts;
use http::{HeaderValue, Method, Response, Uri, header};
use node::Node;
use percent_encoding::percent_decode_str;
use s3s::Body;
use s3wire::error_fields::add_default;
use s3wire::host::Domains;
use s3wire::names::KEY_LEN_MAX;
use s3wire::request::Query;
use s3wire::response::error_code;

use crate::hosts;

/// The errors about a bucket or its configuration.
const BUCKET_ERRORS: [&str; 16] = [
    "BucketAlreadyExists",
    "BucketAlreadyOwnedByYou",
    "BucketHasHistory",
    "BucketNotEmpty",
    "InvalidBucketName",
    "NoSuchBucket",
    "NoSuchBucketPolicy",
    "NoSuchCORSConfiguration",
    "NoSuchLifecycleConfiguration",
    "NoSuchPublicAccessBlockConfiguration",
    "NoSuchTagSet",
    "NoSuchWebsiteConfiguration",
    "ObjectLockConfigurationNotFoundError",
    "OwnershipControlsNotFoundError",
    "ReplicationConfigurationNotFoundError",
    "ServerSideEncryptionConfigurationNotFoundError",
];

/// What a request addressed when it arrived. It shares the bytes of the head, and is parsed only for an error.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) method: Method,
    pub(crate) uri: Uri,
    host: Option<HeaderValue>,
}

impl Target {
    pub(crate) fn of(head: &Parts) -> Self {
        Self { method: head.method.clone(), uri: head.uri.clone(), host: head.headers.get(header::HOST).cloned() }
    }

    /// Adds the fields that AWS has for the error in `response`.
    pub(crate) fn describe(
        &self,
        response: &mut Response<Body>,
        context: &RequestContext,
        node: &Node,
        domains: &Domains,
    ) {
        let Some(code) = error_code(response) else { return };
        let (bucket, key) = self.bucket_and_key(context, domains);
        let query = Query::of(&self.uri);
        let mut add = |name: &str, value: Option<&str>| {
            if let Some(value) = value.filter(|value| !value.is_empty()) {
                add_default(response.headers_mut(), name, value);
            }
        };
        match code.as_str() {
            code if BUCKET_ERRORS.contains(&code) => add("BucketName", Some(&bucket)),
            "NoSuchKey" => add("Key", Some(&key)),
            "NoSuchVersion" => {
                add("Key", Some(&key));
                add("VersionId", query.get("versionId"));
            }
            "NoSuchUpload" | "InvalidPart" | "InvalidPartOrder" => add("UploadId", query.get("uploadId")),
            "KeyTooLongError" if key.len() > KEY_LEN_MAX => {
                add("Size", Some(&key.len().to_string()));
                add("MaxSizeAllowed", Some(&KEY_LEN_MAX.to_string()));
            }
            "MethodNotAllowed" | "AccessForbidden" => {
                let resource = if bucket.is_empty() {
                    "SERVICE"
                } else if key.is_empty() {
                    "BUCKET"
                } else {
                    "OBJECT"
                };
                add("Method", Some(self.method.as_str()));
                add("ResourceType", Some(resource));
            }
            _ => {}
        }
        if matches!(code.as_str(), "NoSuchBucket" | "InvalidBucketName")
            && let Some(advice) = self.host().and_then(|host| hosts::advice(node, domains, host))
        {
            replace_message(response, &code, &advice);
        }
    }

    fn host(&self) -> Option<&str> {
        let header = self.host.as_ref().and_then(|host| host.to_str().ok());
        header.or_else(|| self.uri.authority().map(http::uri::Authority::as_str))
    }

    /// Either is empty if the request has none.
    fn bucket_and_key(&self, context: &RequestContext, domains: &Domains) -> (String, String) {
        if let Some(permission) = context.permission().ok().filter(|permission| !permission.bucket.is_empty()) {
            return (permission.bucket.clone(), permission.object.clone().unwrap_or_default());
        }
        let path = percent_decode_str(self.uri.path()).decode_utf8_lossy();
        let path = path.strip_prefix('/').unwrap_or(&path);
        if let Some(bucket) = self.host().and_then(|host| domains.bucket(host)) {
            return (bucket, path.to_owned());
        }
        let path =
            path.strip_prefix("_entangle/").map_or(path, |route| route.strip_prefix("v1/o/").unwrap_or_default());
        let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
        (bucket.to_owned(), key.to_owned())
    }
}

/// Gives an error its default message, followed by advice.
fn replace_message(response: &mut Response<Body>, code: &str, advice: &str) {
    let message = format!("{} {advice}", s3wire::error::default_message(code));
    let code = s3s::S3ErrorCode::from_bytes(code.as_bytes()).unwrap_or(s3s::S3ErrorCode::InternalError);
    *response.body_mut() = s3wire::response::of_error(s3s::S3Error::with_message(code, message)).into_body();
}
