//! Object attributes (tags, retention and legal hold): parsed from write headers, changed in place, and returned by reads.

use access::reads;
use catalog::rows::BucketRow;
use http::HeaderMap;
use s3s::dto::{ObjectLockLegalHoldStatus, ObjectLockMode, Timestamp};
use s3s::{S3Result, s3_error};
use s3wire::body::{ALGORITHMS, checksum_name};
use s3wire::outcome::version_selector;
use s3wire::summary::PayloadHash;
use types::attributes::{Attributes, ChangeObject, ObjectChange, Retention, RetentionMode};
use types::command::{VersionSelector, Versioning};
use types::{Op, Outcome};

use crate::call::Call;
use crate::convert::{selector_text, unix_ms};
use crate::state::S3Api;
use crate::storage_class;
use crate::tags::{self, Tags};
use crate::write::unexpected;

/// The Object Lock headers of a write.
pub(crate) struct LockHeaders<'a> {
    pub(crate) mode: Option<&'a ObjectLockMode>,
    pub(crate) retain_until: Option<&'a Timestamp>,
    pub(crate) legal_hold: Option<&'a ObjectLockLegalHoldStatus>,
}

/// The [`LockHeaders`] of a PutObject, CopyObject or CreateMultipartUpload input. All three use the same field names.
macro_rules! lock_headers {
    ($input:expr) => {
        $crate::attributes::LockHeaders {
            mode: $input.object_lock_mode.as_ref(),
            retain_until: $input.object_lock_retain_until_date.as_ref(),
            legal_hold: $input.object_lock_legal_hold_status.as_ref(),
        }
    };
}
pub(crate) use lock_headers;

/// The attributes of a new object.
pub(crate) fn of_write(tags: Tags, locks: &LockHeaders<'_>) -> S3Result<Attributes> {
    let retention = match (locks.mode, locks.retain_until) {
        (None, None) => None,
        (Some(mode), Some(until)) => {
            let mode =
                mode_of(mode.as_str()).ok_or_else(|| s3_error!(InvalidArgument, "Unknown wormMode directive."))?;
            Some(Retention { mode, until_ms: unix_ms(until) })
        }
        _ => {
            return Err(s3_error!(
                InvalidArgument,
                "x-amz-object-lock-retain-until-date and x-amz-object-lock-mode must both be supplied"
            ));
        }
    };
    let legal_hold = match locks.legal_hold.map(ObjectLockLegalHoldStatus::as_str) {
        None => None,
        Some(ObjectLockLegalHoldStatus::ON) => Some(true),
        Some(ObjectLockLegalHoldStatus::OFF) => Some(false),
        Some(_) => return Err(s3_error!(InvalidArgument, "Legal Hold must be either of 'ON' or 'OFF'")),
    };
    Ok(Attributes { tags, retention, legal_hold, ..Attributes::default() })
}

/// Parses a retention mode.
pub(crate) fn mode_of(text: &str) -> Option<RetentionMode> {
    match text {
        ObjectLockMode::GOVERNANCE => Some(RetentionMode::Governance),
        ObjectLockMode::COMPLIANCE => Some(RetentionMode::Compliance),
        _ => None,
    }
}

/// The inverse of [`mode_of`].
pub(crate) fn mode_text(mode: RetentionMode) -> &'static str {
    match mode {
        RetentionMode::Governance => ObjectLockMode::GOVERNANCE,
        RetentionMode::Compliance => ObjectLockMode::COMPLIANCE,
    }
}

/// Whether a new object needs a checksum because it will be locked, by its own attributes or by the bucket's default retention. An
/// import is checked against the source's ETag instead.
pub(crate) fn locks(attributes: &Attributes, bucket: &BucketRow) -> bool {
    if attributes.imported.is_some() {
        return false;
    }
    let by_default = bucket.lock.is_some_and(|rule| rule.default.is_some());
    attributes.retention.is_some() || attributes.legal_hold.is_some() || by_default
}

/// As in AWS, a body that will be locked needs a checksum, because a corrupted upload could not be deleted. As in MinIO, the SHA-256
/// of a signature counts too. `what` names the operation in the error message.
pub(crate) fn expect_checksum(call: &Call, what: &str) -> S3Result<()> {
    let has = |name: &str| call.headers.get(name).is_some_and(|value| !value.is_empty());
    let named = ALGORITHMS.into_iter().map(checksum_name).chain(["content-md5", "x-amz-trailer"]).any(has);
    let is_hashed = match &call.context.summary.payload {
        PayloadHash::Sha256(_) => true,
        PayloadHash::Chunked(chunking) => chunking.signed.is_some(),
        PayloadHash::Unsigned => false,
    };
    if named || is_hashed {
        return Ok(());
    }
    Err(s3_error!(
        InvalidRequest,
        "Content-MD5 OR x-amz-checksum- HTTP header is required for {what} requests with Object Lock parameters"
    ))
}

pub(crate) fn hold_status(hold: bool) -> ObjectLockLegalHoldStatus {
    ObjectLockLegalHoldStatus::from_static(if hold {
        ObjectLockLegalHoldStatus::ON
    } else {
        ObjectLockLegalHoldStatus::OFF
    })
}

impl S3Api {
    /// Adds the ACL and the storage class that a write asks for to the attributes of its object. An import brings its own tags and locks.
    pub(crate) fn attributes(&self, call: &mut Call, given: Attributes) -> S3Result<Attributes> {
        let storage_class = storage_class::of_headers(&call.headers)?;
        let imported = s3wire::import::of_headers(&call.headers)?;
        call.is_import = imported.is_some();
        let given = imported.unwrap_or(given);
        Ok(Attributes { acl: self.object_acl(call.take_acl()), storage_class, ..given })
    }

    /// Changes an attribute of an existing object version. Returns the version ID for the response, and the receipt headers.
    pub(crate) async fn change_object(
        &self,
        call: &Call,
        (bucket, key, version): (String, String, Option<String>),
        change: ObjectChange,
    ) -> S3Result<(Option<String>, HeaderMap)> {
        let selector = version_selector(version.as_deref())?;
        let op = ChangeObject { bucket: bucket.clone(), key, version: selector, change };
        let (outcome, headers) = self.write(call, Op::ChangeObject(op)).await?;
        let Outcome::Changed(changed) = outcome else { return Err(unexpected(&outcome)) };
        // As with reads, a bucket that was never versioned returns a version ID only if the request named one.
        let is_shown = selector.is_some()
            || changed != VersionSelector::Null
            || reads::expect_bucket(&self.node, &bucket).await?.versioning != Versioning::Off;
        Ok((is_shown.then(|| selector_text(changed)), headers))
    }
}

/// The tags that a write names in `x-amz-tagging`.
pub(crate) fn named_tags(header: Option<&String>) -> S3Result<Tags> {
    tags::of_header(header.map(String::as_str))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn locks(mode: Option<&str>, until: Option<&str>, hold: Option<&str>) -> Result<Attributes, String> {
        let mode = mode.map(|mode| ObjectLockMode::from(mode.to_owned()));
        let until = until.map(|until| Timestamp::parse(s3s::dto::TimestampFormat::DateTime, until).unwrap());
        let hold = hold.map(|hold| ObjectLockLegalHoldStatus::from(hold.to_owned()));
        let headers = LockHeaders { mode: mode.as_ref(), retain_until: until.as_ref(), legal_hold: hold.as_ref() };
        of_write(Vec::new(), &headers).map_err(|error| error.code().as_str().to_owned())
    }

    #[test]
    fn locks_in_headers() {
        let date = Some("2030-01-01T00:00:00Z");
        let retention = Retention { mode: RetentionMode::Compliance, until_ms: 1_893_456_000_000 };
        let given = locks(Some("COMPLIANCE"), date, Some("OFF")).unwrap();
        assert_eq!((given.retention, given.legal_hold), (Some(retention), Some(false)));
        assert_eq!(locks(None, None, None), Ok(Attributes::default()));
        for (mode, until, hold) in [
            (Some("COMPLIANCE"), None, None),
            (None, date, None),
            (Some("compliance"), date, None),
            (None, None, Some("on")),
        ] {
            assert_eq!(locks(mode, until, hold), Err("InvalidArgument".to_owned()), "{mode:?} {until:?} {hold:?}");
        }
    }
}
