//! Shows whether a request to a vault is moving, so that callers can time out on stalls and not on slow transfers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, StreamExt as _};
use http_body_util::BodyExt as _;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
    ReqwestConnector,
};
use object_store::{ClientConfigKey, ClientOptions};
use parking_lot::Mutex;
use tokio::time::Instant;

/// An upload reports progress after each slice of this size.
const SLICE_LEN: usize = 64 << 10;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

tokio::task_local! {
    static CURRENT: Progress;
}

/// The progress of one operation, with all its retries and pages. Cheap to clone.
#[derive(Clone)]
pub struct Progress {
    state: Arc<Mutex<State>>,
    requests: Arc<AtomicU64>,
}

struct State {
    moved_at: Instant,
    buffered_len: u64,
}

impl Progress {
    /// Starts the clock. Each HTTP request that the operation sends is added to `requests`.
    #[must_use]
    pub fn new(requests: Arc<AtomicU64>) -> Self {
        Self { state: Arc::new(Mutex::new(State { moved_at: Instant::now(), buffered_len: 0 })), requests }
    }

    /// Runs calls of [`super::External`], and records their progress here.
    pub async fn observe<T>(&self, operation: impl Future<Output = T>) -> T {
        CURRENT.scope(self.clone(), operation).await
    }

    /// The time since a byte was last seen to move.
    #[must_use]
    pub fn idle(&self) -> Duration {
        self.state.lock().moved_at.elapsed()
    }

    /// Bytes that were handed to the operating system and may still be on their way. Their progress cannot be seen.
    #[must_use]
    pub fn buffered_len(&self) -> u64 {
        self.state.lock().buffered_len
    }

    /// Records that a response, or a part of one, has arrived.
    pub fn received(&self) {
        *self.state.lock() = State { moved_at: Instant::now(), buffered_len: 0 };
    }

    fn sent(&self, len: usize) {
        let mut state = self.state.lock();
        *state = State { moved_at: Instant::now(), buffered_len: state.buffered_len + len as u64 };
    }
}

/// Records that the present operation has left the transfer of so many bytes to a file system.
pub(super) fn note_file_transfer(len: usize) {
    let _ = CURRENT.try_with(|progress| progress.sent(len));
}

/// Builds the usual HTTP clients, which also report to the [`Progress`] that observes the caller, if there is one.
#[derive(Debug)]
pub(super) struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let usual = ReqwestConnector::default().connect(options)?;
        let uploads = upload_client(options);
        let uploads = uploads.map_err(|error| object_store::Error::Generic { store: "HTTP", source: error.into() })?;
        Ok(HttpClient::new(Observed { usual, uploads }))
    }
}

/// A client with the same proxy and TLS options. That of `object_store` does not show how far it has read a body.
fn upload_client(options: &ClientOptions) -> reqwest::Result<reqwest::Client> {
    let value = |key| options.get_config_value(&key);
    let is_on = |key| value(key).is_some_and(|on| ["1", "true", "on", "yes", "y"].contains(&&*on.to_ascii_lowercase()));
    let mut builder = reqwest::Client::builder()
        .user_agent(value(ClientConfigKey::UserAgent).unwrap_or_else(|| "entangle".to_owned()))
        .connect_timeout(CONNECT_TIMEOUT)
        .https_only(!is_on(ClientConfigKey::AllowHttp))
        .danger_accept_invalid_certs(is_on(ClientConfigKey::AllowInvalidCertificates));
    // HTTP/2 would put all uploads on one connection, and hide their progress behind its window.
    builder = if is_on(ClientConfigKey::Http2Only) { builder.http2_prior_knowledge() } else { builder.http1_only() };
    if let Some(url) = value(ClientConfigKey::ProxyUrl) {
        let excluded = value(ClientConfigKey::ProxyExcludes).and_then(|hosts| reqwest::NoProxy::from_string(&hosts));
        builder = builder.proxy(reqwest::Proxy::all(url)?.no_proxy(excluded));
        if let Some(pem) = value(ClientConfigKey::ProxyCaCertificate) {
            builder = builder.tls_certs_merge([reqwest::tls::Certificate::from_pem(pem.as_bytes())?]);
        }
    }
    builder.build()
}

#[derive(Debug)]
struct Observed {
    usual: HttpClient,
    uploads: reqwest::Client,
}

#[async_trait::async_trait]
impl HttpService for Observed {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let Ok(progress) = CURRENT.try_with(Progress::clone) else { return self.usual.execute(request).await };
        progress.requests.fetch_add(1, Ordering::Relaxed);
        let is_long = request.body().content_length() > SLICE_LEN && request.headers().contains_key("content-length");
        let response =
            if is_long { self.upload(request, progress.clone()).await? } else { self.usual.execute(request).await? };
        progress.received();
        Ok(response.map(|body| {
            HttpResponseBody::new(body.map_frame(move |frame| {
                progress.received();
                frame
            }))
        }))
    }
}

impl Observed {
    /// The client takes the next slice when the socket has accepted those before it.
    async fn upload(&self, request: HttpRequest, progress: Progress) -> Result<HttpResponse, HttpError> {
        let (parts, body) = request.into_parts();
        let payload: Bytes = body.collect().await?.to_bytes();
        let slices = stream::iter((0..payload.len()).step_by(SLICE_LEN)).map(move |start| {
            let slice = payload.slice(start..payload.len().min(start + SLICE_LEN));
            progress.sent(slice.len());
            Ok::<_, std::convert::Infallible>(slice)
        });
        // Both kinds are retried. The URL is left out because it may carry a token.
        let failed = |error: reqwest::Error| {
            let kind = if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Request };
            HttpError::new(kind, error.without_url())
        };
        let request = self.uploads.request(parts.method, parts.uri.to_string()).headers(parts.headers);
        let response = request.body(reqwest::Body::wrap_stream(slices)).send().await.map_err(failed)?;
        Ok(http::Response::<reqwest::Body>::from(response).map(|body| HttpResponseBody::new(body.map_err(failed))))
    }
}
