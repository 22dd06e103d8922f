//! The headers with which a write recreates a version.

use std::time::{Duration, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use catalog::rows::{ObjectRow, PartRow};
use client::Error;
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use types::attributes::{RetentionMode, StorageClass};
use types::object::{Checksum, ChecksumKind};

use crate::when;

/// A retention that ends sooner might be in the past when the write arrives, and the write would be refused.
const RETENTION_MS_MIN: u64 = 60_000;

/// Metadata, tags, storage class, encryption and, if wanted, locks. ACLs are left out.
pub(super) fn of_version(row: &ObjectRow, keeps_locks: bool) -> Result<HeaderMap, Error> {
    let (metadata, attributes) = (&row.metadata, &row.attributes);
    let encode = |text| utf8_percent_encode(text, NON_ALPHANUMERIC);
    let tags: Vec<_> =
        attributes.tags.iter().map(|(key, value)| format!("{}={}", encode(key), encode(value))).collect();
    let retention = attributes.retention.filter(|retention| keeps_locks && retention.until_ms > when::now_ms());
    let until = |until_ms: u64| UNIX_EPOCH + Duration::from_millis(until_ms.max(when::now_ms() + RETENTION_MS_MIN));
    let mode = |mode| if mode == RetentionMode::Compliance { "COMPLIANCE" } else { "GOVERNANCE" }.to_owned();
    let hold = attributes.legal_hold.filter(|_| keeps_locks);
    let kms = attributes.kms_scope();
    let context = kms
        .filter(|scope| !scope.context.is_empty())
        .map(|scope| BASE64.encode(scope.context.iter().cloned().collect::<serde_json::Value>().to_string()));
    let standard = [
        ("content-type", metadata.content_type.clone()),
        ("content-encoding", metadata.content_encoding.clone()),
        ("content-disposition", metadata.content_disposition.clone()),
        ("content-language", metadata.content_language.clone()),
        ("cache-control", metadata.cache_control.clone()),
        ("expires", metadata.expires.clone()),
        ("x-amz-website-redirect-location", metadata.website_redirect.clone()),
        ("x-amz-tagging", (!tags.is_empty()).then(|| tags.join("&"))),
        ("x-amz-storage-class", storage_class(attributes.storage_class).map(str::to_owned)),
        ("x-amz-server-side-encryption", row.encrypted.then(|| kms.map_or("AES256", |_| "aws:kms").to_owned())),
        ("x-amz-server-side-encryption-aws-kms-key-id", kms.map(|scope| scope.name.clone())),
        ("x-amz-server-side-encryption-context", context),
        ("x-amz-object-lock-mode", retention.map(|retention| mode(retention.mode))),
        (
            "x-amz-object-lock-retain-until-date",
            retention.map(|retention| humantime::format_rfc3339_millis(until(retention.until_ms)).to_string()),
        ),
        ("x-amz-object-lock-legal-hold", hold.map(|is_on| if is_on { "ON" } else { "OFF" }.to_owned())),
    ];
    let standard = standard.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
    let user = metadata.user.iter().map(|(name, value)| (format!("x-amz-meta-{name}"), encoded_word(name, value)));
    to_map(standard.chain(user))
}

/// The digests with which the node checks a body, and from which the version gets its checksum.
pub(super) fn of_body(part: &PartRow) -> Result<HeaderMap, Error> {
    let checksum = part.checksum.iter().filter(|checksum| checksum.kind == ChecksumKind::FullObject).map(|checksum| {
        (format!("x-amz-checksum-{}", checksum.algorithm.name().to_ascii_lowercase()), BASE64.encode(&checksum.value))
    });
    to_map(checksum.chain([("content-md5".to_owned(), BASE64.encode(part.md5))]))
}

/// Asks a multipart upload for a checksum.
pub(super) fn of_upload(checksum: &Checksum) -> Result<HeaderMap, Error> {
    let kind = if checksum.kind == ChecksumKind::Composite { "COMPOSITE" } else { "FULL_OBJECT" };
    let headers = [("x-amz-checksum-algorithm", checksum.algorithm.name()), ("x-amz-checksum-type", kind)];
    to_map(headers.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())))
}

/// Lets a write succeed only while the key's current version has this ETag, or there is none.
pub(super) fn condition(etag: Option<&str>) -> Result<HeaderMap, Error> {
    let (name, value) = etag.map_or(("if-none-match", "*"), |etag| ("if-match", etag));
    to_map([(name.to_owned(), value.to_owned())].into_iter())
}

fn to_map(headers: impl Iterator<Item = (String, String)>) -> Result<HeaderMap, Error> {
    let parse = |(name, value): (String, String)| {
        let header = HeaderName::try_from(&name).ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok());
        header.ok_or_else(|| Error::Malformed(format!("its header {name:?} has invalid characters")))
    };
    headers.map(parse).collect()
}

/// User metadata as an RFC 2047 word, unless it reaches the node unchanged without that.
fn encoded_word(name: &str, value: &str) -> String {
    let is_plain = value.bytes().all(|byte| (b' '..=b'~').contains(&byte)) && value.trim() == value;
    // Sent as plain text, this entry would ask the node to unpack the object.
    if is_plain && !value.starts_with("=?") && name != "snowball-auto-extract" {
        value.to_owned()
    } else {
        format!("=?UTF-8?B?{}?=", BASE64.encode(value))
    }
}

fn storage_class(class: StorageClass) -> Option<&'static str> {
    match class {
        StorageClass::Standard => None,
        StorageClass::ReducedRedundancy => Some("REDUCED_REDUNDANCY"),
        StorageClass::StandardIa => Some("STANDARD_IA"),
        StorageClass::OnezoneIa => Some("ONEZONE_IA"),
        StorageClass::IntelligentTiering => Some("INTELLIGENT_TIERING"),
        StorageClass::GlacierIr => Some("GLACIER_IR"),
    }
}
