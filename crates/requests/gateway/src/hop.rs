//! The hop from a node to a member of another group. It is a gateway's hop without delegated bodies.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use http::{HeaderValue, Request, Response, header};
use http_body::{Body as _, Frame, SizeHint};
use s3s::{Body, S3Error};
use s3wire::body::RequestBody;
use s3wire::groups::MISROUTED;
use tokio::task::JoinSet;
use types::GroupId;

use crate::batches;
use crate::exchange::{address_to_member, remove_hop_headers, take_body};
use crate::forward::{Exchange, Pool, Undelivered};
use crate::groups::Destinations;
use crate::members::Groups;

/// A node forwards only a part of its requests, so its batches may wait for more requests at a lower load than a gateway's.
const LOAD_FACTOR: usize = 4;

/// Forwards the requests of a node to other groups.
pub struct Forwarder {
    destinations: Destinations,
    in_flight: AtomicUsize,
}

/// What became of a forwarded request.
pub enum Delivery {
    /// The group has responded.
    Served(Response<Body>),
    /// The group does not own what the request names. The request has had no effect, and is returned unless its body is gone.
    Misrouted(Option<Box<Request<RequestBody>>>),
    /// No member of the group is ready. The request has had no effect.
    Unreachable,
    /// The request has failed on its way. The error says whether it may have taken effect.
    Failed(S3Error),
}

impl Forwarder {
    /// A forwarder without batch streams. It opens them on demand.
    #[must_use]
    pub fn new(groups: Arc<dyn Groups>) -> Self {
        Self { destinations: Destinations::new(groups, Arc::default()), in_flight: AtomicUsize::new(0) }
    }

    /// Sends a request to the nearest ready member of a group, or only to `member`. A write goes to a second member only if the first
    /// has provably not started it. The request must have its `entangle-forwarded` header.
    #[boxed]
    pub async fn forward(&self, group: GroupId, member: Option<u32>, request: Request<RequestBody>) -> Delivery {
        let (mut head, body) = request.into_parts();
        let (is_small, has_expect) =
            (batches::is_small(&head, &body.size_hint()), head.headers.contains_key(header::EXPECT));
        let body = take_body(&mut head, body, is_small);
        address_to_member(&mut head);
        let (destination, counted) = (self.destinations.get(group), Counted::new(&self.in_flight));
        let pools = [Pool { members: &*destination, batches: &destination.batches }];
        let load = counted.in_flight * LOAD_FACTOR;
        let exchange =
            Exchange { pools: &pools, member, load, head: &head, body: &body, batched_body: None, transfer: None };
        let (mut response, tasks) = match exchange.run(is_small).await {
            Ok(relayed) => relayed,
            Err(Undelivered::NoMember) => return Delivery::Unreachable,
            Err(Undelivered::Failed(error)) => return Delivery::Failed(error),
        };
        if response.headers().contains_key(MISROUTED) {
            if !has_expect {
                head.headers.remove(header::EXPECT);
            }
            return Delivery::Misrouted(body.restart().map(|body| Box::new(Request::from_parts(head, body))));
        }
        remove_hop_headers(response.headers_mut());
        if body.client_waits() && head.version <= http::Version::HTTP_11 {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        Delivery::Served(match tasks {
            Some(tasks) => response.map(|body| Body::http_body_unsync(Streamed { body, _tasks: tasks })),
            None => response,
        })
    }
}

/// Counts a request until it is dropped.
struct Counted<'a> {
    counter: &'a AtomicUsize,
    /// The count when the request began, with the request itself.
    in_flight: usize,
}

impl<'a> Counted<'a> {
    fn new(counter: &'a AtomicUsize) -> Self {
        Self { counter, in_flight: counter.fetch_add(1, Relaxed) + 1 }
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.counter.fetch_sub(1, Relaxed);
    }
}

/// A response body, with the task that reads its stream.
struct Streamed {
    body: Body,
    _tasks: JoinSet<()>,
}

impl http_body::Body for Streamed {
    type Data = Bytes;
    type Error = s3s::StdError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
