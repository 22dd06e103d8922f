//! The store that is imported. Its type has no method that writes.

mod profile;
mod response;
mod routes;
mod throttle;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use client::{Client, Endpoint, Error, Options, Request};
use http::header::ACCEPT_ENCODING;
use http::{HeaderMap, Method};
use hyper_util::client::proxy::matcher::Matcher;

use crate::store::{get, retry};
pub use profile::{Profile, ProfileError};
pub(crate) use response::{GOOGLE_HEADER, Response};
use routes::Routes;
use throttle::Throttle;

/// The longest listing or setting that is read.
pub(crate) const DOCUMENT_LEN_MAX: usize = 32 << 20;
/// Headers of a response. S3's 2 KiB of user metadata can be spread over about a thousand.
const HEADERS_MAX: usize = 1200;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a request is sent again for another region, for renewed credentials, or because it was throttled.
const RESENDS_MAX: u32 = 3;

/// The store that is imported. Clones share their connections and their request rate.
#[derive(Clone)]
pub struct Source(Arc<Shared>);

struct Shared {
    endpoint: Endpoint,
    http: reqwest::Client,
    routes: Routes,
    throttle: Throttle,
}

impl Source {
    /// `profile` is read again whenever the source refuses the credentials. The environment may name a proxy.
    pub fn new(options: Options, profile: Option<Profile>) -> Result<Self, Error> {
        let endpoint = options.endpoint.clone();
        let mut builder = reqwest::Client::builder()
            .http1_only()
            .http1_max_headers(HEADERS_MAX)
            // A redirect would take the session token to any host.
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(CONNECT_TIMEOUT)
            .read_timeout(options.timeout);
        builder = if endpoint.is_https() {
            builder.tls_backend_preconfigured(Arc::unwrap_or_clone(client::client_config(options.ca.as_deref())?))
        } else {
            // Plain HTTP must work on a machine without a certificate store.
            builder.tls_certs_only([])
        };
        if is_always_direct(&endpoint) {
            builder = builder.no_proxy();
        }
        let http = builder.build().map_err(|error| response::transport_error(&endpoint, &error))?;
        let routes = Routes::new(options, profile)?;
        Ok(Self(Arc::new(Shared { endpoint, http, routes, throttle: Throttle::new() })))
    }

    /// Reads a document, such as `("/photos", &[("lifecycle", "")])`.
    pub async fn document(&self, path: &str, query: &[(&str, &str)]) -> Result<Bytes, Error> {
        self.read(get(path, query), DOCUMENT_LEN_MAX).await
    }

    /// Sends a GET with retries, and reads its body.
    pub(crate) async fn read(&self, request: Request, len_max: usize) -> Result<Bytes, Error> {
        retry(|| async { self.open(request.clone()).await?.bytes(len_max).await }).await
    }

    /// Sends a GET, and leaves the body and retries to the caller.
    pub(crate) async fn open(&self, request: Request) -> Result<Response, Error> {
        Box::pin(self.send(Request { method: Method::GET, ..request })).await
    }

    /// Sends a HEAD, and leaves retries to the caller.
    pub(crate) async fn head(&self, request: Request) -> Result<HeaderMap, Error> {
        Ok(Box::pin(self.send(Request { method: Method::HEAD, ..request })).await?.headers)
    }

    pub(crate) fn endpoint(&self) -> &Endpoint {
        &self.0.endpoint
    }

    /// The host and port. All regional endpoints of Amazon S3 have the same address, because they share their buckets.
    pub(crate) fn address(&self) -> String {
        let endpoint = self.endpoint();
        routes::amazon_domain(endpoint).map_or_else(|| endpoint.authority(), |domain| format!("s3.{domain}"))
    }

    async fn send(&self, request: Request) -> Result<Response, Error> {
        let Shared { routes, throttle, .. } = &*self.0;
        let (bucket, mut resends) = (request.path.split('/').nth(1).unwrap_or_default(), 0);
        loop {
            let sent = throttle.wait().await;
            let route = routes.of(bucket)?;
            let response = self.exchange(&route.client, request.clone()).await?;
            let should_wait = throttle.note(sent, matches!(response.status.as_u16(), 429 | 503));
            if response.status.is_success() {
                return Ok(response);
            }
            let mut refusal = response.into_refusal(&request).await?;
            if refusal.lacks_region() {
                let head =
                    Box::pin(self.exchange(&route.client, Request::new(Method::HEAD, format!("/{bucket}")))).await?;
                refusal.region = response::region(&head.headers);
            }
            let pause = refusal.pause.filter(|_| should_wait);
            let may_succeed = pause.is_some()
                || refusal.region.is_some_and(|region| routes.redirect(bucket, &route, region))
                || matches!(refusal.refused.status, 400 | 403) && routes.renew(&route);
            if !may_succeed || resends == RESENDS_MAX {
                return Err(refusal.refused.into());
            }
            resends += 1;
            tokio::time::sleep(pause.unwrap_or_default()).await;
        }
    }

    async fn exchange(&self, client: &Client, mut request: Request) -> Result<Response, Error> {
        if has_dot_segment(&request.path) {
            if has_proxy(client.endpoint()) {
                let message = "a key with a segment . or .. cannot be read through a proxy; add the source to NO_PROXY";
                return Err(Error::Malformed(message.to_owned()));
            }
            return client.send(request).await.map(Response::direct);
        }
        // Google's front end rewrites this header, which would break a signature that covers it.
        let encoding = request.headers.remove(ACCEPT_ENCODING);
        let (mut head, endpoint) = (client.sign(request)?, client.endpoint());
        head.headers.extend(encoding.map(|value| (ACCEPT_ENCODING, value)));
        let request = self.0.http.request(head.method, format!("{endpoint}{}", head.uri)).headers(head.headers);
        request.send().await.map(Response::new).map_err(|error| response::transport_error(endpoint, &error))
    }
}

/// reqwest resolves these segments, even if they are percent-encoded, and would read another key.
pub(crate) fn has_dot_segment(path: &str) -> bool {
    path.split('/').any(|segment| matches!(segment, "." | ".."))
}

fn is_always_direct(endpoint: &Endpoint) -> bool {
    endpoint.is_loopback() && !endpoint.is_https()
}

/// Asks the matcher that reqwest uses.
fn has_proxy(endpoint: &Endpoint) -> bool {
    let uri = endpoint.to_string().parse::<http::Uri>().ok();
    !is_always_direct(endpoint) && uri.is_none_or(|uri| Matcher::from_env().intercept(&uri).is_some())
}
