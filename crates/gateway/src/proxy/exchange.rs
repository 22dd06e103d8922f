//! One request through a gateway: admission, the choice of a member, failover, and the response.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, header};
use http_body::{Frame, SizeHint};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use s3s::{Body, S3Error, s3_error};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinSet;
use types::limits::INLINE_BODY_LEN_MAX;

use super::member::{FORWARDED, Forwarded, UNSERVED};
use super::replay::{Attempt, Replay};
use super::{Duplex, State};
use crate::context::Peer;
use crate::limits::HTTP1_BUF_LEN_MAX;
use crate::metrics::InFlight;
use crate::response;

/// Time that a request waits for a ready member.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(5);
const MEMBER_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The service of a gateway's S3 port.
#[derive(Clone)]
pub(super) struct Forward(pub(super) Arc<State>);

/// A member's response, with the task that reads it. Dropping the task cancels the request.
type Relayed = (Response<Incoming>, JoinSet<()>);

impl hyper::service::Service<Request<Incoming>> for Forward {
    type Response = Response<ResponseBody>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let state = Arc::clone(&self.0);
        Box::pin(async move { Ok(respond(&state, request).await) })
    }
}

async fn respond(state: &State, request: Request<Incoming>) -> Response<ResponseBody> {
    let (started, in_flight) = (Instant::now(), state.metrics.request_started());
    let (mut head, incoming) = request.into_parts();
    let request_body = take_body(&mut head, incoming);
    prepare(state, &mut head);
    let mut slot = state.load.admit().await;
    let relayed = match slot {
        Some(_) => forward(state, &head, &request_body).await,
        None => Err(s3_error!(SlowDown, "Please reduce your request rate.")),
    };
    let (mut response, tasks) = match relayed {
        Ok((response, tasks)) => (response.map(Body::from), tasks),
        Err(error) => (response::of_error(error), JoinSet::new()),
    };
    remove_hop_headers(response.headers_mut());
    if request_body.client_waits() && head.version <= http::Version::HTTP_11 {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    // A watch never ends by itself. It takes no slot, and a draining gateway ends it so that its client resumes elsewhere.
    let content_type = response.headers().get(header::CONTENT_TYPE);
    let is_watch = head.uri.path() == "/_entangle/v1/watch"
        && content_type.is_some_and(|value| value.as_bytes().starts_with(b"text/event-stream"));
    let cut_off = is_watch.then(|| {
        slot = None;
        let mut stopped = state.stopped.clone();
        Box::pin(async move { drop(stopped.wait_for(|stopped| *stopped).await) }) as BoxFuture<'static, ()>
    });
    let record = Record {
        in_flight,
        started,
        operation: operation(&head.method),
        status: response.status(),
        request_body,
        sent_len: 0,
    };
    response.map(|body| ResponseBody { body, cut_off, record, _slot: slot, _tasks: tasks })
}

/// A large body is sent only once the member asks for it. Unread bodies would fill the window that all streams share.
fn take_body(head: &mut Parts, incoming: Incoming) -> Replay {
    use http_body::Body as _;
    let is_continue = |value: &HeaderValue| value.as_bytes().eq_ignore_ascii_case(b"100-continue");
    let client_waits = head.headers.get(header::EXPECT).is_some_and(is_continue);
    if incoming.is_end_stream() {
        // HTTP/2 needs no length to end a body, but a member requires one of HTTP/1.1.
        if head.version >= http::Version::HTTP_2 && head.method == Method::PUT {
            head.headers.entry(header::CONTENT_LENGTH).or_insert(HeaderValue::from_static("0"));
        }
    } else if incoming.size_hint().upper().is_none_or(|len| len > INLINE_BODY_LEN_MAX as u64) {
        head.headers.entry(header::EXPECT).or_insert(HeaderValue::from_static("100-continue"));
    }
    Replay::new(incoming, head.headers.get(header::EXPECT).is_some_and(is_continue), client_waits)
}

/// Turns the head of a client's request into that of an HTTP/1.1 request to a member. Nothing that may be signed changes.
fn prepare(state: &State, head: &mut Parts) {
    if let Some(authority) = head.uri.authority().and_then(|authority| HeaderValue::from_str(authority.as_str()).ok()) {
        head.headers.entry(header::HOST).or_insert(authority);
    }
    if let Some(target) = head.uri.path_and_query() {
        head.uri = Uri::from(target.clone());
    }
    let forwarded = Forwarded {
        client: head.extensions.get::<Peer>().map(|peer| peer.0),
        is_secure: state.config.tls.is_some(),
        allows_administration: state.config.allows_administration,
    };
    head.headers.insert(FORWARDED, forwarded.to_header());
}

fn remove_hop_headers(headers: &mut HeaderMap) {
    headers.remove(header::CONNECTION);
    headers.remove(header::TRANSFER_ENCODING);
}

/// Tries members until one responds. A write goes to another member only if the first says that it did not serve it.
async fn forward(state: &State, head: &Parts, body: &Replay) -> Result<Relayed, S3Error> {
    let deadline = Instant::now() + MEMBER_TIMEOUT;
    let mut tried = Vec::new();
    loop {
        let Some((member, stream)) = state.members.open(&tried).await else {
            if Instant::now() >= deadline {
                return Err(s3_error!(ServiceUnavailable, "This gateway reaches no ready member. Please try again."));
            }
            tokio::time::sleep(MEMBER_POLL_INTERVAL).await;
            tried.clear();
            continue;
        };
        let Some(attempt) = body.attempt() else {
            return Err(s3_error!(ServiceUnavailable, "The member is stopping, and stored nothing. Please try again."));
        };
        match send(stream, head, attempt, body.clone()).await {
            Ok((response, _)) if response.headers().contains_key(UNSERVED) => {}
            Ok(relayed) => return Ok(relayed),
            Err(error) if head.method.is_safe() => {
                tracing::debug!(member, %error, "a read failed; trying another member");
            }
            Err(error) => {
                tracing::debug!(member, %error, "the outcome of a write is unknown");
                return Err(s3_error!(
                    ServiceUnavailable,
                    "The connection to the member broke. The request may or may not have taken effect."
                ));
            }
        }
        tried.push(member);
    }
}

async fn send(stream: Box<dyn Duplex>, head: &Parts, attempt: Attempt, body: Replay) -> hyper::Result<Relayed> {
    let mut builder = hyper::client::conn::http1::Builder::new();
    let (mut sender, connection) = builder.max_buf_size(HTTP1_BUF_LEN_MAX).handshake(TokioIo::new(stream)).await?;
    let mut tasks = JoinSet::new();
    // The request or the response body reports the error.
    tasks.spawn(async move { drop(connection.await) });
    let mut request = Request::new(attempt);
    (*request.method_mut(), *request.uri_mut()) = (head.method.clone(), head.uri.clone());
    request.headers_mut().clone_from(&head.headers);
    hyper::ext::on_informational(&mut request, move |_| body.release());
    Ok((sender.send_request(request).await?, tasks))
}

/// The label of a request in the metrics. Only the member knows the S3 operation.
fn operation(method: &Method) -> &'static str {
    ["GET", "PUT", "HEAD", "POST", "DELETE"].into_iter().find(|name| *name == method.as_str()).unwrap_or("OTHER")
}

/// A response body on its way to the client.
pub(super) struct ResponseBody {
    body: Body,
    cut_off: Option<BoxFuture<'static, ()>>,
    record: Record,
    _slot: Option<OwnedSemaphorePermit>,
    _tasks: JoinSet<()>,
}

/// Adds a request to the metrics when it ends.
struct Record {
    in_flight: InFlight,
    started: Instant,
    operation: &'static str,
    status: StatusCode,
    request_body: Replay,
    sent_len: u64,
}

impl Drop for Record {
    fn drop(&mut self) {
        let (took, received_len) = (self.started.elapsed(), self.request_body.read_len());
        self.in_flight.ended(self.operation, self.status.as_u16(), took, received_len, self.sent_len);
    }
}

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = s3s::StdError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        if self.cut_off.as_mut().is_some_and(|cut_off| cut_off.as_mut().poll(cx).is_ready()) {
            (self.cut_off, self.body) = (None, Body::empty());
        }
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(data) = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref()) {
            self.record.sent_len += data.len() as u64;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
