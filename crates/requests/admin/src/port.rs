//! The admin port. Health, readiness, metrics, status and the CA's certificate are read-only and need no sign-in; the console is in `console/`.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use node::Node;
use serving::{Metrics, PrivateCa, metrics_response, plain_response};

use crate::console::{self, Console};
use crate::status::{self, LinksReport};

/// The service of the admin port.
#[derive(Clone)]
pub struct AdminService {
    /// `None` while the start waits for the key service.
    running: Option<(Node, Arc<Metrics>)>,
    links: Option<LinksReport>,
    console: Option<Arc<Console>>,
    ca: Option<Arc<PrivateCa>>,
}

impl AdminService {
    /// Without `console`, the port serves only health, metrics and status.
    pub fn new(node: Node, metrics: Arc<Metrics>, links: Option<LinksReport>, console: Option<Console>) -> Self {
        Self { running: Some((node, metrics)), links, console: console.map(Arc::new), ca: None }
    }

    /// Serves the certificate of the private CA, if the node has one.
    #[must_use]
    pub fn with_ca(self, ca: Option<Arc<PrivateCa>>) -> Self {
        Self { ca, ..self }
    }

    /// For a node that waits for its key service: it is alive, and not ready.
    #[must_use]
    pub fn waiting() -> Self {
        Self { running: None, links: None, console: None, ca: None }
    }

    fn respond(&self, method: &Method, path: &str) -> Response<Full<Bytes>> {
        if *method != Method::GET && *method != Method::HEAD {
            return plain_response(StatusCode::METHOD_NOT_ALLOWED, "text/plain", "The admin port is read-only.\n");
        }
        if path == "/healthz" {
            return plain_response(StatusCode::OK, "text/plain", "ok\n");
        }
        let Some((node, metrics)) = &self.running else {
            let reason = "waiting for the key service to open the keys directory; the log says why\n";
            return plain_response(StatusCode::SERVICE_UNAVAILABLE, "text/plain", reason);
        };
        match path {
            "/readyz" => match node.ready() {
                Ok(()) => plain_response(StatusCode::OK, "text/plain", "ready\n"),
                Err(error) => plain_response(StatusCode::SERVICE_UNAVAILABLE, "text/plain", format!("{error}\n")),
            },
            "/status" => match serde_json::to_vec_pretty(&status::of(node, self.links.as_ref())) {
                Ok(status) => plain_response(StatusCode::OK, "application/json", status),
                Err(error) => plain_response(StatusCode::INTERNAL_SERVER_ERROR, "text/plain", error.to_string()),
            },
            "/metrics" => metrics_response(metrics),
            "/ca.pem" => match &self.ca {
                Some(ca) => plain_response(StatusCode::OK, "application/x-pem-file", ca.pem()),
                None => plain_response(StatusCode::NOT_FOUND, "text/plain", "This node does not use the private CA.\n"),
            },
            _ if self.console.is_some() => plain_response(
                StatusCode::NOT_FOUND,
                "text/plain",
                "There are /console, /healthz, /readyz, /metrics and /status.\n",
            ),
            _ => plain_response(
                StatusCode::NOT_FOUND,
                "text/plain",
                "There are /healthz, /readyz, /metrics and /status.\n",
            ),
        }
    }
}

impl hyper::service::Service<Request<Incoming>> for AdminService {
    type Response = Response<Either<Full<Bytes>, s3s::Body>>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let response = match self.console.clone() {
            Some(console) if Console::serves(request.uri().path()) => {
                return Box::pin(async move { Ok(console.respond(request).await.map(Either::Right)) });
            }
            Some(_) if is_browser_at_root(&request) => {
                let mut redirect = plain_response(StatusCode::FOUND, "text/plain", "");
                redirect.headers_mut().insert(header::LOCATION, HeaderValue::from_static(console::ROOT));
                redirect
            }
            _ => self.respond(request.method(), request.uri().path()),
        };
        Box::pin(std::future::ready(Ok(response.map(Either::Left))))
    }
}

fn is_browser_at_root(request: &Request<Incoming>) -> bool {
    let accepts_html =
        request.headers().get(header::ACCEPT).is_some_and(|types| types.as_bytes().starts_with(b"text/html"));
    request.method() == Method::GET && request.uri().path() == "/" && accepts_html
}
