//! Applies a bucket's CORS rules, or else the server's default: responds to preflight requests, and adds CORS headers to other responses.

use access::{Authorizer, Cors, Rules, reads, vary};
use http::header::{
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN,
};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode};
use node::Node;
use percent_encoding::percent_decode_str;
use s3s::{Body, S3Error, S3Result};
use s3wire::alias::Alias;
use s3wire::error::custom;
use s3wire::error_fields::ErrorFields as _;
use s3wire::host::Domains;
use s3wire::names::is_bucket_name;
use s3wire::request::host;

/// Looks up the CORS rules of the bucket that a request names.
pub(crate) struct CorsHandler {
    node: Node,
    authorizer: Authorizer,
    domains: Domains,
    /// For buckets without rules, and for requests that name no bucket.
    default: Option<Cors>,
}

/// The CORS headers of a request, kept until its response is ready.
pub(crate) struct CorsRequest {
    /// The `Origin` header and the bucket. Both come from the raw head, so that early errors get CORS headers too.
    origin_and_bucket: Option<(String, Option<String>)>,
    /// `Access-Control-Request-Method`. As in AWS, it selects the rule outside preflights too.
    method: Option<String>,
}

impl CorsHandler {
    pub(crate) fn new(node: Node, authorizer: Authorizer, domains: Domains, default_origins: &[String]) -> Self {
        let default = (!default_origins.is_empty()).then(|| Cors::of_origins(default_origins));
        Self { node, authorizer, domains, default }
    }

    pub(crate) fn note(&self, head: &Parts) -> CorsRequest {
        let origin = text(&head.headers, &ORIGIN);
        let method = origin.and_then(|_| text(&head.headers, &ACCESS_CONTROL_REQUEST_METHOD)).map(str::to_owned);
        CorsRequest { origin_and_bucket: origin.map(|origin| (origin.to_owned(), self.bucket(head))), method }
    }

    /// Adds the CORS headers that the bucket's rules allow, also to errors. `bucket` is that of the operation, if one has begun.
    pub(crate) fn complete(
        &self,
        request: &CorsRequest,
        method: &Method,
        bucket: Option<&str>,
        response: &mut HeaderMap,
    ) {
        let origin_and_bucket = request.origin_and_bucket.as_ref();
        let bucket = origin_and_bucket.and_then(|(_, bucket)| bucket.as_deref()).or(bucket);
        let Ok(rules) = bucket.map_or(Ok(None), |bucket| self.authorizer.rules(bucket)) else { return };
        let own = own_rules(rules.as_deref());
        let Some(cors) = own.or(self.default.as_ref()) else { return };
        // Also without an `Origin`: a cache must not reuse such a response for a cross-origin request.
        vary(response);
        let method = request.method.as_deref().unwrap_or(method.as_str());
        let Some(granted) = origin_and_bucket.and_then(|(origin, _)| cors.response_headers(origin, method)) else {
            return;
        };
        if own.is_none() {
            expose_all(response);
        }
        response.extend(granted);
    }

    /// Responds to a preflight request (`OPTIONS`), which needs no signature.
    pub(crate) async fn preflight(&self, head: &Parts) -> S3Result<Response<Body>> {
        let insufficient = |message: &'static str| custom("BadRequest", StatusCode::BAD_REQUEST, message);
        let header = |name: HeaderName| text(&head.headers, name.as_str());
        let origin =
            header(ORIGIN).ok_or_else(|| insufficient("Insufficient information. Origin request header needed."))?;
        let method = header(ACCESS_CONTROL_REQUEST_METHOD)
            .ok_or_else(|| insufficient("Invalid Access-Control-Request-Method: null"))?;
        let headers: Vec<String> = head
            .headers
            .get_all(ACCESS_CONTROL_REQUEST_HEADERS)
            .iter()
            .flat_map(|line| line.to_str().unwrap_or_default().split(','))
            .map(|name| name.trim().to_ascii_lowercase())
            .filter(|name| !name.is_empty())
            .collect();
        let forbidden = |reason| forbidden(reason).field("Method", method);
        let mut rules = None;
        if let Some(bucket) = self.bucket(head) {
            reads::catch_up(&self.node, &bucket, "").await?;
            rules = self.authorizer.rules(&bucket)?;
        }
        let cors = own_rules(rules.as_deref()).or(self.default.as_ref());
        let cors = cors.ok_or_else(|| forbidden("CORS is not enabled for this bucket."))?;
        let granted = cors.preflight(origin, method, &headers).ok_or_else(|| {
            forbidden(
                "This CORS request is not allowed. This is usually because the evaluation of Origin, request method / Access-Control-Request-Method or Access-Control-Request-Headers are not whitelisted by the resource's CORS spec.",
            )
        })?;
        let mut response = Response::new(Body::empty());
        *response.headers_mut() = granted;
        vary(response.headers_mut());
        Ok(response)
    }

    /// The bucket that a request names, in its host or its path. An alias follows the rules of its bucket.
    fn bucket(&self, head: &Parts) -> Option<String> {
        let bucket = host(head).and_then(|host| self.domains.bucket(host)).or_else(|| {
            let first = head.uri.path().strip_prefix('/')?.split('/').next()?;
            percent_decode_str(first).decode_utf8().ok().map(std::borrow::Cow::into_owned)
        });
        bucket.and_then(|name| if is_bucket_name(&name) { Some(name) } else { Some(Alias::parse(&name)?.bucket) })
    }
}

fn own_rules(rules: Option<&Rules>) -> Option<&Cors> {
    rules?.cors.as_ref()
}

/// Lets the page read every header of the response. Browsers ignore `*` in a request with credentials, so the headers are named.
fn expose_all(response: &mut HeaderMap) {
    let names: Vec<&str> = response.keys().map(HeaderName::as_str).collect();
    if let Ok(names) = HeaderValue::try_from(names.join(", ")) {
        response.insert(ACCESS_CONTROL_EXPOSE_HEADERS, names);
    }
}

fn forbidden(reason: &str) -> S3Error {
    custom("AccessForbidden", StatusCode::FORBIDDEN, format!("CORSResponse: {reason}"))
}

fn text(headers: &HeaderMap, name: impl http::header::AsHeaderName) -> Option<&str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}
