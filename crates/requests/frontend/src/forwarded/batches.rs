//! The member's end of a batch stream. Requests that arrive together share a task, and their replies share a write.

use std::convert::Infallible;
use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use http::{Method, Request, Response, StatusCode, header};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use s3wire::batch::{BODY_LEN_MAX, MessageReader, Reply, WINDOW_LEN, decode_request, window_cost};
use s3wire::body::RequestBody;
use s3wire::delegation::Duplex;
use s3wire::forwarded::DELEGATED;
use s3wire::groups::INTERNAL_PREFIX;
use s3wire::limits::UNRESERVED_LEN_MAX;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;

use super::{ForwardedRequests, Served, empty};
use crate::limits::{BATCH_BACKLOG_LEN_MAX, BATCH_TASK_LEN_MAX};
use crate::routing::RouterService;

/// Serves a batch stream until it ends or the node drains. Returns when the gateway has a reply to every request that was started.
pub(super) async fn serve(member: &ForwardedRequests, stream: impl Duplex) {
    let (reader, writer) = tokio::io::split(stream);
    let shared = Arc::new(Shared { member: member.clone(), outbox: Outbox::default() });
    let mut dispatcher = Dispatcher {
        shared: Arc::clone(&shared),
        window: Arc::new(Semaphore::new(WINDOW_LEN)),
        tasks: JoinSet::new(),
        next_number: 0,
    };
    let receive = async {
        tokio::select! {
            biased;
            () = member.draining() => {}
            Err(error) = dispatcher.receive(reader) => tracing::debug!(%error, "a batch stream has ended"),
        }
        shared.outbox.push(dispatcher.next_number, &Reply::Closing);
        shared.outbox.flush();
        while dispatcher.tasks.join_next().await.is_some() {}
        shared.outbox.close();
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        () = receive => {}
        sent = shared.outbox.send(writer) => {
            if let Err(error) = sent {
                tracing::debug!(%error, "a batch stream cannot be written");
            }
        }
    }
}

/// Reads requests and starts their tasks.
struct Dispatcher {
    shared: Arc<Shared>,
    /// A permit for each byte of the stream's window.
    window: Arc<Semaphore>,
    tasks: JoinSet<()>,
    /// The number of the first request that has not been started.
    next_number: u64,
}

/// A request that has been accepted.
struct Job {
    number: u64,
    /// `None` if it is malformed.
    request: Option<Request<Bytes>>,
    _window: Option<OwnedSemaphorePermit>,
}

impl Dispatcher {
    async fn receive(&mut self, reader: impl AsyncRead + Unpin) -> io::Result<Infallible> {
        let (mut reader, mut messages) = (MessageReader::new(reader), Vec::new());
        loop {
            let mut cost = 0;
            while cost < BATCH_TASK_LEN_MAX
                && let Some(message) = reader.take()?
            {
                cost += window_cost(message.len());
                messages.push(message);
            }
            if messages.is_empty() {
                reader.fill().await?;
                continue;
            }
            self.shared.outbox.wait_for_capacity().await;
            let window = Arc::clone(&self.window).acquire_many_owned(cost as u32).await.map_err(io::Error::other)?;
            self.start(messages.drain(..), window);
        }
    }

    fn start(&mut self, messages: impl ExactSizeIterator<Item = Bytes>, mut window: OwnedSemaphorePermit) {
        while self.tasks.try_join_next().is_some() {}
        let mut together = Vec::with_capacity(messages.len());
        for message in messages {
            let share = window.split(window_cost(message.len()));
            let job = Job { number: self.next_number, request: decode_request(message).ok(), _window: share };
            self.next_number += 1;
            if job.request.as_ref().is_some_and(is_expensive) {
                self.tasks.spawn(Arc::clone(&self.shared).run(vec![job]));
            } else {
                together.push(job);
            }
        }
        if !together.is_empty() {
            self.tasks.spawn(Arc::clone(&self.shared).run(together));
        }
    }
}

/// Listings, bulk deletions and transactions can compute for milliseconds, which would delay the other requests of their task.
fn is_expensive(request: &Request<Bytes>) -> bool {
    let lists = |query: &str| ["list-type=", "prefix=", "marker=", "versions"].iter().any(|name| query.contains(name));
    request.method() == Method::POST
        || request.uri().query().is_some_and(lists)
        || request.uri().path().starts_with(INTERNAL_PREFIX)
}

/// What the tasks of one stream share.
struct Shared {
    member: ForwardedRequests,
    outbox: Outbox,
}

impl Shared {
    /// Runs the requests concurrently, and sends the replies whenever none of them can make progress.
    async fn run(self: Arc<Self>, jobs: Vec<Job>) {
        let (service, mut running) = (self.member.service(), FuturesUnordered::new());
        for job in jobs {
            let number = job.number;
            // Without a reply after a panic, the gateway would wait forever.
            let answered = AssertUnwindSafe(self.answer(service.clone(), job)).catch_unwind();
            running.push(answered.map(move |answered| answered.map_err(|_| number)));
        }
        std::future::poll_fn(|cx| {
            let polled = loop {
                match running.poll_next_unpin(cx) {
                    Poll::Ready(Some(Ok(()))) => {}
                    Poll::Ready(Some(Err(number))) => self.outbox.push(number, &Reply::Failed),
                    Poll::Ready(None) => break Poll::Ready(()),
                    Poll::Pending => break Poll::Pending,
                }
            };
            self.outbox.flush();
            polled
        })
        .await;
    }

    async fn answer(&self, service: Option<RouterService>, mut job: Job) {
        let is_head = job.request.as_ref().is_some_and(|request| request.method() == Method::HEAD);
        let response = match job.request.take() {
            Some(request) => self.member.respond(service, request.map(RequestBody::Buffered)).await,
            None => empty(StatusCode::BAD_REQUEST),
        };
        if is_head {
            self.outbox.push(job.number, &Reply::Response(response.map(|_| Bytes::new())));
        } else if body_len(&response).is_some_and(|len| self.outbox.takes_body(len)) {
            let reply = collect(response).await.map_or(Reply::Failed, Reply::Response);
            self.outbox.push(job.number, &reply);
        } else if let Some(parked) = self.member.parked.park(response) {
            self.outbox.push(job.number, &Reply::Parked(parked.ticket));
            parked.collected().await;
        } else {
            self.outbox.push(job.number, &Reply::Failed);
        }
    }
}

/// The length of a response's body, if it is known before the body is read.
fn body_len(response: &Served) -> Option<u64> {
    if response.headers().contains_key(DELEGATED) {
        return None;
    }
    let declared = || response.headers().get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok();
    response.body().size_hint().exact().or_else(declared)
}

/// `None` if the body is interrupted.
async fn collect(response: Served) -> Option<Response<Bytes>> {
    let (head, mut body) = response.into_parts();
    let mut bytes = Bytes::new();
    while let Some(frame) = body.frame().await {
        let piece = frame.ok()?.into_data().unwrap_or_default();
        bytes = if bytes.is_empty() { piece } else { [bytes, piece].concat().into() };
    }
    Some(Response::from_parts(head, bytes))
}

/// The replies that have not been written yet.
#[derive(Default)]
struct Outbox {
    backlog: Mutex<Backlog>,
    filled: Notify,
    emptied: Notify,
}

#[derive(Default)]
struct Backlog {
    bytes: Vec<u8>,
    is_closed: bool,
}

impl Outbox {
    /// Adds a reply, which the next [`Outbox::flush`] sends.
    fn push(&self, number: u64, reply: &Reply) {
        let bytes = &mut self.backlog.lock().bytes;
        if let Err(error) = reply.encode(number, bytes).or_else(|_| Reply::Failed.encode(number, bytes)) {
            tracing::error!(%error, "a reply to a gateway was dropped");
        }
    }

    fn flush(&self) {
        if self.len() > 0 {
            self.filled.notify_one();
        }
    }

    fn close(&self) {
        self.backlog.lock().is_closed = true;
        self.filled.notify_one();
    }

    fn len(&self) -> usize {
        self.backlog.lock().bytes.len()
    }

    /// A copy in the backlog is outside the node's memory budget, and delays the replies behind it. So a stream that falls behind
    /// takes only short bodies.
    fn takes_body(&self, len: u64) -> bool {
        len <= UNRESERVED_LEN_MAX || (len <= BODY_LEN_MAX as u64 && self.len() < BATCH_BACKLOG_LEN_MAX / 2)
    }

    /// Waits while the gateway does not read its replies.
    async fn wait_for_capacity(&self) {
        while self.len() >= BATCH_BACKLOG_LEN_MAX {
            self.emptied.notified().await;
        }
    }

    /// Writes replies until the outbox is closed, and then waits until the gateway has received them.
    async fn send(&self, mut writer: impl AsyncWrite + Unpin) -> io::Result<()> {
        let mut sending = Vec::new();
        loop {
            self.filled.notified().await;
            let is_closed = {
                let mut backlog = self.backlog.lock();
                std::mem::swap(&mut backlog.bytes, &mut sending);
                backlog.is_closed
            };
            self.emptied.notify_one();
            writer.write_all(&sending).await?;
            if is_closed {
                return writer.shutdown().await;
            }
            sending.clear();
            sending.shrink_to(BATCH_BACKLOG_LEN_MAX / 4);
        }
    }
}
