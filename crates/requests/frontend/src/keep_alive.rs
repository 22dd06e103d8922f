//! Responses to long copies and completions. As in AWS, the status 200 is sent before the outcome is known, spaces keep the
//! connection alive, and the result or the error follows as the document.

use std::convert::Infallible;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, StreamExt as _};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use s3s::Body;
use tokio::time::timeout;

/// Nothing may precede the declaration, so it is sent first.
pub const DECLARATION: &[u8] = b"<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";

/// An operation that is still running. Its response has a complete XML document as its body.
pub type Work = Pin<Box<dyn Future<Output = Response<Body>> + Send>>;

/// A response that sends a space after every `interval` until the work is done.
pub fn respond(work: Work, interval: Duration) -> Response<Body> {
    let rest = stream::unfold(Some(work), move |work| async move {
        let mut work = work?;
        Some(match timeout(interval, &mut work).await {
            Err(_) => (Bytes::from_static(b" "), Some(work)),
            Ok(response) => (without_declaration(response.body().bytes().unwrap_or_default()), None),
        })
    });
    let frames = stream::iter([Bytes::from_static(DECLARATION)])
        .chain(rest)
        .map(|bytes| Ok::<_, Infallible>(Frame::data(bytes)));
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
