//! MinIO's health probes on the S3 port, which existing deployments and `mc ready` use.

use http::header::AUTHORIZATION;
use http::request::Parts;
use http::{Response, StatusCode};
use node::Node;
use s3s::Body;
use s3wire::request::{Address, Query};

/// Responds if the request is a probe. Probes are unsigned, so signed requests still reach a bucket named `minio`.
pub(crate) fn probe(node: &Node, head: &Parts, address: &Address, query: &Query) -> Option<Response<Body>> {
    let name = head.uri.path().strip_prefix("/minio/health/")?;
    let is_signed = head.headers.contains_key(AUTHORIZATION)
        || query.get("X-Amz-Signature").is_some()
        || query.get("Signature").is_some();
    if !head.method.is_safe() || is_signed || address.host_bucket.is_some() {
        return None;
    }
    let is_healthy = match name {
        "live" => true,
        "ready" | "cluster" | "cluster/read" => node.ready().is_ok(),
        _ => return None,
    };
    let mut response = Response::new(Body::empty());
    *response.status_mut() = if is_healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    Some(response)
}
