//! How the outcome of a write appears in responses: order key, receipt and version ID.

use base64_simd::{Out, STANDARD as BASE64};
use bytes::BytesMut;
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

/// The capacity of a map that holds all headers of the usual response to a write.
pub const RESPONSE_HEADERS: usize = 12;

/// The headers with a write's order key and receipt.
pub fn receipt_headers(order: OrderKey, receipt: Option<&[u8]>) -> HeaderMap {
    let mut headers = HeaderMap::with_capacity(RESPONSE_HEADERS);
    add_receipt_headers(&mut headers, order, receipt, 0);
    headers
}

/// Adds a write's order key and receipt to `headers`. Their values share a buffer, which has `spare_len` more bytes for the values of
/// other headers. Returns that empty rest.
pub fn add_receipt_headers(
    headers: &mut HeaderMap,
    order: OrderKey,
    receipt: Option<&[u8]>,
    spare_len: usize,
) -> BytesMut {
    let mut insert = |name: HeaderName, value: BytesMut| {
        if let Ok(value) = HeaderValue::from_maybe_shared(value.freeze()) {
            headers.insert(name, value);
        }
    };
    let (order_len, receipt_len) = (2 * OrderKey::LEN, BASE64.encoded_length(receipt.map_or(0, <[u8]>::len)));
    let mut values = BytesMut::with_capacity(order_len + receipt_len + spare_len);
    values.resize(order_len + receipt_len, 0);
    hex::encode_to_slice(order.to_bytes(), &mut values[..order_len]).expect("each byte has two digits");
    insert(ORDER_HEADER, values.split_to(order_len));
    if let Some(receipt) = receipt {
        let len = BASE64.encode(receipt, Out::from_slice(&mut values[..])).len();
        insert(RECEIPT_HEADER, values.split_to(len));
    }
    values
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

#[cfg(test)]
mod tests {
    use types::Timestamp;

    use super::*;

    #[test]
    fn the_order_key_and_the_receipt_leave_an_empty_buffer() {
        let order = OrderKey { timestamp: Timestamp(0x18f6_3524_e562_1f91), item: 0xab, ..OrderKey::default() };
        for (receipt, text) in [(None, None), (Some("a"), Some("YQ==")), (Some("abc"), Some("YWJj"))] {
            let mut headers = HeaderMap::new();
            let rest = add_receipt_headers(&mut headers, order, receipt.map(str::as_bytes), 100);
            assert_eq!(headers[ORDER_HEADER], order.to_hex());
            assert_eq!(headers.get(RECEIPT_HEADER).and_then(|value| value.to_str().ok()), text);
            assert!(rest.is_empty() && rest.capacity() >= 100);
            assert_eq!(headers, receipt_headers(order, receipt.map(str::as_bytes)));
        }
    }
}
