//! Small responses whose body is already in memory.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::Full;

use crate::metrics::Metrics;

/// A response with the given status, content type and body.
pub fn plain_response(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// The response to `GET /metrics`.
pub fn metrics_response(metrics: &Metrics) -> Response<Full<Bytes>> {
    match metrics.document() {
        Ok(document) => {
            plain_response(StatusCode::OK, "application/openmetrics-text; version=1.0.0; charset=utf-8", document)
        }
        Err(error) => plain_response(StatusCode::INTERNAL_SERVER_ERROR, "text/plain", error.to_string()),
    }
}
