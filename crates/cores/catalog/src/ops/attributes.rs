//! The ACL and the locks that a new version gets.

use types::attributes::{Attributes, CannedAcl};
use types::{Refusal, Timestamp, kms};

use crate::context::{Run, Stop};
use crate::rows::BucketRow;
use crate::{check, lock, query};

/// The attributes that a new version gets, of those that a client names now.
pub(super) fn named_attributes(run: &Run<'_>, bucket: &BucketRow, given: &Attributes) -> Result<Attributes, Stop> {
    // The member that chose the key may not have known of a change to its registration.
    if let Some(scope) = given.kms_scope() {
        let key = query::kms_key(&run.draft, &scope.name)?;
        let is_registered =
            key.is_some_and(|key| key.service_key == scope.service_key() && kms::covers(&key.buckets, &scope.bucket));
        check::ensure(is_registered, "the KMS key is no longer registered for the bucket")?;
    }
    // An import keeps a retention that has ended.
    if given.imported.is_none() {
        lock::is_ahead(given.retention, run.timestamp)?;
    }
    Ok(of_new(bucket, given, run.timestamp)?)
}

/// The attributes that a new version gets. What a client named when it started an upload may be over by now.
pub(super) fn of_new(bucket: &BucketRow, given: &Attributes, now: Timestamp) -> Result<Attributes, Refusal> {
    let acl = object_acl(given.acl);
    lock::of_new(bucket.lock, Attributes { acl, ..given.clone() }, now)
}

/// Nobody writes to an object itself.
pub(super) fn object_acl(acl: CannedAcl) -> CannedAcl {
    match acl {
        CannedAcl::PublicReadWrite => CannedAcl::PublicRead,
        other => other,
    }
}
