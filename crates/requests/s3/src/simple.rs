//! Parses the most frequent requests without s3s: a GET, HEAD or PUT of an object that has no parameters and only everyday headers.
//!
//! s3s looks up dozens of headers for each of them, and builds structures with a field for each. This module replaces only that parser:
//! the access check and the operation are the same as for any other request.

use std::borrow::Cow;
use std::sync::Arc;

use access::{RequestContext, RoutedHead};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header};
use percent_encoding::percent_decode_str;
use s3s::dto::{Metadata, Range};
use s3s::{Body, S3Result};
use s3wire::names::is_readable_name;
use s3wire::response::of_error;
use types::limits::KEY_LEN_MAX;

use crate::get::Read;
use crate::object_headers::is_printable;
use crate::put::PutInput;
use crate::state::S3Api;

const USER_METADATA: &str = "x-amz-meta-";

/// A request for an object that needs nothing of s3s.
#[derive(Debug, PartialEq, Eq)]
pub struct SimpleRequest {
    pub(crate) operation: &'static str,
    pub(crate) bucket: String,
    pub(crate) key: String,
}

impl SimpleRequest {
    /// Recognizes a normalized head. `host_bucket` is the bucket that its host names. Anything unusual or invalid gives `None`, and is
    /// left to s3s.
    pub fn of(head: &Parts, host_bucket: Option<&str>) -> Option<Self> {
        let operation = match head.method {
            Method::GET => "GetObject",
            Method::HEAD => "HeadObject",
            Method::PUT => "PutObject",
            _ => return None,
        };
        // Several AWS SDKs name the operation in the query.
        let has_parameters = head.uri.query().is_some_and(|query| query.strip_prefix("x-id=") != Some(operation));
        let headers = &head.headers;
        if has_parameters
            || headers.len() != headers.keys_len()
            || !headers.iter().all(|(name, value)| is_everyday(name.as_str(), value))
        {
            return None;
        }
        let path: Cow<'_, str> = percent_decode_str(head.uri.path()).decode_utf8().ok()?;
        let path = path.strip_prefix('/')?;
        let (bucket, key) = host_bucket.map_or_else(|| path.split_once('/'), |bucket| Some((bucket, path)))?;
        (is_readable_name(bucket) && (1..=KEY_LEN_MAX).contains(&key.len())).then(|| Self {
            operation,
            bucket: bucket.to_owned(),
            key: key.to_owned(),
        })
    }
}

/// Whether s3s would ignore a header or pass it on unchanged. Simple requests skip `accepted::headers`, so nothing that it could
/// refuse is an everyday header.
fn is_everyday(name: &str, value: &HeaderValue) -> bool {
    let value = value.as_bytes();
    match name.strip_prefix("x-amz-") {
        Some("date" | "content-sha256" | "user-agent" | "api-version" | "sdk-checksum-algorithm" | "trailer") => true,
        Some("checksum-mode" | "checksum-crc32" | "checksum-crc32c" | "checksum-crc64nvme" | "checksum-sha256") => {
            is_printable(value)
        }
        Some("entangle-import") => true,
        Some("decoded-content-length") => (1..19).contains(&value.len()) && value.iter().all(u8::is_ascii_digit),
        Some("meta-snowball-auto-extract") => false,
        // `=?` may begin an encoded word.
        Some(rest) if rest.starts_with("meta-") => {
            name != USER_METADATA && is_printable(value) && !value.windows(2).any(|pair| pair == b"=?")
        }
        Some(_) => s3wire::request::is_added_by_cdn(name),
        None if matches!(name, "host" | "content-md5") => is_printable(value),
        None => !name.starts_with("if-") && !name.starts_with("x-minio-") && name != "content-range",
    }
}

impl S3Api {
    /// Authorizes and runs a simple request.
    pub async fn serve_simple(
        &self,
        request: SimpleRequest,
        head: Parts,
        context: &Arc<RequestContext>,
    ) -> Response<Body> {
        let SimpleRequest { operation, bucket, key } = request;
        context.set_operation(operation);
        let Parts { method, uri, headers, extensions, .. } = head;
        if let Err(error) = s3wire::import::refuse_through_gateway(&headers, extensions.get()) {
            return of_error(error);
        }
        let routed = RoutedHead {
            operation,
            method: &method,
            bucket: Some(&bucket),
            key: Some(&key),
            uri: &uri,
            headers: &headers,
        };
        if let Err(error) = self.check_access(&routed, context).await {
            return of_error(error);
        }
        let result = if method == Method::PUT {
            let input = PutInput::plain(bucket, key, user_metadata(&headers));
            Box::pin(self.put(context, headers, input)).await.map(|headers| (headers, Body::empty()))
        } else {
            let range = headers.get(header::RANGE).and_then(|range| Range::parse(range.to_str().ok()?).ok());
            let wants_checksum = headers.get(s3s::header::X_AMZ_CHECKSUM_MODE).is_some_and(|mode| mode == "ENABLED");
            let read = Read {
                key: &key,
                range: range.as_ref(),
                wants_checksum,
                wants_body: method == Method::GET,
                ..Read::default()
            };
            self.read_object(context, headers, &uri, read).await
        };
        response(self.release(context, result))
    }
}

pub(crate) fn user_metadata(headers: &HeaderMap) -> Option<Metadata> {
    let entries = headers.iter().filter_map(|(name, value)| {
        Some((name.as_str().strip_prefix(USER_METADATA)?.to_owned(), value.to_str().ok()?.trim().to_owned()))
    });
    let mut entries = entries.peekable();
    entries.peek().is_some().then(|| entries.collect())
}

fn response(result: S3Result<(HeaderMap, Body)>) -> Response<Body> {
    let (headers, body) = match result {
        Ok(parts) => parts,
        Err(error) => return of_error(error),
    };
    let mut response = Response::new(body);
    if headers.contains_key(header::CONTENT_RANGE) {
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    }
    *response.headers_mut() = headers;
    response
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn of(line: &str, headers: &[(&str, &str)], host_bucket: Option<&str>) -> Option<String> {
        let (method, uri) = line.split_once(' ').unwrap();
        let request = http::Request::builder().method(method).uri(uri);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let simple = SimpleRequest::of(&request.body(()).unwrap().into_parts().0, host_bucket)?;
        Some(format!("{} {} {}", simple.operation, simple.bucket, simple.key))
    }

    #[test]
    fn the_requests_of_sdks_are_simple() {
        let headers = [("x-amz-date", "20260101T000000Z"), ("x-amz-meta-mtime", "1.5"), ("range", "bytes=0-1")];
        assert_eq!(of("GET /bkt/a%20b+c//d", &headers, None).unwrap(), "GetObject bkt a b+c//d");
        assert_eq!(of("PUT /bkt/k?x-id=PutObject", &headers, None).unwrap(), "PutObject bkt k");
        assert_eq!(of("HEAD /dir/k", &[], Some("bkt")).unwrap(), "HeadObject bkt dir/k");
    }

    #[test]
    fn everything_else_is_left_to_s3s() {
        let long = format!("GET /bkt/{}", "k".repeat(KEY_LEN_MAX + 1));
        let lines = [
            "DELETE /bkt/k",
            "GET /bkt",
            "GET /bkt/",
            "GET /_entangle/v1/status",
            "GET /bkt/%FF",
            "GET /bkt/k?versionId=null",
            "PUT /bkt/k?acl",
            "PUT /bkt/k?x-id=PutObject&tagging",
            &long,
        ];
        for line in lines {
            assert_eq!(of(line, &[], None), None, "{line}");
        }
        for header in [
            ("x-amz-copy-source", "/bkt/other"),
            ("x-amz-tagging", "a=b"),
            ("x-amz-object-lock-mode", "COMPLIANCE"),
            ("x-amz-of-the-future", "1"),
            ("x-amz-meta-name", "=?UTF-8?B?w7w=?="),
            ("if-none-match", "*"),
        ] {
            assert_eq!(of("PUT /bkt/k", &[header], None), None, "{header:?}");
        }
        assert_eq!(of("PUT /bkt/k", &[("content-md5", "a"), ("content-md5", "b")], None), None);
    }
}
