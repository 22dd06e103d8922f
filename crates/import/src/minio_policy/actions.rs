//! Which of MinIO's actions decide about each action of Entangle. MinIO checks fewer actions than AWS, so one may stand for several.

use std::collections::BTreeSet;

use super::resources::covers;

/// Names of Entangle's actions, without `s3:`.
pub(super) type Actions = BTreeSet<&'static str>;

/// What an action applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Level {
    Bucket,
    Object,
}

/// The actions on a bucket that Entangle can allow to anonymous clients.
pub(super) const OPEN_ON_BUCKET: [&str; 5] =
    ["GetBucketLocation", "ListBucket", "ListBucketMultipartUploads", "ListBucketVersions", "ListenBucketNotification"];

/// An action of MinIO, and the other actions of Entangle that it allows and denies.
type Row = (&'static str, &'static [&'static str]);

const ON_BUCKET: &[Row] = &[
    ("CreateBucket", &[]),
    ("DeleteBucket", &[]),
    ("DeleteBucketPolicy", &[]),
    ("GetBucketCors", &[]),
    ("GetBucketLocation", &[]),
    ("GetBucketNotification", &[]),
    ("GetBucketObjectLockConfiguration", &[]),
    (
        "GetBucketPolicy",
        &[
            "GetAccelerateConfiguration",
            "GetBucketAcl",
            "GetBucketLogging",
            "GetBucketOwnershipControls",
            "GetBucketPublicAccessBlock",
            "GetBucketRequestPayment",
            "GetBucketWebsite",
        ],
    ),
    ("GetBucketPolicyStatus", &[]),
    ("GetBucketTagging", &[]),
    ("GetBucketVersioning", &[]),
    ("GetEncryptionConfiguration", &[]),
    ("GetLifecycleConfiguration", &[]),
    ("GetReplicationConfiguration", &[]),
    ("ListAllMyBuckets", &[]),
    ("ListBucket", &["ListBucketVersions"]),
    ("ListBucketMultipartUploads", &[]),
    ("ListBucketVersions", &[]),
    ("ListenBucketNotification", &[]),
    ("PutBucketCors", &[]),
    ("PutBucketNotification", &[]),
    ("PutBucketObjectLockConfiguration", &[]),
    // In MinIO only a policy can publish a bucket. Entangle has more ways.
    (
        "PutBucketPolicy",
        &[
            "DeleteBucketWebsite",
            "PutBucketAcl",
            "PutBucketOwnershipControls",
            "PutBucketPublicAccessBlock",
            "PutBucketWebsite",
        ],
    ),
    ("PutBucketTagging", &[]),
    ("PutBucketVersioning", &[]),
    ("PutEncryptionConfiguration", &[]),
    ("PutLifecycleConfiguration", &[]),
    ("PutReplicationConfiguration", &[]),
];

const ON_OBJECT: &[Row] = &[
    ("AbortMultipartUpload", &[]),
    ("BypassGovernanceRetention", &[]),
    ("DeleteObject", &["DeleteObjectVersion"]),
    ("DeleteObjectTagging", &["DeleteObjectVersionTagging"]),
    ("GetObject", &["GetObjectAcl", "GetObjectVersion", "GetObjectVersionAcl"]),
    ("GetObjectLegalHold", &[]),
    ("GetObjectRetention", &[]),
    ("GetObjectTagging", &["GetObjectVersionTagging"]),
    ("ListMultipartUploadParts", &[]),
    // Many clients send `x-amz-acl: private` with every upload. A denial in each translated policy excludes public ACLs.
    ("PutObject", &["PutObjectAcl", "PutObjectVersionAcl"]),
    ("PutObjectLegalHold", &[]),
    ("PutObjectRetention", &[]),
    ("PutObjectTagging", &["PutObjectVersionTagging"]),
];

/// MinIO obeys a denial of these actions, but an allowance alone grants nothing.
const DENIABLE_ON_OBJECT: &[Row] =
    &[("DeleteObjectVersion", &[]), ("GetObjectAttributes", &[]), ("GetObjectVersionAttributes", &[])];

/// The actions that a statement with these patterns in `Action`, or in `NotAction`, is about.
pub(super) fn select(level: Level, patterns: &[String], inverted: bool, is_denial: bool) -> Actions {
    let (rows, deniable) = match level {
        Level::Bucket => (ON_BUCKET, &[][..]),
        Level::Object => (ON_OBJECT, if is_denial { DENIABLE_ON_OBJECT } else { &[][..] }),
    };
    let is_listed = |name: &str| patterns.iter().any(|pattern| covers(pattern, &format!("s3:{name}")));
    let selected = rows.iter().chain(deniable).filter(|(name, _)| is_listed(name) != inverted);
    selected.flat_map(|(name, others)| std::iter::once(name).chain(*others)).copied().collect()
}

/// Whether a set has every action of its level.
pub(super) fn is_complete(level: Level, actions: &Actions) -> bool {
    select(level, &[], true, false).is_subset(actions)
}
