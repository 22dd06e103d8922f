//! What a bucket's rules leave open to anonymous clients, for the people who look after it. Requests are decided elsewhere.

use types::attributes::CannedAcl;

use crate::action::Action;
use crate::rules::Rules;

/// What anonymous clients may do with at least some objects of a bucket. In doubt a bucket counts as open: a denial is taken into
/// account only if it has no condition and covers the whole bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Exposure {
    /// They may list objects.
    pub list: bool,
    /// They may read objects.
    pub read: bool,
    /// They may write, change or delete objects.
    pub write: bool,
}

impl Exposure {
    /// The exposure through the bucket's ACL and its policy.
    pub fn of(rules: &Rules, bucket: &str) -> Self {
        use Action::*;
        let any = |actions: &[Action]| actions.iter().any(|action| is_open(rules, bucket, *action));
        Self {
            list: any(&[ListBucket, ListBucketVersions]),
            read: any(&[GetObject, GetObjectVersion]),
            write: any(&[PutObject, DeleteObject, DeleteObjectVersion])
                || any(&[PutObjectAcl, PutObjectVersionAcl, PutObjectTagging, PutObjectVersionTagging])
                || any(&[DeleteObjectTagging, DeleteObjectVersionTagging]),
        }
    }
}

fn is_open(rules: &Rules, bucket: &str, action: Action) -> bool {
    let acl = if rules.has_acls() && !rules.block.acls { rules.acl } else { CannedAcl::Private };
    let by_acl = match action {
        Action::ListBucket | Action::ListBucketVersions => acl.is_readable_by_anyone(),
        Action::PutObject => acl == CannedAcl::PublicReadWrite,
        _ => false,
    };
    let Some(policy) = &rules.policy else { return by_acl };
    let by_policy = !rules.is_restricted() && policy.allows_to_public(action, bucket);
    (by_acl || by_policy) && !policy.denies_to_public(action, bucket)
}
