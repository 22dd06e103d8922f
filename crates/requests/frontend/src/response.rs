//! Completes the response to a request at a member, and records the request in the metrics and logs when its body ends.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use access::RequestContext;
use bytes::Bytes;
use http::{HeaderValue, Method, Response, StatusCode, header};
use http_body::{Frame, SizeHint};
use node::AsOf;
use s3s::Body;
use s3wire::response::AGE_HEADER;
use serving::InFlight;

use crate::access_log::Pending;

/// Adds what s3s leaves out of a response, and corrects what it gets wrong.
pub(crate) fn complete(
    mut response: Response<Body>,
    method: &Method,
    path: &str,
    context: &RequestContext,
) -> Response<Body> {
    let status = response.status();
    if status == StatusCode::NOT_MODIFIED || status.is_client_error() || status.is_server_error() {
        if let Some(code) = s3wire::response::complete_error(&mut response, method, path, context.id) {
            context.set_error_code(&code);
        }
    } else if *method == Method::HEAD && response.headers().contains_key(header::CONTENT_RANGE) {
        // s3s returns 206 only for GET.
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    } else if context.operation() == "GetObjectAttributes" {
        unquote_etag(&mut response);
    }
    s3wire::response::identify(response.headers_mut(), context.id);
    if let Some(as_of) = context.as_of() {
        response.headers_mut().insert(AGE_HEADER, age(as_of));
    }
    response
}

/// The response reflects every write that was acknowledged longer ago than this.
fn age(as_of: AsOf) -> HeaderValue {
    let Some(age) = as_of.age() else { return HeaderValue::from_static("unknown") };
    // Rounded up: it is a bound.
    let ms = (age + Duration::from_micros(999)).as_millis();
    HeaderValue::from(u64::try_from(ms).unwrap_or(u64::MAX))
}

/// S3 shows the ETag among an object's attributes without quotes; s3s always has them.
fn unquote_etag(response: &mut Response<Body>) {
    const START: &str = "<ETag>";
    const END: &str = "</ETag>";
    let body = response.body().bytes().unwrap_or_default();
    let Ok(text) = core::str::from_utf8(&body) else { return };
    let Some((before, rest)) = text.split_once(START) else { return };
    let Some((etag, after)) = rest.split_once(END) else { return };
    let etag = etag.replace("&quot;", "").replace('"', "");
    *response.body_mut() = Body::from([before, START, &etag, END, after].concat());
    response.headers_mut().remove(header::CONTENT_LENGTH);
}

/// A response body that counts its bytes, and records the request when it is dropped.
pub(crate) struct CountedBody {
    inner: Body,
    in_flight: InFlight,
    /// `None` if the request is recorded elsewhere.
    context: Option<Arc<RequestContext>>,
    status: u16,
    started: Instant,
    sent: u64,
    logged: Option<Box<Pending>>,
}

impl CountedBody {
    pub(crate) fn new(
        inner: Body,
        in_flight: InFlight,
        context: Arc<RequestContext>,
        status: StatusCode,
        started: Instant,
        logged: Option<Box<Pending>>,
    ) -> Self {
        Self { inner, in_flight, context: Some(context), status: status.as_u16(), started, sent: 0, logged }
    }

    /// A body that only keeps its request in flight.
    pub(crate) fn uncounted(inner: Body, in_flight: InFlight) -> Self {
        Self { inner, in_flight, context: None, status: 0, started: Instant::now(), sent: 0, logged: None }
    }
}

impl http_body::Body for CountedBody {
    type Data = Bytes;
    type Error = s3s::StdError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, s3s::StdError>>> {
        let polled = Pin::new(&mut self.inner).poll_frame(cx);
        match &polled {
            Poll::Ready(Some(Ok(frame))) => {
                self.sent += frame.data_ref().map_or(0, |data| data.len() as u64);
            }
            Poll::Ready(Some(Err(error))) => {
                // The client has seen a successful status, but the metrics and the access log record the failure.
                self.status = StatusCode::INTERNAL_SERVER_ERROR.as_u16();
                let request = self.context.as_ref().map(|context| context.id.as_str());
                tracing::error!(%error, request, "a response was interrupted");
            }
            Poll::Ready(None) | Poll::Pending => {}
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

impl Drop for CountedBody {
    fn drop(&mut self) {
        let Some(context) = &self.context else { return };
        let took = self.started.elapsed();
        self.sent += context.delegate.as_ref().map_or(0, |delegate| delegate.sent_len.load(Ordering::Relaxed));
        let operation = context.operation();
        let status = context.late_status().map_or(self.status, |status| status.as_u16());
        self.in_flight.ended(operation, status, took, context.inbound.received_len(), self.sent);
        if let Some(logged) = &self.logged {
            logged.finish(context, status, took, self.sent);
        }
        tracing::debug!(
            request = context.id.as_str(),
            operation,
            status,
            took_us = took.as_micros(),
            sent = self.sent,
            "answered"
        );
    }
}
