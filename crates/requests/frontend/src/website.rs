//! The website port. It serves buckets that have a website configuration to browsers.
//!
//! Every object is read by an anonymous request through the S3 pipeline, which has no credentials, parameters or S3 headers of the
//! client's. A site therefore shows only what the bucket's rules open to everyone, and this port has no other operation.

use std::sync::Arc;
use std::time::Instant;

use access::{Action, GroupAccess, Permission, RequestContext, head_condition_values, reads, reads_object_tags};
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, header};
use percent_encoding::{CONTROLS, percent_decode_str, percent_encode, utf8_percent_encode};
use s3::scheme;
use s3::site::{Origin, Redirect, Site};
use s3s::{Body, S3Error, S3Result, s3_error};
use s3wire::body::{Inbound, RequestBody};
use s3wire::error;
use s3wire::forwarded::Forwarded;
use s3wire::groups::MISROUTED;
use s3wire::host::Domains;
use s3wire::names::is_bucket_name;
use s3wire::request::{PATH_ESCAPES, RemovedHeaders, host};
use serving::Peer;
use types::limits::KEY_LEN_MAX;

use crate::pipeline::Pipeline;
use crate::response::CountedBody;

/// The headers of the client that policies and CORS rules see.
const DESCRIBING: [HeaderName; 5] = [
    header::REFERER,
    header::USER_AGENT,
    header::ORIGIN,
    header::ACCESS_CONTROL_REQUEST_METHOD,
    header::ACCESS_CONTROL_REQUEST_HEADERS,
];

/// The headers that apply to the requested object, and not to an error document.
const SELECTING: [HeaderName; 6] = [
    header::RANGE,
    header::IF_RANGE,
    header::IF_MATCH,
    header::IF_NONE_MATCH,
    header::IF_MODIFIED_SINCE,
    header::IF_UNMODIFIED_SINCE,
];

/// The settings of the website port.
#[derive(Clone)]
pub(crate) struct WebsiteService {
    /// Domains whose subdomains name buckets. Any other host is itself the name of a bucket.
    pub(crate) domains: Arc<Domains>,
    /// Whether the port has TLS.
    pub(crate) is_secure: bool,
}

/// One request to a site.
struct Visit<'a> {
    pipeline: &'a Pipeline,
    head: &'a Parts,
    context: &'a RequestContext,
    bucket: &'a str,
    key: &'a str,
    origin: Origin<'a>,
    client: Option<Peer>,
}

impl WebsiteService {
    /// Finds the client behind a trusted proxy. Returns the bucket that the host names, and whether the client uses TLS.
    pub(crate) fn identify(&self, pipeline: &Pipeline, head: &mut Parts) -> (Option<String>, bool) {
        let peer = head.extensions.remove::<Peer>().map(|peer| peer.0);
        let (client, is_secure) = pipeline.trusted_proxies.client(peer, self.is_secure, &head.headers);
        if let Some(client) = client {
            head.extensions.insert(Peer(client));
        }
        let host = host(head).unwrap_or_default();
        let bucket = self.domains.bucket(host).or_else(|| self.domains.unconfigured(host));
        (bucket.filter(|bucket| is_bucket_name(bucket)), is_secure)
    }
}

/// Serves a visit that has arrived on the website port of this node, or of a node in another group.
pub(crate) async fn respond(
    pipeline: &Pipeline,
    head: Parts,
    bucket: Option<String>,
    is_secure: bool,
    groups: Option<Box<GroupAccess>>,
) -> Response<CountedBody> {
    let (started, in_flight) = (Instant::now(), pipeline.metrics.request_started());
    let mut context = RequestContext::new(pipeline.ids.draw(), Inbound::new(&head, no_body()));
    context.set_operation("Website");
    let source = head.extensions.get::<Peer>().map(|peer| peer.0);
    (context.groups, context.condition_values.source, context.condition_values.secure) = (groups, source, is_secure);
    let logged = pipeline.access_log.as_ref().map(|log| log.begin(&head, source));
    if logged.is_some() {
        context.enable_logging();
    }
    let mut response = visit(pipeline, &head, &context, bucket).await.unwrap_or_else(|error| {
        context.set_error_code(error.code().as_str());
        let mut page = error_page(&error);
        page.headers_mut()
            .extend(error.headers().and_then(|set| set.get(MISROUTED)).map(|mark| (MISROUTED, mark.clone())));
        page
    });
    if head.method == Method::HEAD {
        *response.body_mut() = Body::empty();
    }
    s3wire::response::identify(response.headers_mut(), context.id);
    let status = response.status();
    response.map(|body| CountedBody::new(body, in_flight, Arc::new(context), status, started, logged))
}

/// The page for a visit that cannot be routed. A strict location looks like a missing site from outside.
pub(crate) fn refusal(error: &S3Error, method: &Method) -> Response<Body> {
    let page =
        if error.status_code() == Some(StatusCode::FORBIDDEN) { error_page(&no_site()) } else { error_page(error) };
    if method == Method::HEAD { page.map(|_| Body::empty()) } else { page }
}

async fn visit(
    pipeline: &Pipeline,
    head: &Parts,
    context: &RequestContext,
    bucket: Option<String>,
) -> S3Result<Response<Body>> {
    if !matches!(head.method, Method::GET | Method::HEAD | Method::OPTIONS) {
        return Err(s3_error!(MethodNotAllowed));
    }
    let bucket = bucket.ok_or_else(no_site)?;
    let path = head.uri.path().strip_prefix('/').ok_or_else(|| s3_error!(InvalidURI))?;
    let key = percent_decode_str(path).decode_utf8().map_err(|_| s3_error!(InvalidURI))?;
    if key.len() > KEY_LEN_MAX {
        return Err(s3_error!(KeyTooLongError));
    }
    context.set_target(&bucket, Some(&key));
    let origin = Origin { scheme: scheme(context.condition_values.secure), host: host(head).unwrap_or_default() };
    let client = head.extensions.get().copied();
    let visit = Visit { pipeline, head, context, bucket: &bucket, key: &key, origin, client };
    let inner = visit.inner_head(&head.method, &key, &[])?;
    if head.method == Method::OPTIONS {
        return pipeline.cors.preflight(&inner).await;
    }
    let mut response = visit.serve().await?;
    pipeline.cors.complete(&pipeline.cors.note(&inner), &head.method, context.bucket(), response.headers_mut());
    Ok(response)
}

impl Visit<'_> {
    /// Reading an object brings the local state up to date. So the configuration is checked afterwards, which saves a round trip.
    async fn serve(&self) -> S3Result<Response<Body>> {
        let pipeline = self.pipeline;
        let assumed = pipeline.s3.website(self.bucket)?;
        match assumed.as_ref().filter(|site| site.redirect(self.origin, self.key, None).is_none()) {
            Some(site) => {
                let response = self.serve_object(site).await;
                if pipeline.s3.website(self.bucket)? == assumed {
                    return response;
                }
            }
            None => reads::catch_up(&pipeline.node, self.bucket, "").await?,
        }
        let site = pipeline.s3.website(self.bucket)?.ok_or_else(no_site)?;
        match site.redirect(self.origin, self.key, None) {
            Some(redirect) => self.redirect(redirect),
            None => self.serve_object(&site).await,
        }
    }

    async fn serve_object(&self, site: &Site) -> S3Result<Response<Body>> {
        let object = site.object(self.key);
        let response = self.read(&self.head.method, &object, &SELECTING).await?;
        let status = response.status();
        if let Some(location) = response.headers().get("x-amz-website-redirect-location") {
            let location = percent_encode(location.as_bytes(), CONTROLS).to_string();
            return redirect_response(StatusCode::MOVED_PERMANENTLY, location);
        }
        if status.is_success() || status == StatusCode::NOT_MODIFIED {
            return Ok(for_browsers(response));
        }
        let is_missing = matches!(status, StatusCode::FORBIDDEN | StatusCode::NOT_FOUND);
        if is_missing && object == self.key {
            let index = site.object(&format!("{}/", self.key));
            if self.read(&Method::HEAD, &index, &[]).await?.status().is_success() {
                return self.redirect(Redirect::to_directory(self.key));
            }
        }
        if let Some(redirect) = site.redirect(self.origin, self.key, Some(status)) {
            return self.redirect(redirect);
        }
        if let Some(document) = site.error_document().filter(|_| is_missing) {
            let mut page = for_browsers(self.read(&self.head.method, document, &[]).await?);
            if page.status() == StatusCode::OK {
                *page.status_mut() = status;
                // These describe the error document, and caches would apply them to the missing page.
                for name in [header::ETAG, header::LAST_MODIFIED, header::CACHE_CONTROL, header::EXPIRES] {
                    page.headers_mut().remove(name);
                }
                return Ok(page);
            }
        }
        let mut page = status_page(status, "");
        for name in [header::CONTENT_RANGE, header::RETRY_AFTER] {
            page.headers_mut().extend(response.headers().get(&name).map(|value| (name.clone(), value.clone())));
        }
        Ok(page)
    }

    /// Reads an object as an anonymous client.
    async fn read(&self, method: &Method, key: &str, passed: &[HeaderName]) -> S3Result<Response<Body>> {
        let pipeline = self.pipeline;
        let head = self.inner_head(method, key, passed)?;
        let (mut response, permission) = if self.is_in_other_shard(key)? {
            Box::pin(self.read_in_other_shard(head, key)).await?
        } else {
            let context = RequestContext::new(self.context.id, Inbound::new(&head, no_body()));
            let (response, context) = Box::pin(pipeline.read(head, context)).await;
            if response.headers().contains_key(MISROUTED) {
                return Err(error::wrong_group());
            }
            let permission = context.permission().ok().filter(|_| response.status() == StatusCode::FORBIDDEN).cloned();
            (response, permission)
        };
        // S3 denies a missing key to clients that may not list. If a policy lets everyone read the key, its absence is no secret.
        if response.status() == StatusCode::FORBIDDEN
            && permission.is_some_and(|permission| pipeline.authorizer.still_grants(&permission))
            && !reads_object_tags(&access::Principal::default(), pipeline.authorizer.rules(self.bucket)?.as_deref())
        {
            *response.status_mut() = StatusCode::NOT_FOUND;
        }
        Ok(response)
    }

    fn is_in_other_shard(&self, key: &str) -> S3Result<bool> {
        if self.context.groups.is_none() {
            return Ok(false);
        }
        let node = &self.pipeline.node;
        let row = node.bucket(self.bucket).map_err(|error| error::read(&error))?;
        let stored = row.as_ref().and_then(|row| access::leading_slash::stored_key(row, key));
        let key = stored.as_deref().unwrap_or(key);
        Ok(row.is_some_and(|row| row.route().is_some_and(|route| route.owner(key) != node.group_id())))
    }

    /// An index or an error document need not be in the shard of the requested path. Also returns the permission for the read.
    async fn read_in_other_shard(&self, head: Parts, key: &str) -> S3Result<(Response<Body>, Option<Permission>)> {
        let mut condition_values = head_condition_values(&head.headers, &RemovedHeaders::default(), None);
        let known = &self.context.condition_values;
        (condition_values.source, condition_values.secure) = (known.source, known.secure);
        let permission =
            Permission { condition_values, ..Permission::default() }.to(Action::GetObject, self.bucket, key);
        // The configuration and the rules are read here, and must be as current as after a local read.
        let caught_up = reads::catch_up(&self.pipeline.node, self.bucket, "");
        let ((), response) =
            tokio::try_join!(caught_up, self.context.call_owner(Request::from_parts(head, Bytes::new())))?;
        Ok((response, Some(permission)))
    }

    /// The head of a path-style request for an object, with only those of the client's headers that are safe to pass on.
    fn inner_head(&self, method: &Method, key: &str, passed: &[HeaderName]) -> S3Result<Parts> {
        let uri = format!("/{}/{}", self.bucket, utf8_percent_encode(key, PATH_ESCAPES));
        let request = Request::builder().method(method).uri(uri).body(()).map_err(|_| s3_error!(InvalidURI))?;
        let (mut head, ()) = request.into_parts();
        for name in DESCRIBING.iter().chain(passed) {
            head.headers.extend(self.head.headers.get_all(name).iter().map(|value| (name.clone(), value.clone())));
        }
        let (client, is_secure) = (self.client.map(|peer| peer.0), self.origin.scheme == scheme(true));
        head.extensions.insert(Forwarded { client, is_secure, allows_administration: false, offer: None });
        if let Some(peer) = self.client {
            head.extensions.insert(peer);
        }
        Ok(head)
    }

    /// A redirect keeps the query of the request, unless its location has a query or a fragment.
    fn redirect(&self, Redirect { status, location }: Redirect) -> S3Result<Response<Body>> {
        match self.head.uri.query().filter(|_| !location.contains(['?', '#'])) {
            Some(query) => redirect_response(status, format!("{location}?{query}")),
            None => redirect_response(status, location),
        }
    }
}

fn no_body() -> RequestBody {
    RequestBody::Buffered(Bytes::new())
}

/// The same error for a missing bucket and for one without a website, so that visitors cannot probe for buckets.
fn no_site() -> S3Error {
    s3_error!(NoSuchWebsiteConfiguration, "The host name does not name a bucket that has a website configuration.")
}

fn redirect_response(status: StatusCode, location: String) -> S3Result<Response<Body>> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    let location = HeaderValue::try_from(location).map_err(|_| s3_error!(InvalidURI))?;
    response.headers_mut().insert(header::LOCATION, location);
    Ok(response)
}

/// Removes the headers that are meant for S3 clients.
fn for_browsers(mut response: Response<Body>) -> Response<Body> {
    let is_for_s3 = |name: &str| {
        name.starts_with("x-entangle-") || (name.starts_with("x-amz-") && !name.starts_with("x-amz-meta-"))
    };
    let kept = response.headers().iter().filter(|(name, _)| !is_for_s3(name.as_str()));
    *response.headers_mut() = kept.map(|(name, value)| (name.clone(), value.clone())).collect::<HeaderMap>();
    response
}

/// Visitors are not told about the state of the cluster, which the messages of server errors describe.
fn error_page(error: &S3Error) -> Response<Body> {
    let status = error.status_code().unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut page = status_page(status, error.message().filter(|_| status.is_client_error()).unwrap_or_default());
    if status == StatusCode::METHOD_NOT_ALLOWED {
        page.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET, HEAD, OPTIONS"));
    }
    page
}

fn status_page(status: StatusCode, detail: &str) -> Response<Body> {
    let text = format!("{status}\n{detail}");
    let len = HeaderValue::from(text.len());
    let mut page = Response::new(Body::from(text));
    *page.status_mut() = status;
    page.headers_mut().insert(header::CONTENT_LENGTH, len);
    page.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    page
}
