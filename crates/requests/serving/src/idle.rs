//! Closes connections that stay idle.
//!
//! Without this module a client could hold a connection slot forever: by sending nothing, sending a request head slowly, stopping
//! within the HTTP/2 preface, opening no stream, or never reading a response. Received bytes are no activity, so one timer for each
//! connection replaces hyper's timer for each request head.

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use http::{HeaderValue, Request, Response, Version, header};
use http_body::{Body as _, Frame, SizeHint};
use hyper::body::Incoming;
use hyper::service::Service;
use pin_project_lite::pin_project;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::sleep;

/// Up to this length, a response head and its body are copied into one `send`, which costs the kernel less than a `writev`.
pub(crate) const JOINED_WRITE_LEN_MAX: usize = 4096;

/// The activity of one connection. Clones share it.
#[derive(Clone)]
pub(crate) struct Activity {
    inner: Arc<Inner>,
}

struct Inner {
    opened: Instant,
    /// Requests that the server is working on. A request that waits for its client to read does not count.
    in_flight: AtomicUsize,
    /// Milliseconds from `opened` to the last end of a request or the last bytes sent.
    last_ms: AtomicU64,
    /// hyper has an HTTP/1 response whose head it has not yet offered to the stream.
    has_new_head: AtomicBool,
}

impl Activity {
    pub(crate) fn new() -> Self {
        let inner = Inner {
            opened: Instant::now(),
            in_flight: AtomicUsize::new(0),
            last_ms: AtomicU64::new(0),
            has_new_head: AtomicBool::new(false),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Resolves once no request was in flight and no byte was sent for `timeout`.
    pub(crate) async fn idle(&self, timeout: Duration) {
        while let Some(left) = self.left(timeout) {
            sleep(left).await;
        }
    }

    /// Tells [`crate::spelling`] that the next write has a new head. One task runs both the service and the stream of HTTP/1.
    pub(crate) fn announce_head(&self) {
        self.inner.has_new_head.store(true, Ordering::Relaxed);
    }

    /// Whether a head was announced since the last call.
    pub(crate) fn take_announcement(&self) -> bool {
        self.inner.has_new_head.swap(false, Ordering::Relaxed)
    }

    fn left(&self, timeout: Duration) -> Option<Duration> {
        if self.inner.in_flight.load(Ordering::Acquire) > 0 {
            return Some(timeout);
        }
        let last = Duration::from_millis(self.inner.last_ms.load(Ordering::Acquire));
        let left = (last + timeout).saturating_sub(self.inner.opened.elapsed());
        Some(left).filter(|left| !left.is_zero())
    }

    fn touch(&self) {
        let now = u64::try_from(self.inner.opened.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.inner.last_ms.store(now, Ordering::Release);
    }

    fn begin(&self) -> InFlight {
        self.inner.in_flight.fetch_add(1, Ordering::AcqRel);
        InFlight { activity: self.clone(), waits: false }
    }
}

/// A request, from its head to the end of its response body.
struct InFlight {
    activity: Activity,
    /// The server waits for the client to read.
    waits: bool,
}

impl InFlight {
    fn wait_for_client(&mut self, waits: bool) {
        if self.waits == waits {
            return;
        }
        self.waits = waits;
        self.activity.touch();
        let in_flight = &self.activity.inner.in_flight;
        if waits {
            in_flight.fetch_sub(1, Ordering::AcqRel)
        } else {
            in_flight.fetch_add(1, Ordering::AcqRel)
        };
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.wait_for_client(true);
    }
}

/// Wraps a service, and counts its requests as activity.
pub(crate) struct Watched<S> {
    pub(crate) service: S,
    pub(crate) activity: Activity,
    /// Set when the port shuts down. Responses then close their connection.
    pub(crate) is_closing: Arc<AtomicBool>,
}

impl<S, B> Service<Request<Incoming>> for Watched<S>
where
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible>,
{
    type Response = Response<WatchedBody<B>>;
    type Error = Infallible;
    type Future = WatchedResponse<S::Future>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let in_flight = Some(self.activity.begin());
        // hyper sends no `100 Continue` for an empty body. botocore then mistakes the next response on that connection for a repeat of
        // this one, and waits for its read timeout.
        let skips_continue = request.body().is_end_stream() && request.headers().contains_key(header::EXPECT);
        let is_http1 = request.version() <= Version::HTTP_11;
        let is_last = is_http1 && (skips_continue || self.is_closing.load(Ordering::Relaxed));
        WatchedResponse { response: self.service.call(request), in_flight, is_http1, is_last }
    }
}

pin_project! {
    /// The future response to a request in flight.
    pub(crate) struct WatchedResponse<F> {
        #[pin]
        response: F,
        in_flight: Option<InFlight>,
        is_http1: bool,
        is_last: bool,
    }
}

impl<F: Future<Output = Result<Response<B>, Infallible>>, B> Future for WatchedResponse<F> {
    type Output = Result<Response<WatchedBody<B>>, Infallible>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let Ok(mut response) = ready!(this.response.poll(context));
        let mut in_flight = this.in_flight.take().expect("a finished future is not polled again");
        if *this.is_last {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        if *this.is_http1 {
            in_flight.activity.announce_head();
        }
        // HTTP/2 does not poll the body until the client's flow-control window is open.
        in_flight.wait_for_client(true);
        Poll::Ready(Ok(response.map(|body| WatchedBody { body, in_flight })))
    }
}

pin_project! {
    /// The response body of a request in flight.
    pub(crate) struct WatchedBody<B> {
        #[pin]
        body: B,
        in_flight: InFlight,
    }
}

impl<B: http_body::Body> http_body::Body for WatchedBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        let this = self.project();
        let polled = this.body.poll_frame(context);
        // hyper polls for the next frame only after the client has read most of this one.
        this.in_flight.wait_for_client(polled.is_ready());
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A stream on which sent bytes count as activity. A response may still be in the buffers long after its body has ended.
pub(crate) struct WatchedStream<T> {
    pub(crate) stream: T,
    pub(crate) activity: Activity,
}

impl<T> WatchedStream<T> {
    fn sent(&self, sent: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if matches!(sent, Poll::Ready(Ok(len)) if len > 0) {
            self.activity.touch();
        }
        sent
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for WatchedStream<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for WatchedStream<T> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let sent = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.sent(sent)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let [slice] = slices {
            return self.poll_write(context, slice);
        }
        let len = slices.iter().map(|slice| slice.len()).sum();
        if len <= JOINED_WRITE_LEN_MAX {
            let mut joined = [0; JOINED_WRITE_LEN_MAX];
            let len = io::Write::write_vectored(&mut &mut joined[..len], slices)?;
            return self.poll_write(context, &joined[..len]);
        }
        let sent = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.sent(sent)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unread_response_counts_as_idle() {
        let activity = Activity::new();
        let mut request = activity.begin();
        request.wait_for_client(true);
        assert_eq!(activity.left(Duration::ZERO), None);
        request.wait_for_client(false);
        assert_eq!(activity.left(Duration::from_secs(60)), Some(Duration::from_secs(60)));
        request.wait_for_client(true);
        drop(request);
        assert_eq!(activity.inner.in_flight.load(Ordering::Acquire), 0);
    }

    #[tokio::test]
    async fn a_request_in_flight_is_no_idleness() {
        let activity = Activity::new();
        let timeout = Duration::from_secs(60);
        let request = activity.begin();
        assert_eq!(activity.left(timeout), Some(timeout));
        drop(request);
        assert!(activity.left(timeout).is_some_and(|left| left > Duration::from_secs(50)));
        assert_eq!(activity.left(Duration::ZERO), None);
        activity.idle(Duration::ZERO).await;
    }
}
