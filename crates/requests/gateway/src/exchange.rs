//! One request through a gateway: admission, the head that the member gets, and the response.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, header};
use http_body::{Frame, SizeHint};
use hyper::body::Incoming;
use s3s::{Body, S3Error, s3_error};
use s3wire::body::RequestBody;
use s3wire::delegation::Offer;
use s3wire::forwarded::{Arrived, FORWARDED, Forwarded};
use s3wire::groups::ROUTE;
use s3wire::response;
use serving::{InFlight, Peer};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinSet;
use types::limits::INLINE_BODY_LEN_MAX;

use crate::batches;
use crate::forward::{Exchange, Pool, Relayed, Undelivered};
use crate::replay::Replay;
use crate::state::State;

/// The service of a gateway's S3 port.
#[derive(Clone)]
pub(crate) struct Forward(pub(crate) Arc<State>);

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
    let is_small = batches::is_small(&head, &http_body::Body::size_hint(&incoming));
    let request_body = take_body(&mut head, RequestBody::Streamed(incoming), is_small);
    if !head.method.is_safe() {
        head.extensions.insert(Arrived(started));
    }
    let mut slot = state.load.admit().await;
    let relayed = match slot {
        Some(_) => forward(state, &mut head, &request_body, is_small).await,
        None => Err(s3_error!(SlowDown, "Please reduce your request rate.")),
    };
    let (mut response, tasks) = relayed
        .unwrap_or_else(|error| (response::refuse(error, &head.method, head.uri.path(), state.ids.draw()), None));
    remove_hop_headers(response.headers_mut());
    if request_body.client_waits() && head.version <= http::Version::HTTP_11 {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    // A watch never ends by itself. It takes no slot, and a draining gateway ends it so that its client resumes elsewhere.
    let content_type = response.headers().get(header::CONTENT_TYPE);
    let is_watch = batches::is_watch(&head)
        // A stored object may have this content type too, but it has a length.
        && !response.headers().contains_key(header::CONTENT_LENGTH)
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

/// Prefers the group that owns the request's object. While none of its members is connected, the gateway's own group passes it on.
async fn forward(state: &State, head: &mut Parts, body: &Replay, is_small: bool) -> Result<Relayed, S3Error> {
    let offer = if may_have_large_body(head) { state.worker.offer() } else { None };
    address_to_member(head);
    let client = describe_client(state, head, offer);
    let (forwarded, owner) = match &state.routes {
        Some(routes) => routes.find(head, client),
        None => (client.to_header(), None),
    };
    head.headers.insert(FORWARDED, forwarded);
    let own = Pool { members: &*state.members, batches: &state.batches };
    let both = [owner.as_deref().map_or(own, |owner| Pool { members: owner, batches: &owner.batches }), own];
    let (pools, load) = (&both[usize::from(owner.is_none())..], state.load.in_flight());
    let transfer = offer.map(|offer| (offer, &state.worker));
    let exchange = Exchange { pools, member: None, load, head, body, batched_body: None, transfer };
    let (mut response, tasks) = exchange.run(is_small).await.map_err(|failure| match failure {
        Undelivered::NoMember => {
            s3_error!(ServiceUnavailable, "This gateway reaches no ready member. Please try again.")
        }
        Undelivered::Failed(error) => error,
    })?;
    if let Some((routes, hint)) = state.routes.as_ref().zip(response.headers_mut().remove(ROUTE)) {
        routes.learn(&hint);
    }
    Ok((response, tasks))
}

/// A large body is sent only once the member asks for it. Unread bodies would fill the window that all streams share.
pub(crate) fn take_body(head: &mut Parts, incoming: RequestBody, is_small: bool) -> Replay {
    use http_body::Body as _;
    let is_continue = |value: &HeaderValue| value.as_bytes().eq_ignore_ascii_case(b"100-continue");
    let client_waits = head.headers.get(header::EXPECT).is_some_and(is_continue);
    if incoming.is_end_stream() {
        // HTTP/2 needs no length to end a body, but a member requires one of HTTP/1.1.
        if head.version >= http::Version::HTTP_2 && head.method == Method::PUT {
            head.headers.entry(header::CONTENT_LENGTH).or_insert(HeaderValue::from_static("0"));
        }
    } else if !is_small && incoming.size_hint().upper().is_none_or(|len| len > INLINE_BODY_LEN_MAX as u64) {
        head.headers.entry(header::EXPECT).or_insert(HeaderValue::from_static("100-continue"));
    }
    Replay::new(incoming, head.headers.get(header::EXPECT).is_some_and(is_continue), client_waits)
}

/// Whether the request or its response may carry a body that is worth delegating.
fn may_have_large_body(head: &Parts) -> bool {
    let len = |name| head.headers.get(name)?.to_str().ok()?.parse::<u64>().ok();
    let is_large = || {
        let len = len("x-amz-decoded-content-length").or_else(|| len("content-length"));
        len.is_some_and(|len| len > INLINE_BODY_LEN_MAX as u64)
    };
    head.method == Method::GET || (head.method == Method::PUT && is_large())
}

/// Turns the head of a client's request into that of an HTTP/1.1 request to a member. Nothing that may be signed changes.
pub(crate) fn address_to_member(head: &mut Parts) {
    if let Some(authority) = head.uri.authority().and_then(|authority| HeaderValue::from_str(authority.as_str()).ok()) {
        head.headers.entry(header::HOST).or_insert(authority);
    }
    if let Some(target) = head.uri.path_and_query() {
        head.uri = Uri::from(target.clone());
    }
}

fn describe_client(state: &State, head: &Parts, offer: Option<Offer>) -> Forwarded {
    let peer = head.extensions.get::<Peer>().map(|peer| peer.0);
    let (client, is_secure) = state.config.trusted_proxies.client(peer, state.config.tls.is_some(), &head.headers);
    Forwarded { client, is_secure, allows_administration: state.config.allows_administration, offer }
}

pub(crate) fn remove_hop_headers(headers: &mut HeaderMap) {
    headers.remove(header::CONNECTION);
    headers.remove(header::TRANSFER_ENCODING);
}

/// The label of a request in the metrics. Only the member knows the S3 operation.
fn operation(method: &Method) -> &'static str {
    ["GET", "PUT", "HEAD", "POST", "DELETE"].into_iter().find(|name| *name == method.as_str()).unwrap_or("OTHER")
}

/// A response body on its way to the client.
pub(crate) struct ResponseBody {
    body: Body,
    cut_off: Option<BoxFuture<'static, ()>>,
    record: Record,
    _slot: Option<OwnedSemaphorePermit>,
    _tasks: Option<JoinSet<()>>,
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
