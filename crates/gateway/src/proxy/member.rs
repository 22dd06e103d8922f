//! The member's end of a stream from a gateway: one HTTP/1.1 request, served like those of the member's own S3 port.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderName, HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{Either, Empty};
use hyper::body::Incoming;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use node::Node;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::sync::watch;

use super::Duplex;
use crate::context::Peer;
use crate::delegation::{CHANNEL_MARK, Delegate, Offer, Rendezvous};
use crate::edge::Edge;
use crate::limits::{HTTP1_BUF_LEN_MAX, IDLE_TIMEOUT};

/// Carries [`Forwarded`]. It has no meaning on a member's own S3 port.
pub(super) const FORWARDED: HeaderName = HeaderName::from_static("entangle-forwarded");
/// Marks a response to a request that the member has not looked at, so that another member may serve it.
pub(super) const UNSERVED: HeaderName = HeaderName::from_static("entangle-unserved");
/// Replaces `Content-Length` in a response whose body the gateway reads itself.
pub(super) const DELEGATED: HeaderName = HeaderName::from_static("entangle-delegated");

/// What a gateway knows of a request and the member does not. It is among the extensions of a forwarded request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Forwarded {
    pub(crate) client: Option<IpAddr>,
    pub(crate) is_secure: bool,
    pub(crate) allows_administration: bool,
    pub(crate) offer: Option<Offer>,
}

impl Forwarded {
    pub(super) fn to_header(self) -> HeaderValue {
        let client = self.client.map_or_else(|| "unknown".to_owned(), |client| client.to_string());
        let scheme = if self.is_secure { "https" } else { "http" };
        let scope = if self.allows_administration { "all" } else { "data" };
        let access = |offer: Offer| if offer.has_vaults { "vaults" } else { "members" };
        let offer = self.offer.map(|offer| format!(" {} {}", hex::encode(offer.id), access(offer))).unwrap_or_default();
        HeaderValue::try_from(format!("{client} {scheme} {scope}{offer}")).unwrap_or(HeaderValue::from_static(""))
    }

    /// Anything that is missing counts as the less trusted value.
    fn of_header(value: Option<&HeaderValue>) -> Self {
        let mut words = value.and_then(|value| value.to_str().ok()).unwrap_or_default().split(' ');
        Self {
            client: words.next().and_then(|client| client.parse().ok()),
            is_secure: words.next() == Some("https"),
            allows_administration: words.next() == Some("all"),
            offer: words
                .next()
                .and_then(|id| hex::FromHex::from_hex(id).ok())
                .map(|id| Offer { id, has_vaults: words.next() == Some("vaults") }),
        }
    }
}

/// Serves the requests that gateways forward to this node.
#[derive(Clone)]
pub struct ForwardedRequests {
    node: Node,
    /// `None` before the node's ports are served, and from when they drain.
    edge: Arc<watch::Sender<Option<Edge>>>,
    /// Has one receiver for each request in flight.
    in_flight: Arc<watch::Sender<()>>,
    rendezvous: Rendezvous,
}

impl ForwardedRequests {
    pub(crate) fn new(node: Node) -> Self {
        Self {
            node,
            edge: Arc::new(watch::Sender::new(None)),
            in_flight: Arc::new(watch::Sender::new(())),
            rendezvous: Rendezvous::default(),
        }
    }

    pub(crate) fn start(&self, edge: Edge) {
        self.edge.send_replace(Some(edge));
    }

    /// Sends new requests to other members, and waits for those in flight.
    pub(crate) async fn drain(&self, timeout: Duration) {
        self.edge.send_replace(None);
        if tokio::time::timeout(timeout, self.in_flight.closed()).await.is_err() {
            tracing::warn!("requests from gateways did not finish within the drain timeout and are cut off");
        }
    }

    /// Whether a request would be served now.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.edge.borrow().is_some() && self.node.ready().is_ok()
    }

    /// Resolves when the node starts or stops serving.
    pub async fn changed(&self) {
        // The sender is alive as long as `self` is.
        let _ = self.edge.subscribe().changed().await;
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
        let edge = self.edge.borrow().clone().filter(|_| self.node.ready().is_ok());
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
            let served = edge.as_ref().map(|edge| edge.call(request));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_round_trips_and_defaults_to_distrust() {
        let forwarded = Forwarded {
            client: "2001:db8::1".parse().ok(),
            is_secure: true,
            allows_administration: true,
            offer: Some(Offer { id: [7; 16], has_vaults: true }),
        };
        assert_eq!(Forwarded::of_header(Some(&forwarded.to_header())), forwarded);
        let nothing = Forwarded { client: None, is_secure: false, allows_administration: false, offer: None };
        assert_eq!(Forwarded::of_header(None), nothing);
        assert_eq!(Forwarded::of_header(Some(&nothing.to_header())), nothing);
    }
}
