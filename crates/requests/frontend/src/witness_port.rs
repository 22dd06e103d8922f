//! The port of a witness (C2SP `tlog-witness`): `add-checkpoint`, and the last head of each log. It serves no node.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use ledger::witness::{SIZE_CONTENT_TYPE, WITNESS_REQUEST_LEN_MAX};
use serving::limits::{BODY_IDLE_TIMEOUT, DRAIN_TIMEOUT, IDLE_TIMEOUT};
use serving::{BindError, Port, listen, plain_response};
use tokio::net::TcpListener;
use tokio::sync::watch;
use witness::{Refusal, Witness};

use crate::limits::WITNESS_CONNECTIONS_MAX;

/// The bound port of a witness.
pub struct WitnessPort {
    listener: TcpListener,
    address: SocketAddr,
    witness: Arc<Witness>,
}

impl WitnessPort {
    /// Binds the port. Logs can connect, and are served once [`WitnessPort::run`] is called.
    pub async fn bind(address: SocketAddr, witness: Arc<Witness>) -> Result<Self, BindError> {
        let (listener, address) = listen(address).await?;
        Ok(Self { listener, address, witness })
    }

    /// Where it listens (the port that was chosen, if 0 was asked for).
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves until `shutdown` resolves; then lets the requests in flight end.
    pub async fn run(self, shutdown: impl Future<Output = ()> + Send) {
        let (stop, stopped) = watch::channel(false);
        let port = Port {
            name: "witness",
            listener: self.listener,
            connections_max: serving::limits::client_connections(WITNESS_CONNECTIONS_MAX),
            tls: None,
            drain: DRAIN_TIMEOUT,
            idle: IDLE_TIMEOUT,
            metrics: None,
        };
        let wait = async move {
            shutdown.await;
            stop.send_replace(true);
        };
        tokio::join!(port.serve(Service(self.witness), stopped), wait);
    }
}

#[derive(Clone)]
struct Service(Arc<Witness>);

impl hyper::service::Service<Request<Incoming>> for Service {
    type Response = Response<Full<Bytes>>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let witness = Arc::clone(&self.0);
        Box::pin(async move { Ok(respond(witness, request).await) })
    }
}

const TEXT: &str = "text/plain; charset=utf-8";

async fn respond(witness: Arc<Witness>, request: Request<Incoming>) -> Response<Full<Bytes>> {
    let path = request.uri().path().to_owned();
    let head = path.strip_prefix('/').and_then(|path| path.strip_suffix("/checkpoint"));
    match (request.method(), head) {
        (&Method::POST, _) if path == "/add-checkpoint" => add(witness, request).await,
        (&Method::GET, Some(origin)) => {
            let origin = origin.to_owned();
            match blocking(move || witness.checkpoint(&origin)).await {
                Ok(Some(checkpoint)) => plain_response(StatusCode::OK, TEXT, checkpoint),
                Ok(None) => plain_response(
                    StatusCode::NOT_FOUND,
                    TEXT,
                    "This witness has cosigned no checkpoint of this log.\n",
                ),
                Err(refusal) => refused(&refusal),
            }
        }
        (_, Some(_)) => plain_response(StatusCode::METHOD_NOT_ALLOWED, TEXT, "This route is read-only.\n"),
        _ if path == "/add-checkpoint" => {
            plain_response(StatusCode::METHOD_NOT_ALLOWED, TEXT, "Send checkpoints with POST.\n")
        }
        _ => plain_response(
            StatusCode::NOT_FOUND,
            TEXT,
            "A witness has /add-checkpoint and /<origin hash>/checkpoint.\n",
        ),
    }
}

async fn add(witness: Arc<Witness>, request: Request<Incoming>) -> Response<Full<Bytes>> {
    let body = Limited::new(request.into_body(), WITNESS_REQUEST_LEN_MAX).collect();
    let body = match tokio::time::timeout(BODY_IDLE_TIMEOUT, body).await {
        Ok(Ok(body)) => body.to_bytes(),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            return plain_response(
                StatusCode::PAYLOAD_TOO_LARGE,
                TEXT,
                "The request is too long for a checkpoint and its proof.\n",
            );
        }
        Ok(Err(_)) => return plain_response(StatusCode::BAD_REQUEST, TEXT, "The request was interrupted.\n"),
        Err(_) => return plain_response(StatusCode::REQUEST_TIMEOUT, TEXT, "The request took too long.\n"),
    };
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    match blocking(move || witness.add(&body, now)).await {
        Ok(line) => plain_response(StatusCode::OK, TEXT, line),
        Err(refusal) => refused(&refusal),
    }
}

/// Runs a call of the witness on a blocking thread, because it reads and writes the disk.
async fn blocking<T: Send + 'static>(call: impl FnOnce() -> Result<T, Refusal> + Send + 'static) -> Result<T, Refusal> {
    tokio::task::spawn_blocking(call)
        .await
        .unwrap_or_else(|_| Err(Refusal::Failed("the witness panicked, which is a bug; see its log".to_owned())))
}

fn refused(refusal: &Refusal) -> Response<Full<Bytes>> {
    tracing::debug!(%refusal, "a checkpoint was not cosigned");
    let status = StatusCode::from_u16(refusal.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = match refusal {
        Refusal::Size(size) => plain_response(status, SIZE_CONTENT_TYPE, format!("{size}\n")),
        _ => plain_response(status, TEXT, format!("{refusal}\n")),
    };
    // A refusal depends on the witness's current checkpoint, so it must not be cached.
    response.headers_mut().insert(header::CACHE_CONTROL, http::HeaderValue::from_static("no-store"));
    response
}
