//! The admin port. Health, readiness, metrics and status are read-only and need no sign-in; the console is in [`crate::console`].

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use node::Node;

use crate::config::{LinksReport, Status};
use crate::console::{self, Console};
use crate::metrics::Metrics;

/// The service of the admin port.
#[derive(Clone)]
pub(super) struct Admin {
    node: Node,
    metrics: Arc<Metrics>,
    links: Option<LinksReport>,
    console: Option<Arc<Console>>,
}

impl Admin {
    pub(super) fn new(node: Node, metrics: Arc<Metrics>, links: Option<LinksReport>, console: Option<Console>) -> Self {
        Self { node, metrics, links, console: console.map(Arc::new) }
    }

    fn answer(&self, method: &Method, path: &str) -> Response<Full<Bytes>> {
        if *method != Method::GET && *method != Method::HEAD {
            return answer(StatusCode::METHOD_NOT_ALLOWED, "text/plain", "The admin port is read-only.\n");
        }
        match path {
            "/healthz" => answer(StatusCode::OK, "text/plain", "ok\n"),
            "/readyz" => match self.node.ready() {
                Ok(()) => answer(StatusCode::OK, "text/plain", "ready\n"),
                Err(error) => answer(StatusCode::SERVICE_UNAVAILABLE, "text/plain", format!("{error}\n")),
            },
            "/status" => match serde_json::to_vec_pretty(&Status::of(&self.node, self.links.as_ref())) {
                Ok(status) => answer(StatusCode::OK, "application/json", status),
                Err(error) => answer(StatusCode::INTERNAL_SERVER_ERROR, "text/plain", error.to_string()),
            },
            "/metrics" => metrics_response(&self.metrics),
            _ if self.console.is_some() => answer(
                StatusCode::NOT_FOUND,
                "text/plain",
                "There are /console, /healthz, /readyz, /metrics and /status.\n",
            ),
            _ => answer(StatusCode::NOT_FOUND, "text/plain", "There are /healthz, /readyz, /metrics and /status.\n"),
        }
    }
}

pub(crate) fn metrics_response(metrics: &Metrics) -> Response<Full<Bytes>> {
    match metrics.document() {
        Ok(document) => answer(StatusCode::OK, "application/openmetrics-text; version=1.0.0; charset=utf-8", document),
        Err(error) => answer(StatusCode::INTERNAL_SERVER_ERROR, "text/plain", error.to_string()),
    }
}

pub(crate) fn answer(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

impl hyper::service::Service<Request<Incoming>> for Admin {
    type Response = Response<Either<Full<Bytes>, s3s::Body>>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let response = match self.console.clone() {
            Some(console) if Console::serves(request.uri().path()) => {
                return Box::pin(async move { Ok(console.respond(request).await.map(Either::Right)) });
            }
            Some(_) if is_browser_at_root(&request) => {
                let mut redirect = answer(StatusCode::FOUND, "text/plain", "");
                redirect.headers_mut().insert(header::LOCATION, HeaderValue::from_static(console::ROOT));
                redirect
            }
            _ => self.answer(request.method(), request.uri().path()),
        };
        Box::pin(std::future::ready(Ok(response.map(Either::Left))))
    }
}

fn is_browser_at_root(request: &Request<Incoming>) -> bool {
    let accepts_html =
        request.headers().get(header::ACCEPT).is_some_and(|types| types.as_bytes().starts_with(b"text/html"));
    request.method() == Method::GET && request.uri().path() == "/" && accepts_html
}
