//! The routes `usage`, `quotas`, `inline-limits` and `leading-slashes`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::groups::GroupName;

/// The response of `GET usage`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Usage {
    /// The buckets that the caller may see.
    pub buckets: Vec<Bucket>,
    /// The quotas of deleted buckets, for callers with the monitor right. Since 0.3.0.
    pub retained_quotas: Option<Vec<RetainedQuota>>,
    /// The groups that did not respond; absent if all did. Without the root group, buckets may be missing too. Since 0.3.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing_groups: Option<Vec<GroupName>>,
}

/// The response of `GET usage`, with the unfinished multipart uploads. Since 0.6.0.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UsageWithUploads {
    /// The fields that every release sends.
    #[serde(flatten)]
    pub usage: Usage,
    /// The bytes of unfinished uploads by bucket, in the groups that have counted them; absent if there are none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub upload_bytes: BTreeMap<String, u64>,
}

impl From<Usage> for UsageWithUploads {
    fn from(usage: Usage) -> Self {
        Self { usage, upload_bytes: BTreeMap::new() }
    }
}

/// The quota that the next bucket of a name gets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RetainedQuota {
    /// The name of the deleted bucket.
    pub name: String,
    /// Its limits.
    pub quota: Quota,
}

/// The usage of a bucket, and the response of `PUT quotas/BUCKET` and `PUT inline-limits/BUCKET`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Bucket {
    /// Its name.
    pub name: String,
    /// When it was created; 0 for the retained quota of a deleted bucket.
    pub created_ms: u64,
    /// Its objects; `null` while a node is counting, or one of its groups does not respond.
    pub objects: Option<u64>,
    /// Their bytes; `null` likewise.
    pub bytes: Option<u64>,
    /// Bytes that only its snapshots and its window hold; `null` while the node is counting. Since 0.3.0.
    pub retained_bytes: Option<u64>,
    /// Its limits.
    pub quota: Quota,
    /// What its ACL and its policy allow to anonymous clients. Since 0.3.0.
    pub public: Option<Public>,
    /// The bytes up to which new objects are stored on every member; `null` is the default of 128 KiB. Since 0.3.0.
    pub inline_limit: Option<u32>,
    /// Whether S3 requests for `/key` address `key`; absent if that was never set. Since 0.4.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ignores_leading_slash: Option<bool>,
    /// The location in which it was created; absent if it has none. Since 0.3.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// The groups that hold it; absent for a bucket without a location, which is in the root group. Since 0.3.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shards: Option<Vec<Shard>>,
}

/// The part of a bucket that one group holds. The counts are `null` if that group has not reported them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Shard {
    /// The group.
    pub group: GroupName,
    /// Its objects.
    pub objects: Option<u64>,
    /// Their bytes.
    pub bytes: Option<u64>,
    /// Bytes that only snapshots and the window hold.
    pub retained_bytes: Option<u64>,
}

/// What anonymous clients may do with at least some of a bucket's objects. The ACLs of single objects do not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Public {
    /// They may list objects.
    pub list: bool,
    /// They may read objects.
    pub read: bool,
    /// They may write, change or delete objects.
    pub write: bool,
}

/// The limits of a bucket; `null` is no limit.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Quota {
    /// The limit on bytes.
    #[serde(deserialize_with = "Option::deserialize")]
    pub bytes: Option<u64>,
    /// The limit on objects.
    #[serde(deserialize_with = "Option::deserialize")]
    pub objects: Option<u64>,
}

/// The body of `PUT quotas/BUCKET`. A limit that is left out is removed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetQuota {
    /// The limit on bytes.
    pub bytes: Option<u64>,
    /// The limit on objects.
    pub objects: Option<u64>,
}

/// The body of `PUT inline-limits/BUCKET`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetInlineLimit {
    /// At most 131,072. Without it, the bucket returns to that default.
    pub bytes: Option<u64>,
}

/// The body of `PUT leading-slashes/BUCKET`, which responds with the [`Bucket`]. Since 0.4.0.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetLeadingSlash {
    /// Whether S3 requests for `/key` address `key`, as in MinIO.
    pub ignore: bool,
}
