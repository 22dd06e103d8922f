//! Passes a request of a signed-in key to the pipeline of the S3 port, and makes the response safe for the console's origin.
//!
//! The target is the query of the console's URL and not its path, because browsers resolve `.` and `..` in a path, and both are valid keys.

use access::auth::SignedIn;
use futures::future::BoxFuture;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use s3s::{Body, S3Result, s3_error};
use s3wire::forwarded::Forwarded;

use crate::native::FromConsole;

/// Serves a request as the S3 port does.
pub type Relay = dyn Fn(Request<Incoming>) -> BoxFuture<'static, Response<Body>> + Send + Sync;

/// Carries a 404 inside a 200. A setting that is absent is a normal result, and browsers log every 404 as an error.
const STATUS_HEADER: &str = "x-console-status";
const REQUEST_HEADERS: [&str; 6] =
    ["content-length", "content-md5", "content-type", "range", "transfer-encoding", "user-agent"];
const RESPONSE_HEADERS: [&str; 6] =
    ["accept-ranges", "connection", "content-length", "content-range", "etag", "last-modified"];

/// The path and query of the request to pass on.
pub(super) fn target(head: &Parts) -> &str {
    head.uri.query().unwrap_or_default()
}

/// For requests of scripts.
pub(super) async fn call(
    service: &Relay,
    request: Request<Incoming>,
    signed_in: SignedIn,
    is_secure: bool,
) -> S3Result<Response<Body>> {
    let (mut response, original) = pass_on(service, request, signed_in, is_secure).await?;
    if response.status() == StatusCode::NOT_FOUND {
        *response.status_mut() = StatusCode::OK;
        response.headers_mut().insert(STATUS_HEADER, StatusCode::NOT_FOUND.as_u16().into());
    }
    response.headers_mut().extend(
        original
            .get(header::CONTENT_TYPE)
            .map(|value| (header::HeaderName::from_static("x-console-content-type"), value.clone())),
    );
    Ok(response)
}

/// For downloads. The page names the file with `response-content-disposition`.
pub(super) async fn download(
    service: &Relay,
    request: Request<Incoming>,
    signed_in: SignedIn,
    is_secure: bool,
) -> S3Result<Response<Body>> {
    let (mut response, original) = pass_on(service, request, signed_in, is_secure).await?;
    let named = original.get(header::CONTENT_DISPOSITION).filter(|value| value.as_bytes().starts_with(b"attachment;"));
    if let Some(named) = named {
        response.headers_mut().insert(header::CONTENT_DISPOSITION, named.clone());
    }
    Ok(response)
}

/// Returns the response as an opaque attachment, and its original headers.
async fn pass_on(
    service: &Relay,
    request: Request<Incoming>,
    signed_in: SignedIn,
    is_secure: bool,
) -> S3Result<(Response<Body>, HeaderMap)> {
    let (mut head, body) = request.into_parts();
    if !matches!(head.method, Method::GET | Method::HEAD | Method::PUT | Method::POST | Method::DELETE) {
        return Err(s3_error!(MethodNotAllowed));
    }
    let uri = Some(target(&head)).filter(|target| target.starts_with('/')).and_then(|target| target.parse().ok());
    head.uri = uri.ok_or_else(|| s3_error!(InvalidURI, "The query must be the path of an S3 or native request."))?;
    head.headers = filtered(&head.headers, |name| REQUEST_HEADERS.contains(&name) || name.starts_with("if-"));
    // The console's own host name could be read as a bucket.
    head.headers.insert(header::HOST, HeaderValue::from_static("localhost"));
    head.extensions.insert(Forwarded { offer: None, client: None, is_secure, allows_administration: true });
    head.extensions.insert(FromConsole);
    head.extensions.insert(signed_in);
    let mut response = service(Request::from_parts(head, body)).await;
    let kept = filtered(response.headers(), |name| RESPONSE_HEADERS.contains(&name));
    let original = std::mem::replace(response.headers_mut(), kept);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    response.headers_mut().insert(header::CONTENT_DISPOSITION, HeaderValue::from_static("attachment"));
    // A proxy such as nginx would otherwise hold back the events of a watch.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok((response, original))
}

/// The headers of the S3 and native protocols, and those that `is_kept` accepts.
fn filtered(headers: &HeaderMap, is_kept: impl Fn(&str) -> bool) -> HeaderMap {
    let is_kept = |name: &str| name.starts_with("x-amz-") || name.starts_with("x-entangle-") || is_kept(name);
    headers
        .iter()
        .filter(|(name, _)| is_kept(name.as_str()))
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}
