//! Converts the requests of an import into the types of commands.

use api::import::{self, IMPORT_HEADER, NewVersion};
use api::revivals::RevivingVersion;
use http::HeaderMap;
use s3s::{S3Result, s3_error};
use types::OrderKey;
use types::attributes::{Attributes, Retention, RetentionMode};
use types::import::{Imported, Origin};

use crate::forwarded::Forwarded;
use crate::request::find;

pub use api::import::SOURCE_VERSION_HEADER;

/// The tags, locks and origin that the import header gives a new object; `None` without the header.
pub fn of_headers(headers: &HeaderMap) -> S3Result<Option<Attributes>> {
    let Some(value) = find(headers, IMPORT_HEADER) else { return Ok(None) };
    let json = base64_simd::STANDARD.decode_to_vec(value.as_bytes());
    let json = json.map_err(|_| s3_error!(InvalidArgument, "{IMPORT_HEADER} is not base64."))?;
    let RevivingVersion { mut version, revives, .. } = serde_json::from_slice(&json)
        .map_err(|error| s3_error!(InvalidArgument, "{IMPORT_HEADER} is not a valid version: {error}"))?;
    let given = attributes(core::mem::take(&mut version.attributes));
    Ok(Some(Attributes { imported: Some(Box::new(imported(version, revives)?)), ..given }))
}

/// An import is administration, which a gateway forwards only if it was started to.
pub fn refuse_through_gateway(headers: &HeaderMap, forwarded: Option<&Forwarded>) -> S3Result<()> {
    let is_data_only = forwarded.is_some_and(|forwarded| !forwarded.allows_administration);
    if is_data_only && find(headers, IMPORT_HEADER).is_some() {
        return Err(s3_error!(
            AccessDenied,
            "Import through a member, or start the gateway with --allow-admin and a token that is not data-only."
        ));
    }
    Ok(())
}

/// The origin and the conditions of a new version.
pub fn imported(version: NewVersion, revives: bool) -> S3Result<Imported> {
    let NewVersion { source_version_id, modified_ms, etag, verify_etag, follows, source, .. } = version;
    let origin = Origin { version: source_version_id.filter(|id| id != "null"), modified_ms };
    let follows = follows.as_deref().map(order).transpose()?;
    Ok(Imported { origin, etag, verify_etag, follows, source, revives, ..Imported::default() })
}

/// Tags and locks.
pub fn attributes(given: import::Attributes) -> Attributes {
    let retention = given.retention.map(|retention| Retention {
        mode: if retention.compliance { RetentionMode::Compliance } else { RetentionMode::Governance },
        until_ms: retention.until_ms,
    });
    let tags = given.tags.into_iter().collect();
    Attributes { tags, retention, legal_hold: given.legal_hold, ..Attributes::default() }
}

/// Parses an order key.
pub fn order(text: &str) -> S3Result<OrderKey> {
    OrderKey::from_hex(text).ok_or_else(|| s3_error!(InvalidArgument, "An order key has 56 hex digits."))
}
