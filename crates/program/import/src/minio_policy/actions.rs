//! Which of MinIO's actions decide about each action of Entangle. MinIO checks fewer actions than AWS, so one may stand for several.

use std::collections::BTreeSet;

use super::resources::covers;

/// Names of Entangle's actions, without `s3:`.
pub(super) type Actions = BTreeSet<&'static str>;

/// What an action applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Level {
    /// The list of buckets.
    Account,
    Bucket,
    Object,
    /// An object, but MinIO checks an action on its bucket.
    ObjectAcl,
}

pub(super) const LEVELS: [Level; 4] = [Level::Account, Level::Bucket, Level::Object, Level::ObjectAcl];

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
    ("ListBucket", &["ListBucketVersions"]),
    ("ListBucketMultipartUploads", &[]),
    ("ListBucketVersions", &[]),
    ("ListenBucketNotification", &[]),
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
    ("PutBucketTagging", &["TagResource"]),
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
    ("GetObject", &["GetObjectVersion"]),
    ("GetObjectAttributes", &[]),
    ("GetObjectLegalHold", &[]),
    ("GetObjectRetention", &[]),
    ("GetObjectTagging", &["GetObjectVersionTagging"]),
    ("ListMultipartUploadParts", &[]),
    ("PutObject", &[]),
    ("PutObjectLegalHold", &[]),
    ("PutObjectRetention", &[]),
    ("PutObjectTagging", &["PutObjectVersionTagging"]),
];

/// Other actions of Entangle, each with all the actions that MinIO checks for its operations.
const CHECKED_AS: &[(Level, &str, &[&str])] = &[
    (Level::Account, "ListAllMyBuckets", &["ListAllMyBuckets"]),
    (Level::Bucket, "PutBucketCors", &["PutBucketCors", "DeleteBucketCors"]),
    (Level::Object, "GetObjectVersionAttributes", &["GetObjectVersionAttributes", "GetObjectVersion"]),
    (Level::ObjectAcl, "GetObjectAcl", &["GetBucketPolicy"]),
    (Level::ObjectAcl, "GetObjectVersionAcl", &["GetBucketPolicy"]),
    (Level::ObjectAcl, "PutObjectAcl", &["PutBucketPolicy"]),
    (Level::ObjectAcl, "PutObjectVersionAcl", &["PutBucketPolicy"]),
];

/// Entangle checks these for the headers of an upload too, and MinIO does not.
pub(super) const PART_OF_UPLOAD: [&str; 2] = ["PutObjectAcl", "PutObjectTagging"];

/// The actions that a statement with these patterns in `Action`, or in `NotAction`, is about.
pub(super) fn select(level: Level, patterns: &[String], inverted: bool, is_denial: bool) -> Actions {
    let names = |name: &str| {
        // In MinIO, `s3:GetObjectVersion` without a wildcard stands for `s3:GetObject` too, also in a denial.
        let matches = |pattern: &String| {
            covers(pattern, &format!("s3:{name}")) || (name == "GetObject" && pattern == "s3:GetObjectVersion")
        };
        patterns.iter().any(matches) != inverted
    };
    let rows = match level {
        Level::Bucket => ON_BUCKET,
        Level::Object => ON_OBJECT,
        Level::Account | Level::ObjectAcl => &[],
    };
    let rows = rows.iter().filter(|(name, _)| names(name));
    let mut selected: Actions = rows.flat_map(|(name, others)| std::iter::once(name).chain(*others)).copied().collect();
    for &(_, action, checked) in CHECKED_AS.iter().filter(|row| row.0 == level) {
        let count = checked.iter().filter(|name| names(name)).count();
        selected.extend((count == checked.len() || (is_denial && count > 0)).then_some(action));
    }
    // MinIO obeys a denial of this action, but an allowance alone grants nothing.
    if level == Level::Object && is_denial && names("DeleteObjectVersion") {
        selected.insert("DeleteObjectVersion");
    }
    selected
}
