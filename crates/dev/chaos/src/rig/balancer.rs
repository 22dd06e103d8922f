//! An HTTP proxy that sends each request to the next node, also within one connection.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;

use anyhow::{Result, bail};
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

/// The endpoints of the nodes, the next one first.
type Backends = Arc<Mutex<VecDeque<String>>>;

pub(crate) struct Balancer {
    pub(crate) endpoint: String,
    backends: Backends,
    listening: JoinHandle<()>,
}

impl Balancer {
    pub(crate) async fn start() -> Result<Self> {
        let (listener, backends) = (TcpListener::bind("127.0.0.1:0").await?, Backends::default());
        let endpoint = format!("http://{}", listener.local_addr()?);
        Ok(Self { endpoint, listening: tokio::spawn(listen(listener, backends.clone())), backends })
    }

    /// Replaces the nodes, as a health check would. Those that stay keep their turn.
    pub(crate) fn set_backends(&self, mut endpoints: Vec<String>) {
        let mut backends = self.backends.lock();
        backends.retain(|known| endpoints.contains(known));
        endpoints.retain(|endpoint| !backends.contains(endpoint));
        backends.extend(endpoints);
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        self.listening.abort();
    }
}

async fn listen(listener: TcpListener, backends: Backends) {
    while let Ok((stream, _)) = listener.accept().await {
        // Otherwise a body can wait for the delayed acknowledgement of its head. A failure costs only that time.
        let _ = stream.set_nodelay(true);
        let backends = backends.clone();
        let service = service_fn(move |request| respond(backends.clone(), request));
        tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

async fn respond(
    backends: Backends,
    request: Request<Incoming>,
) -> Result<Response<Either<Incoming, Full<Bytes>>>, Infallible> {
    Ok(match forward(&backends, request).await {
        Ok(response) => response.map(Either::Left),
        Err(error) => {
            let mut response = Response::new(Either::Right(format!("<html>{error}</html>").into()));
            *response.status_mut() = StatusCode::BAD_GATEWAY;
            response
        }
    })
}

/// Skips nodes that refuse the connection, and never sends a request twice.
async fn forward(backends: &Backends, mut request: Request<Incoming>) -> Result<Response<Incoming>> {
    // A node that trusts the balancer then accepts customer-provided keys.
    request.headers_mut().insert("x-forwarded-proto", http::HeaderValue::from_static("https"));
    let endpoints = {
        let mut backends = backends.lock();
        let first = backends.pop_front();
        backends.extend(first);
        backends.clone()
    };
    for endpoint in endpoints {
        let Ok(stream) = TcpStream::connect(endpoint.trim_start_matches("http://")).await else { continue };
        stream.set_nodelay(true)?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        return Ok(sender.send_request(request).await?);
    }
    bail!("no node accepts connections")
}
