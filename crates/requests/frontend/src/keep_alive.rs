//! Responses to long copies and completions. As in AWS, the status 200 is sent before the outcome is known, spaces keep the
//! connection alive, and the result follows as the document. Only a client that is known to look for an error there gets one.

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, StreamExt as _};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use s3s::{Body, StdError};
use s3wire::request::find;
use tokio::time::timeout;

/// Nothing may precede the declaration, so it is sent first.
pub const DECLARATION: &[u8] = b"<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";

/// An operation that is still running. Its response has a complete XML document as its body.
pub type Work = Pin<Box<dyn Future<Output = Response<Body>> + Send>>;

/// Whether the client looks for an error document after the status 200, as the AWS SDKs and the crate `client` do. `mc`, minio-py and
/// `object_store` can take one for a success, and a rename then deletes the source of the failed copy.
pub(crate) fn reads_late_errors(headers: &HeaderMap) -> bool {
    find(headers, "amz-sdk-invocation-id").is_some()
        || find(headers, "user-agent").is_some_and(|agent| agent.as_bytes().starts_with(b"entangle/"))
}

/// A response that sends a space after every `interval` until the work is done. Without `sends_error`, a failure interrupts the body.
pub fn respond(work: Work, interval: Duration, sends_error: bool) -> Response<Body> {
    let rest = stream::unfold(Some(work), move |work| async move {
        let mut work = work?;
        Some(match timeout(interval, &mut work).await {
            Err(_) => (Ok(Bytes::from_static(b" ")), Some(work)),
            Ok(response) if sends_error || response.status().is_success() => {
                (Ok(without_declaration(response.body().bytes().unwrap_or_default())), None)
            }
            Ok(response) => (Err(StdError::from(format!("a long operation failed with {}", response.status()))), None),
        })
    });
    let frames = stream::iter([Ok(Bytes::from_static(DECLARATION))]).chain(rest).map(|piece| piece.map(Frame::data));
    let mut response = Response::new(Body::http_body_unsync(StreamBody::new(frames)));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
    // Otherwise nginx buffers the spaces.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

fn without_declaration(document: Bytes) -> Bytes {
    match memchr::memmem::find(&document, b"?>") {
        Some(at) if document.starts_with(b"<?xml") => document.slice(at + 2..),
        _ => document,
    }
}
