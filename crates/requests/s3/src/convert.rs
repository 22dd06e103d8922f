//! Conversions between the types of s3s and those of the catalog.

use std::time::{Duration, SystemTime};

use s3s::dto::{ETag, Timestamp};
use s3s::{S3Result, s3_error};
use types::OrderKey;
use types::command::VersionSelector;

/// The URL scheme that a client used.
pub fn scheme(is_secure: bool) -> &'static str {
    if is_secure { "https" } else { "http" }
}

/// Parses an upload ID. A malformed ID gives `NoSuchUpload`.
pub(crate) fn upload_id(text: &str) -> S3Result<OrderKey> {
    OrderKey::from_hex(text).ok_or_else(|| s3_error!(NoSuchUpload))
}

/// Converts Unix milliseconds.
pub(crate) fn timestamp(unix_ms: u64) -> Timestamp {
    Timestamp::from(SystemTime::UNIX_EPOCH + Duration::from_millis(unix_ms))
}

/// Milliseconds since the Unix epoch; times before it count as the epoch.
pub(crate) fn unix_ms(timestamp: &Timestamp) -> u64 {
    let at = time::OffsetDateTime::from(timestamp.clone());
    u64::try_from(at.unix_timestamp_nanos() / 1_000_000).unwrap_or(0)
}

pub(crate) fn etag(value: impl Into<String>) -> ETag {
    ETag::Strong(value.into())
}

pub(crate) fn len_i64(len: u64) -> i64 {
    i64::try_from(len).unwrap_or(i64::MAX)
}

/// A version ID as clients write it.
pub(crate) fn selector_text(selector: VersionSelector) -> String {
    match selector {
        VersionSelector::Null => "null".to_owned(),
        VersionSelector::Id(order) => OrderKey::to_hex(order),
    }
}
