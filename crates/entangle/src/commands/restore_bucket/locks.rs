//! Compares the lock of a version that the target already has with its lock in the backup.

use std::time::{Duration, UNIX_EPOCH};

use catalog::rows::ObjectRow;
use http::Method;
use serde::Deserialize;
use types::attributes::RetentionMode;

use super::listing::Present;
use super::target::{Target, malformed, parse};
use crate::exit::Failure;
use crate::when;

/// Whether the target protects a version at least as well as the backup does.
pub(super) async fn are_kept(
    target: &Target<'_>,
    key: &str,
    row: &ObjectRow,
    present: &Present,
) -> Result<bool, Failure> {
    if row.attributes.legal_hold == Some(true)
        && read(target, key, present, "legal-hold").await?.status.as_deref() != Some("ON")
    {
        return Ok(false);
    }
    let Some(wanted) = row.attributes.retention.filter(|retention| retention.until_ms > when::now_ms()) else {
        return Ok(true);
    };
    let found = read(target, key, present, "retention").await?;
    let Some(until) = found.retain_until_date else { return Ok(false) };
    let until = humantime::parse_rfc3339(&until).map_err(malformed)?;
    let has_mode = wanted.mode != RetentionMode::Compliance || found.mode.as_deref() == Some("COMPLIANCE");
    Ok(has_mode && until >= UNIX_EPOCH + Duration::from_millis(wanted.until_ms))
}

/// A `Retention` or `LegalHold` document.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Lock {
    mode: Option<String>,
    retain_until_date: Option<String>,
    status: Option<String>,
}

async fn read(target: &Target<'_>, key: &str, present: &Present, resource: &str) -> Result<Lock, Failure> {
    let request = target.request(Method::GET, key).query(resource, "");
    match target.send(request.query("versionId", present.id.as_deref().unwrap_or("null"))).await {
        Ok(document) => parse(&document),
        Err(client::Error::Refused(refused)) if refused.status == 404 => Ok(Lock::default()),
        Err(error) => Err(target.remote.failure(&error)),
    }
}
