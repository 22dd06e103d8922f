//! The ACL and the locks that a new version gets.

use types::attributes::{Attributes, CannedAcl};
use types::{Refusal, Timestamp};

use crate::lock;
use crate::rows::BucketRow;

/// The attributes that a new version gets, of those that a client names now.
pub(super) fn named_attributes(bucket: &BucketRow, given: &Attributes, now: Timestamp) -> Result<Attributes, Refusal> {
    // An import keeps a retention that has ended.
    if given.imported.is_none() {
        lock::is_ahead(given.retention, now)?;
    }
    of_new(bucket, given, now)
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
