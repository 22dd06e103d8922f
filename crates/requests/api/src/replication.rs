//! The routes `replication` and `replication/check`: copies of buckets in other stores. `docs/replication.md` explains the
//! terms. Since 0.6.0.

use serde::{Deserialize, Serialize};

use crate::Secret;
use crate::objects::Erasure;

/// The response of `GET replication` and `POST replication`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Replication {
    /// The targets that are S3 stores, by name.
    pub targets: Vec<StoreTarget>,
    /// One for each bucket and each target that its enabled rules name.
    pub copies: Vec<BucketCopy>,
}

/// A target that is an S3 store.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StoreTarget {
    /// Its name.
    pub name: String,
    /// The destination for replication rules.
    pub arn: String,
    /// The URL of the store, or of one bucket there.
    pub address: String,
    /// The buckets that may use it.
    pub buckets: Vec<String>,
    /// The region that it is in, as strict locations name regions.
    pub region: Option<String>,
    /// Whether permanent deletions are passed on.
    pub deletions: bool,
}

/// The state of a bucket's copy in one target, which is at most a few seconds old.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct BucketCopy {
    /// The bucket in this cluster.
    pub bucket: String,
    /// The name of the target.
    pub target: String,
    /// The URL of the bucket that holds the copy; empty if the target no longer exists.
    pub destination: String,
    /// The groups that hold the bucket; empty in a cluster of one group.
    pub groups: Vec<String>,
    /// The age of the oldest change that is not copied, including refused objects; 0 if none waits.
    pub lag_ms: u64,
    /// If false, `lag_ms` is only the last recorded lag, and `trouble` says why.
    pub lag_known: bool,
    /// Why nothing is copied at present.
    pub trouble: Option<String>,
    /// Why the rules leave out objects that the owner probably wants copied.
    pub warning: Option<String>,
    /// While source and copy are being compared: the keys that are done.
    pub compared: Option<u64>,
    /// The objects that the present groups have sent.
    pub objects: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Objects that cannot be copied. They are tried again.
    pub refused: u64,
    /// Objects of the copy that are not replaced or deleted, because they may be newer than the source.
    pub held: u64,
    /// Some of the refused and held objects. Empty unless the caller is an administrator.
    pub problems: Vec<KeyProblem>,
}

/// An object that is refused or held.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KeyProblem {
    /// Its key.
    pub key: String,
    /// Why it is not copied.
    pub reason: String,
    /// Whether it is held, and not refused.
    pub held: bool,
}

/// The body of `POST replication`. The route `targets` tests and removes a target.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ReplicationChange {
    /// Defines a target.
    AddTarget(Box<NewStore>),
    /// Compares a bucket with its copies, and sends what differs.
    Resync(Resync),
}

/// An S3 store to define as a target.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewStore {
    /// Its name: letters, digits, `-` and `_`.
    pub name: String,
    /// `https://HOST/BUCKET` for the copy of one bucket, or `https://HOST` if each copy has the name of its source.
    pub url: String,
    /// The buckets that may use it; at least one.
    pub buckets: Vec<String>,
    /// How it is reached.
    pub settings: StoreSettings,
    /// The region that it is in. A bucket in a strict location needs one of that location's regions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Pass permanent deletions on.
    #[serde(default)]
    pub deletions: bool,
    /// Replace a target of this name.
    #[serde(default)]
    pub replace: bool,
    /// Define it only if keys with this prefix, which may be empty, can be listed and written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub test_prefix: Option<String>,
}

/// How a store is reached. The cluster stores these encrypted, and never returns them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoreSettings {
    /// The access key ID.
    pub access_key: String,
    /// Its secret.
    pub secret_key: Secret,
    /// The region of the signatures. The default is that in the name of an Amazon endpoint, or else `us-east-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signing_region: Option<String>,
    /// Certificates (PEM) to trust instead of the system's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// Copy objects without their tags, for a store that has none.
    #[serde(default)]
    pub no_tags: bool,
    /// The most requests that a group has in flight, from 1 to 256. The default is 64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parallel: Option<u32>,
    /// The most bytes that a group sends in a second. The default is no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<u64>,
}

/// A bucket to compare with its copies.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Resync {
    /// The bucket.
    pub bucket: String,
    /// Only the copy in this target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// Also replace or delete the objects that are held.
    #[serde(default)]
    pub overwrite: bool,
}

/// The body of `POST replication/check`. It covers the keys of one group, which the header `x-entangle-group` selects.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Check {
    /// The bucket.
    pub bucket: String,
    /// The name of the target.
    pub target: String,
    /// [`CheckPage::next`] of the previous page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// Compare the bytes of every object, even if the ETags are equal.
    #[serde(default)]
    pub download: bool,
}

/// The response of `POST replication/check`. Spaces precede it while the node works.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CheckPage {
    /// Objects whose copy is equal.
    pub equal: u64,
    /// Objects that the rules do not select, such as those with SSE-C.
    pub not_selected: u64,
    /// Objects that only the copy has, and that the rules do not delete.
    pub kept: u64,
    /// Objects that were written during the check, and are not copied yet.
    pub changed: u64,
    /// The keys whose copy is not as the rules demand.
    pub differences: Vec<KeyDifference>,
    /// Where the next page begins; `None` after the last.
    pub next: Option<String>,
    /// If present, the page could not be checked, and the other fields mean nothing.
    pub error: Option<String>,
}

/// A key whose copy is not as the rules demand.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KeyDifference {
    /// The key.
    pub key: String,
    /// What differs.
    pub reason: String,
}

/// The response of `POST erasures`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StartedErasure {
    /// The erasure.
    #[serde(flatten)]
    pub erasure: Erasure,
    /// The targets that may hold a copy of the object, which the erasure does not reach.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub targets: Vec<Holder>,
}

impl StartedErasure {
    /// An erasure, with the targets that its bucket may use.
    #[must_use]
    pub fn new(erasure: Erasure, targets: Vec<Holder>) -> Self {
        Self { erasure, targets }
    }
}

/// A target that may hold a copy of an object.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Holder {
    /// Its name.
    pub name: String,
    /// The URL of the bucket there.
    pub destination: String,
}
