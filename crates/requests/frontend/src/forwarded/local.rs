//! The loopback port through which a scheduled backup reads from its own member.
//!
//! The S3 port would not do: its certificate need not name this host, nor come from a CA that the host trusts.

use std::convert::Infallible;
use std::io;
use std::net::Ipv4Addr;

use async_recursion::async_recursion as boxed;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use http::{Request, StatusCode};
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use node::Secret;
use s3wire::body::RequestBody;
use s3wire::forwarded::{FORWARDED, Forwarded};
use serving::limits::{HTTP1_BUF_LEN_MAX, IDLE_TIMEOUT};
use tokio::net::{TcpListener, TcpStream};

use super::{ForwardedRequests, Served, empty};

/// A backup has about ten. Further ones wait in the listener's queue.
const CONNECTIONS_MAX: usize = 64;

impl ForwardedRequests {
    /// The access key ID, the secret key and the session token with which one scheduled backup signs its requests.
    #[must_use]
    pub fn backup_credentials(&self) -> (String, Secret, String) {
        access::auth::backup_credentials(&self.node)
    }

    /// Serves native requests, which are authenticated as on the S3 port. Returns only if the listener fails.
    #[boxed]
    pub async fn serve_local(&self, listener: TcpListener) -> io::Error {
        let mut connections = FuturesUnordered::new();
        loop {
            let has_capacity = connections.len() < CONNECTIONS_MAX;
            tokio::select! {
                Some(()) = connections.next() => {}
                accepted = listener.accept(), if has_capacity => match accepted {
                    Ok((stream, _)) => connections.push(serve_connection(stream, LocalService(self.for_connection()))),
                    Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                    Err(error) => return error,
                },
            }
        }
    }
}

struct LocalService(ForwardedRequests);

impl hyper::service::Service<Request<Incoming>> for LocalService {
    type Response = Served;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Served, Infallible>>;

    fn call(&self, mut request: Request<Incoming>) -> Self::Future {
        let member = self.0.clone();
        Box::pin(async move {
            if !request.uri().path().starts_with("/_entangle/v1/") {
                return Ok(empty(StatusCode::NOT_FOUND));
            }
            // A run that began before a key rotation could fetch the new keys in the moment before its job stops it.
            if member.node.is_backup_key_exposed().unwrap_or(true) {
                return Ok(empty(StatusCode::SERVICE_UNAVAILABLE));
            }
            let client = Some(Ipv4Addr::LOCALHOST.into());
            let forwarded = Forwarded { client, is_secure: false, allows_administration: true, offer: None };
            request.headers_mut().insert(FORWARDED, forwarded.to_header());
            Ok(member.respond(member.service(), request.map(RequestBody::Streamed)).await)
        })
    }
}

fn serve_connection(stream: TcpStream, service: LocalService) -> BoxFuture<'static, ()> {
    // Without it the connection is only slower.
    let _ = stream.set_nodelay(true);
    let mut builder = hyper::server::conn::http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT).max_buf_size(HTTP1_BUF_LEN_MAX);
    let connection = builder.serve_connection(TokioIo::new(stream), service);
    Box::pin(async move {
        if let Err(error) = connection.await {
            tracing::debug!(%error, "a connection of a scheduled backup broke");
        }
    })
}
