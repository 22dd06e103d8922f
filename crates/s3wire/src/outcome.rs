//! How the outcome of a write appears in responses: order key, receipt and version ID.

use http::{HeaderMap, HeaderName, HeaderValue};
use s3s::{S3Result, s3_error};
use types::OrderKey;
use types::command::VersionSelector;

use crate::error_fields::ErrorFields as _;
use crate::old_versions;

/// Base64 of the commit receipt.
const RECEIPT_HEADER: HeaderName = HeaderName::from_static("x-entangle-receipt");

/// The order key of the write, in hex. Reads of the written object return it too.
pub const ORDER_HEADER: HeaderName = HeaderName::from_static("x-entangle-order");

/// The headers with a write's order key and receipt.
pub fn receipt_headers(order: OrderKey, receipt: Option<&[u8]>) -> HeaderMap {
    /// The map becomes that of the response, so it gets capacity for all its headers.
    const RESPONSE_HEADERS: usize = 12;
    let mut headers = HeaderMap::with_capacity(RESPONSE_HEADERS);
    if let Ok(value) = HeaderValue::try_from(order.to_hex()) {
        headers.insert(ORDER_HEADER, value);
    }
    if let Some(receipt) = receipt
        && let Ok(receipt) = HeaderValue::try_from(base64_simd::STANDARD.encode_to_string(receipt))
    {
        headers.insert(RECEIPT_HEADER, receipt);
    }
    headers
}

/// Parses a `versionId`. One of another store names no version until `access::old_versions` has replaced it.
pub fn version_selector(text: Option<&str>) -> S3Result<Option<VersionSelector>> {
    match text {
        None => Ok(None),
        Some("") => Err(s3_error!(InvalidArgument, "Version id cannot be the empty string").argument("versionId", "")),
        Some("null") => Ok(Some(VersionSelector::Null)),
        Some(text) => match old_versions::parse(text) {
            Some(order) => Ok(Some(VersionSelector::Id(order))),
            None => Err(s3_error!(InvalidArgument, "Invalid version id specified").argument("versionId", text)),
        },
    }
}

/// The version id of a write, as headers show it.
pub fn version_text(version: Option<OrderKey>, null_version: bool) -> Option<String> {
    version.map(OrderKey::to_hex).or_else(|| null_version.then(|| "null".to_owned()))
}
