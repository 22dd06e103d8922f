//! The member's end of a stream from a gateway: one HTTP/1.1 request, served like those of the member's own S3 port.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{Either, Empty};
use hyper::body::Incoming;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use node::Node;
use s3wire::delegation::{CHANNEL_MARK, Delegate, Duplex, Rendezvous};
use s3wire::forwarded::{DELEGATED, FORWARDED, Forwarded, UNSERVED};
use serving::Peer;
use serving::limits::{HTTP1_BUF_LEN_MAX, IDLE_TIMEOUT};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::sync::watch;

use crate::pipeline::PipelineService;

/// Serves the requests that gateways forward to this node.
#[derive(Clone)]
pub struct ForwardedRequests {
    node: Node,
    /// `None` before the node's ports are served, and from when they drain.
    service: Arc<watch::Sender<Option<PipelineService>>>,
    /// Has one receiver for each request in flight.
    in_flight: Arc<watch::Sender<()>>,
    rendezvous: Rendezvous,
}

impl ForwardedRequests {
    pub(crate) fn new(node: Node) -> Self {
        Self {
            node,
            service: Arc::new(watch::Sender::new(None)),
            in_flight: Arc::new(watch::Sender::new(())),
            rendezvous: Rendezvous::default(),
        }
    }

    pub(crate) fn start(&self, service: PipelineService) {
        self.service.send_replace(Some(service));
    }

    /// Sends new requests to other members, and waits for those in flight.
    pub(crate) async fn drain(&self, timeout: Duration) {
        self.service.send_replace(None);
        if tokio::time::timeout(timeout, self.in_flight.closed()).await.is_err() {
            tracing::warn!("requests from gateways did not finish within the drain timeout and are cut off");
        }
    }

    /// Whether a request would be served now.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.service.borrow().is_some() && self.node.ready().is_ok()
    }

    /// Resolves when the node starts or stops serving.
    pub async fn changed(&self) {
        // The sender is alive as long as `self` is.
        let _ = self.service.subscribe().changed().await;
    }

    /// Serves one stream: a request, or the channel of a request whose body is delegated.
    pub async fn serve(&self, stream: impl Duplex) {
        let _in_flight = self.in_flight.subscribe();
        // Reads after the first byte bypass this buffer.
        let mut stream = BufReader::with_capacity(1, stream);
        match tokio::time::timeout(IDLE_TIMEOUT, stream.fill_buf()).await {
            Ok(Ok([CHANNEL_MARK])) => self.rendezvous.connect(Box::new(stream)).await,
            Ok(Ok(_)) => self.serve_request(stream).await,
            Ok(Err(_)) | Err(_) => {}
        }
    }

    async fn serve_request(&self, stream: impl Duplex) {
        let rendezvous = self.rendezvous.clone();
        let service = self.service.borrow().clone().filter(|_| self.node.ready().is_ok());
        let service = service_fn(move |mut request: Request<Incoming>| {
            let forwarded = Forwarded::of_header(request.headers_mut().remove(FORWARDED).as_ref());
            request.extensions_mut().insert(forwarded);
            if let Some(client) = forwarded.client {
                request.extensions_mut().insert(Peer(client));
            }
            let delegate = forwarded.offer.map(|offer| Delegate::new(offer, rendezvous.clone()));
            if let Some(delegate) = &delegate {
                request.extensions_mut().insert(Arc::clone(delegate));
            }
            let served = service.as_ref().map(|service| service.call(request));
            async move {
                let Some(served) = served else {
                    let mut response = Response::new(Either::Right(Empty::new()));
                    *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
                    response.headers_mut().insert(UNSERVED, HeaderValue::from_static("1"));
                    return Ok::<_, Infallible>(response);
                };
                let mut response = served.await?;
                if let Some(len) = delegate.and_then(|delegate| delegate.download_len.get().copied())
                    && response.status().is_success()
                {
                    response.headers_mut().remove(header::CONTENT_LENGTH);
                    response.headers_mut().insert(DELEGATED, len.into());
                }
                Ok(response.map(Either::Left))
            }
        });
        let mut builder = hyper::server::conn::http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT).max_buf_size(HTTP1_BUF_LEN_MAX);
        if let Err(error) = builder.keep_alive(false).serve_connection(TokioIo::new(stream), service).await {
            tracing::debug!(%error, "a stream from a gateway broke");
        }
    }
}
