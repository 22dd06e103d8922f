//! The headers, tags and locks with which a write recreates a version.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use api::import::{Attributes, Retention};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use catalog::rows::{ObjectRow, PartRow};
use client::Error;
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use types::attributes::{RetentionMode, StorageClass};
use types::object::{Checksum, ChecksumKind};

const DAY_MS: u64 = 86_400_000;
/// A retention that ends sooner might be in the past when a plain write arrives, and the write would be refused.
const RETENTION_MS_MIN: u64 = 60_000;

/// The locks that restored versions get.
#[derive(Clone, Copy)]
pub(super) struct Locks {
    /// Those of the backup.
    pub(super) are_kept: bool,
    /// The target's default retention, which the cluster does not apply to imports: whether it is in compliance mode, and its days.
    pub(super) default: Option<(bool, u64)>,
}

pub(super) fn tags_and_locks(row: &ObjectRow, locks: Locks) -> Attributes {
    let default = locks.default.map(|(compliance, days)| Retention { compliance, until_ms: now_ms() + days * DAY_MS });
    Attributes {
        tags: row.attributes.tags.iter().cloned().collect(),
        retention: active_retention(row).filter(|_| locks.are_kept).or(default),
        legal_hold: row.attributes.legal_hold.filter(|_| locks.are_kept),
    }
}

/// Whether a version of the target is protected at least as well as the row.
pub(super) fn has_locks_of(row: &ObjectRow, found: &Attributes) -> bool {
    let is_retained = |wanted: Retention| {
        found.retention.is_some_and(|has| has.until_ms >= wanted.until_ms && (has.compliance || !wanted.compliance))
    };
    (row.attributes.legal_hold != Some(true) || found.legal_hold == Some(true))
        && active_retention(row).is_none_or(is_retained)
}

pub(super) fn now_ms() -> u64 {
    unix_ms(SystemTime::now())
}

pub(super) fn unix_ms(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |elapsed| u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX))
}

/// The tags and locks of a plain write.
pub(super) fn of_attributes(Attributes { tags, retention, legal_hold }: &Attributes) -> Result<HeaderMap, Error> {
    let encode = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
    let tags: Vec<_> = tags.iter().map(|(key, value)| format!("{}={}", encode(key), encode(value))).collect();
    let mode = |retention: Retention| if retention.compliance { "COMPLIANCE" } else { "GOVERNANCE" }.to_owned();
    let until = |retention: Retention| {
        let since_epoch = Duration::from_millis(retention.until_ms.max(now_ms() + RETENTION_MS_MIN));
        humantime::format_rfc3339_millis(UNIX_EPOCH + since_epoch).to_string()
    };
    let headers = [
        ("x-amz-tagging", (!tags.is_empty()).then(|| tags.join("&"))),
        ("x-amz-object-lock-mode", retention.map(mode)),
        ("x-amz-object-lock-retain-until-date", retention.map(until)),
        ("x-amz-object-lock-legal-hold", legal_hold.map(|is_on| if is_on { "ON" } else { "OFF" }.to_owned())),
    ];
    to_map(headers.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))))
}

/// Lets a plain write succeed only while the key's current object has this ETag, or there is none.
pub(super) fn condition(etag: Option<&str>) -> Result<HeaderMap, Error> {
    let (name, value) = etag.map_or(("if-none-match", "*".to_owned()), |etag| ("if-match", format!("\"{etag}\"")));
    to_map(std::iter::once((name.to_owned(), value)))
}

/// Metadata, storage class and encryption. ACLs are left out.
pub(super) fn of_version(row: &ObjectRow) -> Result<HeaderMap, Error> {
    let (metadata, attributes) = (&row.metadata, &row.attributes);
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
        ("x-amz-storage-class", storage_class(attributes.storage_class).map(str::to_owned)),
        ("x-amz-server-side-encryption", row.encrypted.then(|| kms.map_or("AES256", |_| "aws:kms").to_owned())),
        ("x-amz-server-side-encryption-aws-kms-key-id", kms.map(|scope| scope.name.clone())),
        ("x-amz-server-side-encryption-context", context),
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

pub(super) fn active_retention(row: &ObjectRow) -> Option<Retention> {
    let retention = row.attributes.retention.filter(|retention| retention.until_ms > now_ms())?;
    Some(Retention { compliance: retention.mode == RetentionMode::Compliance, until_ms: retention.until_ms })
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
