//! What nodes and gateways share to route requests in a cluster of several groups (`docs/internals/formats/gateway.md`).

mod addressed;
mod response;
mod streams;

pub use addressed::Addressed;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode};
use minicbor::{Decode, Encode};
use percent_encoding::{percent_decode_str, utf8_percent_encode};
pub use response::{decode, decode_response, expect_success, interrupted, read_response};
use s3s::{S3Error, S3Result, s3_error};
pub use streams::{Framing, merge};
use types::GroupId;
use types::groups::Route;

use crate::error;
pub use crate::error::{MISROUTED, wrong_group};
use crate::forwarded::Forwarded;
use crate::request::QUERY_ESCAPES;

/// Names the group that serves a native request, by name or number.
pub const GROUP_HEADER: HeaderName = HeaderName::from_static("x-entangle-group");
/// Names the member of that group, by replica number.
pub const MEMBER_HEADER: HeaderName = HeaderName::from_static("x-entangle-member");

/// Carries a [`Hint`] to a gateway.
pub const ROUTE: HeaderName = HeaderName::from_static("entangle-route");
/// Takes the place of a signature in a request between nodes.
pub const CALLER: HeaderName = HeaderName::from_static("entangle-caller");
/// Marks a request between nodes as one that has arrived on a website port, and names its bucket.
pub const WEBSITE: HeaderName = HeaderName::from_static("entangle-website");

/// The prefix of the paths that only nodes can call.
pub const INTERNAL_PREFIX: &str = "/_entangle/group/";

/// What a member tells a gateway after it has passed one of the gateway's requests on to another group.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Hint {
    /// The bucket of the request.
    #[n(0)]
    pub bucket: String,
    /// Its route.
    #[n(1)]
    pub route: Route,
    /// The member's group.
    #[n(2)]
    pub group: GroupId,
    /// The region that the request counts as coming from.
    #[n(3)]
    pub origin: String,
    /// The member's domains for virtual-hosted buckets.
    #[n(4)]
    pub domains: Vec<String>,
}

/// What a gateway that learns routes, or a node, adds to its `entangle-forwarded` header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin<T = String> {
    /// The gateway is connected to its own group, and counts as being in the member's region.
    Member,
    /// The region in which the request has entered the cluster.
    Region(T),
}

/// The error for a name or number that no group has.
pub fn no_such_group() -> S3Error {
    error::custom("NoSuchGroup", StatusCode::NOT_FOUND, "There is no such group; `entangle group list` shows them.")
}

/// Whether a native request changes what the root orders for the whole cluster. The root serves such a request whatever group it
/// names, because only the root has all the rules that apply to it. `route` is the path after `/_entangle/v1/`.
#[must_use]
pub fn is_root_write(method: &Method, route: &str) -> bool {
    let (name, rest) = route.split_once('/').unwrap_or((route, ""));
    match name {
        _ if method.is_safe() => false,
        "keys" | "roles" | "kms-keys" | "strict" | "rotation" | "last-backup" | "moves" | "locations" => true,
        "quotas" | "inline-limits" | "leading-slashes" | "backup-schedule" => true,
        "tokens" => method == Method::DELETE,
        // The root passes these two on to the group whose copy they concern.
        "groups" => !matches!(rest.split_once('/'), Some((_, "adopt" | "purge"))),
        _ => false,
    }
}

/// The header `entangle-forwarded` with a further word, which older members ignore.
pub fn with_origin(forwarded: Forwarded, origin: &Origin<&str>) -> HeaderValue {
    match origin {
        Origin::Member => forwarded.to_header_with(" from=?"),
        Origin::Region(region) => {
            forwarded.to_header_with(format_args!(" from={}", utf8_percent_encode(region, QUERY_ESCAPES)))
        }
    }
}

/// The inverse of [`with_origin`].
pub fn origin_of(forwarded: &HeaderValue) -> Option<Origin> {
    Some(match forwarded.to_str().ok()?.rsplit_once(" from=")?.1 {
        "?" => Origin::Member,
        region => Origin::Region(percent_decode_str(region).decode_utf8_lossy().into_owned()),
    })
}

/// A call that only nodes can make. `target` is its name, and possibly a query.
pub fn internal_request(
    method: Method,
    target: &str,
    headers: &HeaderMap,
    arguments: &impl Encode<()>,
) -> S3Result<Request<Bytes>> {
    let request = Request::builder().method(method).uri(format!("{INTERNAL_PREFIX}{target}"));
    let mut request = request.body(Bytes::from(encode(arguments))).map_err(|_| s3_error!(InvalidURI))?;
    request.headers_mut().clone_from(headers);
    Ok(request)
}

/// The headers that have one of these names.
pub fn select(headers: &HeaderMap, names: &[&str]) -> HeaderMap {
    let selected = headers.iter().filter(|(name, _)| names.contains(&name.as_str()));
    selected.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Encodes a value as CBOR.
pub fn encode(value: &impl Encode<()>) -> Vec<u8> {
    minicbor::to_vec(value).expect("encoding into a vector cannot fail")
}

/// A value as a header: CBOR in Base64.
pub fn to_header(value: &impl Encode<()>) -> HeaderValue {
    let text = base64_simd::STANDARD.encode_to_string(encode(value));
    HeaderValue::try_from(text).expect("Base64 is valid in a header")
}

/// The inverse of [`to_header`].
pub fn of_header<T: for<'a> Decode<'a, ()>>(value: &HeaderValue) -> Option<T> {
    minicbor::decode(&base64_simd::STANDARD.decode_to_vec(value.as_bytes()).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delegation::Offer;

    #[test]
    fn the_origin_does_not_change_what_older_members_read() {
        for offer in [None, Some(Offer { id: [7; 16], has_vaults: true, reports_signatures: false })] {
            let forwarded = Forwarded { client: None, is_secure: true, allows_administration: false, offer };
            let header = with_origin(forwarded, &Origin::Region("Zürich 1"));
            assert_eq!(Forwarded::of_header(Some(&header)), forwarded);
            assert_eq!(origin_of(&header), Some(Origin::Region("Zürich 1".to_owned())));
            assert_eq!(origin_of(&with_origin(forwarded, &Origin::Member)), Some(Origin::Member));
            assert_eq!(origin_of(&forwarded.to_header()), None);
        }
    }
}
