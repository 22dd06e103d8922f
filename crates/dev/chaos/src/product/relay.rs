//! An HTTP relay before the target of replication, which makes that store fail.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Either, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use crate::rig::node::free_tcp_port;

const SLOW_DOWN: &str = "<Error><Code>SlowDown</Code><Message>Please reduce your request rate.</Message></Error>";
const SLOW_RESPONSE: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Mode {
    Up,
    /// Responses are late, so that requests are in flight for most of the time.
    Slow,
    /// New connections are refused, and open ones break.
    Down,
    /// Every request gets 503 `SlowDown`.
    Throttled,
    /// Of three requests, one is throttled, and one takes effect but loses its response.
    Flaky,
}

pub(super) struct Relay {
    port: u16,
    shared: Arc<Shared>,
    runtime: Handle,
    listening: Option<JoinHandle<()>>,
}

struct Shared {
    /// The address of the store.
    backend: String,
    mode: Mutex<Mode>,
    requests: AtomicU64,
}

impl Relay {
    pub(super) fn start(runtime: Handle, store_port: u16) -> Result<Self> {
        let backend = format!("127.0.0.1:{store_port}");
        let shared = Arc::new(Shared { backend, mode: Mutex::new(Mode::Up), requests: AtomicU64::new(0) });
        let mut relay = Self { port: free_tcp_port(store_port.into()), shared, runtime, listening: None };
        relay.set(Mode::Up)?;
        Ok(relay)
    }

    pub(super) fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    pub(super) fn mode(&self) -> Mode {
        *self.shared.mode.lock()
    }

    pub(super) fn set(&mut self, mode: Mode) -> Result<()> {
        *self.shared.mode.lock() = mode;
        if let Some(listening) = self.listening.take_if(|_| mode == Mode::Down) {
            listening.abort();
            // The port is free only when the task has ended, which it reports as an error.
            let _ = self.runtime.block_on(listening);
        }
        if mode != Mode::Down && self.listening.is_none() {
            let listener = self.runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, self.port)))?;
            self.listening = Some(self.runtime.spawn(listen(listener, self.shared.clone())));
        }
        Ok(())
    }
}

async fn listen(listener: TcpListener, shared: Arc<Shared>) {
    while let Ok((stream, _)) = listener.accept().await {
        // Otherwise a body can wait for the delayed acknowledgement of its head. A failure costs only that time.
        let _ = stream.set_nodelay(true);
        let shared = shared.clone();
        let service = service_fn(move |request| respond(shared.clone(), request));
        tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

/// An error closes the connection.
async fn respond(shared: Arc<Shared>, request: Request<Incoming>) -> Result<Response<Either<Incoming, Full<Bytes>>>> {
    let (mode, turn) = (*shared.mode.lock(), shared.requests.fetch_add(1, Ordering::Relaxed));
    // In a fixed order, the same request of a key's sequence would fail in each attempt.
    let choice = blake3::hash(&turn.to_le_bytes()).as_bytes()[0] % 3;
    ensure!(mode != Mode::Down, "the store is down");
    if mode == Mode::Throttled || (mode == Mode::Flaky && choice == 0) {
        request.into_body().collect().await?;
        return Ok(Response::builder()
            .status(StatusCode::SERVICE_UNAVAILABLE)
            .body(Either::Right(SLOW_DOWN.into()))?);
    }
    let stream = TcpStream::connect(&shared.backend).await?;
    stream.set_nodelay(true)?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let response = sender.send_request(request).await?;
    ensure!(mode != Mode::Flaky || choice != 1, "the response is lost");
    if mode == Mode::Slow {
        tokio::time::sleep(SLOW_RESPONSE).await;
    }
    Ok(response.map(Either::Left))
}
