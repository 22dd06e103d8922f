//! Which requests travel in batches, and the batch stream to each member. `s3wire::batch` has the protocol.

use std::sync::Arc;
use std::time::{Duration, Instant};

use http::request::Parts;
use http::{Method, header};
use http_body::SizeHint;
use parking_lot::Mutex;
use s3s::dto::Range;
use s3wire::batch::{BODY_LEN_MAX, BatchCounters, BatchSender, COLLECT_MARK, Outcome, Ticket};
use tokio::io::AsyncWriteExt as _;

use crate::members::MemberLink;

/// Requests in flight from which a gateway counts as busy, and its batches may wait for more requests.
const BUSY_REQUESTS: usize = 64;
/// Time that a gateway counts as busy after it last had that many. Bursts of responses empty it for moments.
const BUSY_PERIOD: Duration = Duration::from_millis(100);

/// Whether a request asks for a stream of changes: the native watch, or MinIO's listening call.
pub(crate) fn is_watch(head: &Parts) -> bool {
    let listens = |query: &str| query.split('&').any(|pair| pair.starts_with("events="));
    head.uri.path() == "/_entangle/v1/watch" || head.uri.query().is_some_and(listens)
}

/// Whether a request is worth a place in a batch: its body is short, and its response is likely to be short and prompt.
/// `body` is the size of the body on the wire.
pub fn is_small(head: &Parts, body: &SizeHint) -> bool {
    let text = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok());
    // SDKs send aws-chunked bodies with trailers in chunked transfer encoding.
    let decoded_len = || text("transfer-encoding").and(text("x-amz-decoded-content-length"))?.parse().ok();
    let is_short = body.exact().or_else(decoded_len).is_some_and(|len| len <= BODY_LEN_MAX as u64);
    // A batch needs the body before the member has seen the head. Only clients with a key get such an early `100 Continue`.
    let may_continue = !head.headers.contains_key(header::EXPECT) || head.headers.contains_key(header::AUTHORIZATION);
    // Watches and administrative requests can last long, and end when their stream is closed.
    let is_data = match head.uri.path().strip_prefix("/_entangle/") {
        Some(route) => route.starts_with("v1/o/") || route == "v1/txn" || route.starts_with("group/"),
        None => head.uri.path_and_query().is_some_and(|target| target.as_str().starts_with('/')),
    };
    let is_prompt = match head.method {
        Method::GET => !is_watch(head) && !text("range").is_some_and(is_long_range),
        Method::PUT => !head.headers.contains_key("x-amz-copy-source"),
        Method::POST => !head.uri.query().is_some_and(|query| query.contains("uploadId=")),
        Method::HEAD | Method::DELETE => true,
        _ => false,
    };
    is_short && may_continue && is_data && is_prompt
}

/// A long range from the start says nothing: some clients ask for one of every object.
fn is_long_range(range: &str) -> bool {
    let Ok(Range::Int { first, last }) = Range::parse(range) else { return false };
    first > 0 && last.is_none_or(|last| last.saturating_sub(first) >= BODY_LEN_MAX as u64)
}

/// The batch streams to the members of one group.
pub(crate) struct Batches {
    streams: Arc<Mutex<Streams>>,
    pub(crate) counters: Arc<BatchCounters>,
}

#[derive(Default)]
struct Streams {
    /// The stream that was used last comes first.
    open: Vec<(Arc<dyn MemberLink>, Arc<BatchSender>)>,
    busy_at: Option<Instant>,
}

impl Batches {
    pub(crate) fn new(counters: Arc<BatchCounters>) -> Self {
        Self { streams: Arc::default(), counters }
    }

    /// The link whose next batch can take another request. Members take turns by batch, not by request, which keeps batches large.
    pub(crate) fn filling(&self) -> Option<Arc<dyn MemberLink>> {
        self.streams.lock().open.first().filter(|(_, sender)| sender.is_filling()).map(|(link, _)| Arc::clone(link))
    }

    /// Queues a request. `None` if it needs a stream of its own. `in_flight` counts all requests of this gateway.
    pub(crate) fn send(
        &self,
        link: &Arc<dyn MemberLink>,
        (head, body): (&Parts, &[u8]),
        in_flight: usize,
    ) -> Option<impl Future<Output = Outcome> + use<>> {
        if !link.accepts_batches() {
            return None;
        }
        let (now, mut streams) = (Instant::now(), self.streams.lock());
        if in_flight >= BUSY_REQUESTS {
            streams.busy_at = Some(now);
        }
        let is_busy = streams.busy_at.is_some_and(|at| now.saturating_duration_since(at) < BUSY_PERIOD);
        match streams.open.iter().position(|(open, sender)| Arc::ptr_eq(open, link) && !sender.is_closed()) {
            Some(at) => streams.open.swap(0, at),
            None => streams.open.insert(0, (Arc::clone(link), self.open(link))),
        }
        let sender = Arc::clone(&streams.open[0].1);
        drop(streams);
        sender.send(head, body, is_busy)
    }

    fn open(&self, link: &Arc<dyn MemberLink>) -> Arc<BatchSender> {
        let sender = Arc::new(BatchSender::new(Arc::clone(&self.counters)));
        let (link, running, streams) = (Arc::clone(link), Arc::clone(&sender), Arc::downgrade(&self.streams));
        tokio::spawn(async move {
            match link.open().await {
                Some(stream) => {
                    let is_retired = || link.is_replaced() || streams.strong_count() == 0;
                    running.run(stream, is_retired, |ticket| abandon(Arc::clone(&link), ticket)).await;
                }
                None => running.close(),
            }
            if let Some(streams) = streams.upgrade() {
                streams.lock().open.retain(|(_, sender)| !Arc::ptr_eq(sender, &running));
            }
        });
        sender
    }
}

/// Lets the member drop a parked response, which would otherwise hold memory until it expires. The member's window limits the number
/// of these tasks.
fn abandon(link: Arc<dyn MemberLink>, ticket: Ticket) {
    tokio::spawn(async move {
        let mut stream = link.open().await?;
        stream.write_all(&[&[COLLECT_MARK][..], &ticket.0].concat()).await.ok()?;
        stream.shutdown().await.ok()
    });
}
