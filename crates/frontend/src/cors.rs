//! Applies a bucket's CORS rules: responds to preflight requests, and adds CORS headers to other responses.

use access::{Authorizer, RequestContext, vary};
use http::header::{ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN};
use http::request::Parts;
use http::{HeaderMap, Method, Response, StatusCode};
use node::Node;
use percent_encoding::percent_decode_str;
use s3s::{Body, S3Error, S3Result};
use s3wire::error::custom;
use s3wire::host::Domains;
use s3wire::names::is_bucket_name;
use s3wire::reads;
use s3wire::request::host;

/// Looks up the CORS rules of the bucket that a request names.
pub(crate) struct CorsHandler {
    node: Node,
    authorizer: Authorizer,
    domains: Domains,
}

/// The CORS headers of a request, kept until its response is ready.
pub(crate) struct CorsRequest {
    /// The `Origin` header and the bucket. Both come from the raw head, so that early errors get CORS headers too.
    origin_and_bucket: Option<(String, String)>,
    /// `Access-Control-Request-Method`. As in AWS, it selects the rule outside preflights too.
    method: Option<String>,
}

impl CorsHandler {
    pub(crate) fn new(node: Node, authorizer: Authorizer, domains: Domains) -> Self {
        Self { node, authorizer, domains }
    }

    pub(crate) fn note(&self, head: &Parts) -> CorsRequest {
        let origin = text(&head.headers, ORIGIN.as_str());
        let method = text(&head.headers, ACCESS_CONTROL_REQUEST_METHOD.as_str()).map(str::to_owned);
        CorsRequest {
            origin_and_bucket: origin.and_then(|origin| Some((origin.to_owned(), self.bucket(head)?))),
            method,
        }
    }

    /// Adds the CORS headers that the bucket's rules allow, also to errors.
    pub(crate) fn complete(
        &self,
        request: &CorsRequest,
        method: &Method,
        context: &RequestContext,
        response: &mut HeaderMap,
    ) {
        let origin_and_bucket = request.origin_and_bucket.as_ref();
        let bucket = origin_and_bucket.map(|(_, bucket)| bucket.as_str()).or_else(|| context.bucket());
        let rules = bucket.and_then(|bucket| self.authorizer.rules(bucket).ok().flatten());
        let Some(cors) = rules.as_ref().and_then(|rules| rules.cors.as_ref()) else { return };
        // Also without an `Origin`: a cache must not reuse such a response for a cross-origin request.
        vary(response);
        if let Some((origin, _)) = origin_and_bucket {
            response.extend(
                cors.response_headers(origin, request.method.as_deref().unwrap_or(method.as_str())).unwrap_or_default(),
            );
        }
    }

    /// Responds to a preflight request (`OPTIONS`), which needs no signature.
    pub(crate) async fn preflight(&self, head: &Parts) -> S3Result<Response<Body>> {
        let insufficient = |message: &'static str| custom("BadRequest", StatusCode::BAD_REQUEST, message);
        let header = |name: http::HeaderName| text(&head.headers, name.as_str());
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
        let bucket = self.bucket(head).ok_or_else(|| forbidden("CORS is not enabled for this bucket."))?;
        reads::catch_up(&self.node, &bucket, "").await?;
        let rules = self.authorizer.rules(&bucket)?;
        let cors = rules.as_ref().and_then(|rules| rules.cors.as_ref());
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

    /// The bucket that a request names, in its host or its path.
    fn bucket(&self, head: &Parts) -> Option<String> {
        let bucket = host(head).and_then(|host| self.domains.bucket(host)).or_else(|| {
            let first = head.uri.path().strip_prefix('/')?.split('/').next()?;
            percent_decode_str(first).decode_utf8().ok().map(std::borrow::Cow::into_owned)
        });
        bucket.filter(|bucket| is_bucket_name(bucket))
    }
}

fn forbidden(reason: &str) -> S3Error {
    custom("AccessForbidden", StatusCode::FORBIDDEN, format!("CORSResponse: {reason}"))
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}
