//! The member's end of the streams from gateways and from other groups. Their requests are served like those of its own S3 port.

mod batches;
mod local;
mod parked;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{Either, Empty};
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use node::Node;
use s3wire::batch::{BATCH_MARK, COLLECT_MARK, Ticket};
use s3wire::body::RequestBody;
use s3wire::delegation::{CHANNEL_MARK, Delegate, Duplex, Rendezvous};
use s3wire::forwarded::{ARRIVED, Arrived, DELEGATED, DataOnlyToken, FORWARDED, Forwarded, LinkSilence, UNSERVED};
use serving::Peer;
use serving::limits::{HTTP1_BUF_LEN_MAX, IDLE_TIMEOUT};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use crate::limits::BATCH_STREAMS_MAX;
use crate::response::CountedBody;
use crate::routing::{RouterService, Sender};
use parked::ParkedResponses;

/// The response to a forwarded request.
type Served = Response<Either<CountedBody, Empty<Bytes>>>;

/// Serves the requests that gateways forward to this node.
#[derive(Clone)]
pub struct ForwardedRequests {
    node: Node,
    phase: Arc<watch::Sender<Phase>>,
    /// Has one receiver for each stream that is being served.
    in_flight: Arc<watch::Sender<()>>,
    rendezvous: Rendezvous,
    parked: ParkedResponses,
    /// A permit for each batch stream of one connection.
    batch_streams: Arc<Semaphore>,
    /// Who is at the other end of that connection.
    sender: Sender,
    /// It is a gateway whose token allows no administration.
    is_data_only: bool,
    silence: LinkSilence,
    /// The zero of [`ForwardedRequests::clock_ms`].
    started: Instant,
}

enum Phase {
    Starting,
    Serving(RouterService),
    Draining,
    Drained,
}

impl ForwardedRequests {
    pub(crate) fn new(node: Node) -> Self {
        Self {
            node,
            phase: Arc::new(watch::Sender::new(Phase::Starting)),
            in_flight: Arc::new(watch::Sender::new(())),
            rendezvous: Rendezvous::default(),
            parked: ParkedResponses::default(),
            batch_streams: Arc::new(Semaphore::new(BATCH_STREAMS_MAX)),
            sender: Sender::Gateway,
            is_data_only: false,
            silence: LinkSilence::default(),
            started: Instant::now(),
        }
    }

    /// A handle for the streams of one gateway, with that connection's own limits.
    #[must_use]
    pub fn for_connection(&self) -> Self {
        let batch_streams = Arc::new(Semaphore::new(BATCH_STREAMS_MAX));
        Self { batch_streams, sender: Sender::Gateway, silence: LinkSilence::default(), ..self.clone() }
    }

    /// The same for a gateway with a data-only token. Its requests cannot administer, whatever the gateway claims.
    #[must_use]
    pub fn for_data_only_connection(&self) -> Self {
        Self { is_data_only: true, ..self.for_connection() }
    }

    /// The same for another member of this group. It may name callers, because it holds every secret key anyway.
    #[must_use]
    pub fn for_member_connection(&self) -> Self {
        Self { sender: Sender::Member, ..self.for_connection() }
    }

    /// The same for a node of another group. It may name the callers of its requests, which are not forwarded again.
    #[must_use]
    pub fn for_node_connection(&self) -> Self {
        Self { sender: Sender::Node, ..self.for_connection() }
    }

    pub(crate) fn start(&self, service: RouterService) {
        self.phase.send_replace(Phase::Serving(service));
    }

    /// Sends new requests to other members, and waits for those in flight.
    pub(crate) async fn drain(&self, limit: Duration) {
        self.phase.send_replace(Phase::Draining);
        if timeout(limit, self.in_flight.closed()).await.is_ok() {
            self.phase.send_replace(Phase::Drained);
        } else {
            tracing::warn!("requests from gateways did not finish within the drain timeout and are cut off");
        }
    }

    /// Whether a request would be served now.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.service().is_some()
    }

    /// Whether the gateways have received the response to every request that this node has started, and it will start no other.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        matches!(*self.phase.borrow(), Phase::Drained)
    }

    /// The monotonic clock by which gateways date the writes that they forward.
    #[must_use]
    pub fn clock_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Notes that nothing has arrived on this handle's connection since then. The writes that are being received date from that time.
    pub fn note_silence(&self, since: Instant) {
        self.silence.note(since);
    }

    /// Resolves when the node starts serving, starts draining or is drained, at any time after this call.
    pub fn changed(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut phase = self.phase.subscribe();
        async move {
            // The sender is alive as long as the node is served.
            let _ = phase.changed().await;
        }
    }

    /// Serves one stream. Its first byte tells what it carries.
    #[boxed]
    pub async fn serve(&self, stream: Box<dyn Duplex>) {
        let _in_flight = self.in_flight.subscribe();
        // Reads after the first byte bypass this buffer.
        let mut stream = BufReader::with_capacity(1, stream);
        let Ok(Ok(&[mark])) = timeout(IDLE_TIMEOUT, stream.fill_buf()).await else { return };
        match mark {
            CHANNEL_MARK => self.rendezvous.connect(Box::new(stream)).await,
            BATCH_MARK => {
                stream.consume(1);
                if let Ok(_permit) = self.batch_streams.try_acquire() {
                    Box::pin(batches::serve(self, stream)).await;
                }
            }
            COLLECT_MARK => {
                stream.consume(1);
                self.serve_parked(stream).await;
            }
            _ => serve_http(stream, Exchange { member: self.clone(), parked: None }).await,
        }
    }

    async fn serve_parked(&self, mut stream: impl Duplex) {
        let mut ticket = Ticket([0; 16]);
        let Ok(Ok(_)) = timeout(IDLE_TIMEOUT, stream.read_exact(&mut ticket.0)).await else { return };
        serve_http(stream, Exchange { member: self.clone(), parked: Some(ticket) }).await;
        // A gateway whose client has gone ends the stream without a request.
        drop(self.parked.take(ticket));
    }

    /// The pipeline, while this node starts requests.
    fn service(&self) -> Option<RouterService> {
        match &*self.phase.borrow() {
            Phase::Serving(service) if self.node.ready().is_ok() => Some(service.clone()),
            _ => None,
        }
    }

    async fn draining(&self) {
        let mut phase = self.phase.subscribe();
        // The sender is alive as long as `self` is.
        let _ = phase.wait_for(|phase| matches!(phase, Phase::Draining | Phase::Drained)).await;
    }

    /// Passes a request through the pipeline, whichever kind of stream has carried it.
    async fn respond(&self, service: Option<RouterService>, mut request: Request<RequestBody>) -> Served {
        let Some(service) = service else { return unserved() };
        let header = request.headers_mut().remove(FORWARDED);
        let mut forwarded = Forwarded::of_header(header.as_ref());
        if self.is_data_only {
            // Other members and groups get this value too, and never the gateway's own header.
            forwarded.allows_administration = false;
            request.extensions_mut().insert(DataOnlyToken);
        }
        request.extensions_mut().insert(forwarded);
        let arrived_ms = request.headers_mut().remove(ARRIVED).and_then(|ms| ms.to_str().ok()?.parse::<u64>().ok());
        if let Some(arrived) = arrived_ms.and_then(|ms| self.started.checked_add(Duration::from_millis(ms))) {
            request.extensions_mut().insert(Arrived(arrived));
        }
        if let Some(client) = forwarded.client {
            request.extensions_mut().insert(Peer(client));
        }
        let delegate = forwarded.offer.map(|offer| Delegate::new(offer, self.rendezvous.clone()));
        if let Some(delegate) = &delegate {
            request.extensions_mut().insert(Arc::clone(delegate));
        }
        let is_read = request.method().is_safe();
        let mut response = Box::pin(service.respond(request, self.sender, header)).await;
        // This node has stopped serving during the read, which another member can repeat.
        if is_read && response.status() == StatusCode::SERVICE_UNAVAILABLE && !self.is_ready() {
            return unserved();
        }
        if let Some(len) = delegate.and_then(|delegate| delegate.download_len.get().copied())
            && response.status().is_success()
        {
            response.headers_mut().remove(header::CONTENT_LENGTH);
            response.headers_mut().insert(DELEGATED, len.into());
        }
        response.map(Either::Left)
    }
}

/// The service of a stream that carries HTTP.
struct Exchange {
    member: ForwardedRequests,
    /// The stream collects this response, whatever its request says.
    parked: Option<Ticket>,
}

impl hyper::service::Service<Request<Incoming>> for Exchange {
    type Response = Served;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Served, Infallible>>;

    fn call(&self, mut request: Request<Incoming>) -> Self::Future {
        if !request.method().is_safe() {
            request.extensions_mut().insert(self.member.silence.watch());
        }
        let (member, parked) = (self.member.clone(), self.parked);
        Box::pin(async move {
            Ok(match parked {
                Some(ticket) => member.parked.take(ticket).unwrap_or_else(|| empty(StatusCode::GONE)),
                None => member.respond(member.service(), request.map(RequestBody::Streamed)).await,
            })
        })
    }
}

/// Serves one HTTP/1.1 request, and waits until the gateway has received the response.
async fn serve_http(stream: impl Duplex, service: Exchange) {
    let mut builder = hyper::server::conn::http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT).max_buf_size(HTTP1_BUF_LEN_MAX);
    if let Err(error) = builder.keep_alive(false).serve_connection(TokioIo::new(stream), service).await {
        tracing::debug!(%error, "a stream from a gateway broke");
    }
}

fn empty(status: StatusCode) -> Served {
    let mut response = Response::new(Either::Right(Empty::new()));
    *response.status_mut() = status;
    response
}

fn unserved() -> Served {
    let mut response = empty(StatusCode::SERVICE_UNAVAILABLE);
    response.headers_mut().insert(UNSERVED, HeaderValue::from_static("1"));
    response
}
