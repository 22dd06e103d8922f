//! One port: accepts a bounded number of connections and serves HTTP/1.1 and HTTP/2 on them.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::service::Service;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::idle::{Activity, Watched, WatchedStream};
use crate::limits::{
    HTTP1_BUF_LEN_MAX, HTTP2_CONNECTION_WINDOW_LEN, HTTP2_HEAD_LEN_MAX, HTTP2_STREAM_WINDOW_LEN, HTTP2_STREAMS_MAX,
    LINGER, TLS_HANDSHAKE_TIMEOUT,
};
use crate::metrics::Metrics;
use crate::peer::{Peer, WithPeer};
use crate::spelling::Spelled;
use crate::tls::Tls;

/// How long to wait when no connection can be accepted (too many open files, above all).
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A port to serve.
pub struct Port {
    /// The port's name in logs.
    pub name: &'static str,
    /// The bound socket.
    pub listener: TcpListener,
    /// Connections served at once. Others wait in the listener's queue.
    pub connections_max: usize,
    /// `None` serves plain HTTP.
    pub tls: Option<Tls>,
    /// Time that requests in flight get to finish at shutdown.
    pub drain: Duration,
    /// Time that a connection may stay idle, and time that a client may take to send a request head.
    pub idle: Duration,
    /// Counts the open connections.
    pub metrics: Option<Arc<Metrics>>,
}

impl Port {
    /// Serves until `stopped` says so, then drains. Each request has the extension [`Peer`].
    pub fn serve<S, B>(self, service: S, stopped: watch::Receiver<bool>) -> impl Future<Output = ()>
    where
        S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible> + Clone + Send + 'static,
        S::Future: Send + 'static,
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        self.serve_per_connection(move |peer| WithPeer { service: service.clone(), peer }, stopped)
    }

    /// As [`Port::serve`], but `service_of` makes the service of each connection. Requests get no extension, which saves three
    /// allocations for each of them.
    pub async fn serve_per_connection<F, S, B>(self, service_of: F, mut stopped: watch::Receiver<bool>)
    where
        F: Fn(Peer) -> S + Send + 'static,
        S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible> + Send + 'static,
        S::Future: Send + 'static,
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let permits = Arc::new(Semaphore::new(self.connections_max));
        let graceful = GracefulShutdown::new();
        let mut tasks = JoinSet::new();
        let is_closing = Arc::new(AtomicBool::new(false));
        let reloading = self.tls.clone().map(|tls| tokio::spawn(tls.reload()));
        loop {
            let accepted = tokio::select! {
                biased;
                _ = stopped.wait_for(|stopped| *stopped) => break,
                Some(_) = tasks.join_next(), if !tasks.is_empty() => continue,
                accepted = accept(&self.listener, &permits) => accepted,
            };
            let (stream, peer, permit) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(port = self.name, %error, "cannot accept a connection");
                    sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let open = self.metrics.as_ref().map(Metrics::connection_opened);
            let (tls, watcher, idle) = (self.tls.clone(), graceful.watcher(), self.idle);
            let service =
                Watched { service: service_of(peer), activity: Activity::new(), is_closing: Arc::clone(&is_closing) };
            tasks.spawn(async move {
                let _held = (permit, open);
                match tls {
                    None => serve_connection(stream, service, watcher, idle).await,
                    Some(tls) => match timeout(TLS_HANDSHAKE_TIMEOUT, tls.acceptor().accept(stream)).await {
                        Ok(Ok(stream)) => serve_connection(stream, service, watcher, idle).await,
                        Ok(Err(error)) => tracing::debug!(%error, "a TLS handshake failed"),
                        Err(_) => tracing::debug!("a TLS handshake took too long"),
                    },
                }
            });
        }
        drop(self.listener);
        if let Some(reloading) = reloading {
            reloading.abort();
        }
        is_closing.store(true, Ordering::Relaxed);
        // The connections that are still open afterwards are idle or have a long request.
        let _ = timeout(LINGER, async { while tasks.join_next().await.is_some() {} }).await;
        if timeout(self.drain, graceful.shutdown()).await.is_err() {
            tracing::warn!(port = self.name, "requests did not finish within the drain timeout and are cut off");
        }
        tasks.shutdown().await;
    }
}

async fn accept(
    listener: &TcpListener,
    permits: &Arc<Semaphore>,
) -> std::io::Result<(TcpStream, Peer, tokio::sync::OwnedSemaphorePermit)> {
    let permit = Arc::clone(permits).acquire_owned().await.map_err(std::io::Error::other)?;
    let (stream, address) = listener.accept().await?;
    stream.set_nodelay(true)?;
    // A dual-stack socket reports IPv4 clients as `::ffff:a.b.c.d`.
    Ok((stream, Peer(address.ip().to_canonical()), permit))
}

pub(crate) async fn serve_connection<T, S, B>(stream: T, service: Watched<S>, watcher: Watcher, idle: Duration)
where
    T: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible> + Send + 'static,
    S::Future: Send + 'static,
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let activity = service.activity.clone();
    let stream = Spelled::new(WatchedStream { stream, activity: activity.clone() }, activity.clone());
    let mut builder = Builder::new(TokioExecutor::new());
    // `Spelled` needs vectored writes, which keep heads apart from bodies.
    builder.http1().header_read_timeout(None).max_buf_size(HTTP1_BUF_LEN_MAX).writev(true);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(HTTP2_STREAMS_MAX)
        // A client may cancel all its requests at once. By default, the 21st cancellation can end the connection.
        .max_pending_accept_reset_streams(HTTP2_STREAMS_MAX as usize)
        .max_header_list_size(HTTP2_HEAD_LEN_MAX)
        .initial_stream_window_size(HTTP2_STREAM_WINDOW_LEN)
        .initial_connection_window_size(HTTP2_CONNECTION_WINDOW_LEN);
    let connection = builder.serve_connection(TokioIo::new(stream), service).into_owned();
    tokio::select! {
        ended = watcher.watch(connection) => {
            if let Err(error) = ended {
                tracing::debug!(%error, "a connection broke");
            }
        }
        () = activity.idle(idle) => tracing::debug!("a connection was idle for too long"),
    }
}
