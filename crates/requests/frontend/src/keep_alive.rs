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
const DECLARATION: &[u8] = b"<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";

/// An operation that is still running. Its response has a complete XML document as its body.
pub(crate) type Work = Pin<Box<dyn Future<Output = Response<Body>> + Send>>;

/// A response that sends a space after every `interval` until the work is done.
pub(crate) fn respond(work: Work, interval: Duration) -> Response<Body> {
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

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use http_body_util::BodyExt;
    use s3s::s3_error;

    use super::*;

    #[tokio::test]
    async fn spaces_are_sent_until_the_error_follows() {
        let (finish, finished) = tokio::sync::oneshot::channel();
        let work = Box::pin(async { s3wire::response::of_error(finished.await.unwrap()) });
        let response = respond(work, Duration::from_millis(1));
        assert_eq!(response.status(), 200);
        let mut body = response.into_body();
        for expected in [DECLARATION, b" ", b" "] {
            assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), expected);
        }
        finish.send(s3_error!(NoSuchKey)).unwrap();
        assert!(BodyExt::collect(body).await.unwrap().to_bytes().starts_with(b"<Error><Code>NoSuchKey</Code>"));
    }
}
