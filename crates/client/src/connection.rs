//! Connections: dialling with or without TLS, and a pool of idle ones.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Body;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::{Endpoint, Error};

/// Headers of a response. An object with much user metadata exceeds hyper's default of 100.
const HEADERS_MAX: usize = 160;
/// Idle connections that are kept; further ones are closed.
const IDLE_MAX: usize = 256;
/// A node closes an idle connection after 60 s. A request that crosses the close fails, so older connections are not used.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection that can take requests, one after the other.
pub(crate) type Connection = SendRequest<Full<Bytes>>;

/// Connections to one endpoint.
pub(crate) struct Pool {
    endpoint: Endpoint,
    tls: Option<Arc<ClientConfig>>,
    /// Each with the time at which it expires.
    idle: Mutex<Vec<(Connection, Instant)>>,
}

impl Pool {
    /// An empty pool. `tls` is there exactly if the endpoint is HTTPS.
    pub(crate) fn new(endpoint: Endpoint, tls: Option<Arc<ClientConfig>>) -> Self {
        Self { endpoint, tls, idle: Mutex::new(Vec::new()) }
    }

    /// Where the connections lead.
    pub(crate) fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// An idle connection that still looks alive: the one used last.
    pub(crate) fn take_idle(&self) -> Option<Connection> {
        let mut idle = self.idle.lock();
        while let Some((connection, expiry)) = idle.pop() {
            if connection.is_ready() && Instant::now() < expiry {
                return Some(connection);
            }
        }
        None
    }

    /// Gives a connection back once its answer has been read.
    pub(crate) fn put_back(&self, connection: Connection) {
        let mut idle = self.idle.lock();
        if idle.len() < IDLE_MAX && !connection.is_closed() {
            idle.push((connection, Instant::now() + IDLE_TIMEOUT));
        }
    }

    /// A new connection.
    pub(crate) async fn dial<B>(&self) -> Result<SendRequest<B>, Error>
    where
        B: Body<Data = Bytes, Error = Infallible> + Send + 'static,
    {
        let connect = |source| Error::Connect { endpoint: self.endpoint.clone(), source };
        let timed_out = || std::io::Error::from(std::io::ErrorKind::TimedOut);
        let dialled = TcpStream::connect((self.endpoint.host(), self.endpoint.port()));
        let stream =
            tokio::time::timeout(CONNECT_TIMEOUT, dialled).await.map_err(|_| connect(timed_out()))?.map_err(connect)?;
        stream.set_nodelay(true).map_err(connect)?;
        let Some(config) = &self.tls else {
            return self.handshake(TokioIo::new(stream)).await;
        };
        let tls = |source| Error::Tls { endpoint: self.endpoint.clone(), source };
        let name =
            ServerName::try_from(self.endpoint.host().to_owned()).map_err(|error| tls(std::io::Error::other(error)))?;
        let secured = TlsConnector::from(Arc::clone(config)).connect(name, stream);
        let stream =
            tokio::time::timeout(CONNECT_TIMEOUT, secured).await.map_err(|_| tls(timed_out()))?.map_err(tls)?;
        self.handshake(TokioIo::new(stream)).await
    }

    async fn handshake<T, B>(&self, io: T) -> Result<SendRequest<B>, Error>
    where
        B: Body<Data = Bytes, Error = Infallible> + Send + 'static,
        T: hyper::rt::Read + hyper::rt::Write + Send + Unpin + 'static,
    {
        let (sender, driver) = http1::Builder::new()
            .max_headers(HEADERS_MAX)
            .handshake(io)
            .await
            .map_err(|source| Error::Http { endpoint: self.endpoint.clone(), source })?;
        // The driver ends when the connection does; what went wrong is told to the request that it hit.
        tokio::spawn(async move {
            let _ = driver.await;
        });
        Ok(sender)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_expired_connection_is_not_reused() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let pool = Pool::new(format!("http://{}", listener.local_addr().unwrap()).parse().unwrap(), None);
        let mut connection: Connection = pool.dial().await.unwrap();
        connection.ready().await.unwrap();
        pool.put_back(connection);
        pool.put_back(pool.take_idle().unwrap());
        pool.idle.lock()[0].1 = Instant::now();
        assert!(pool.take_idle().is_none());
    }
}
