//! The routes `imports`, and the header that makes an S3 write an import. Releases before 0.3.0 have neither.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The request header of PutObject and CreateMultipartUpload: a [`NewVersion`] as JSON in base64. Signatures cover every `x-amz-`
/// header, so the holder of a presigned URL cannot add it.
pub const IMPORT_HEADER: &str = "x-amz-entangle-import";
/// The response header of GetObject and HeadObject with an imported version's ID in the source.
pub const SOURCE_VERSION_HEADER: &str = "x-entangle-source-version-id";
/// The most keys in a [`Lookup`].
pub const LOOKUP_KEYS_MAX: usize = 1000;
/// The most versions of one key in a [`KeyState`].
pub const KEY_VERSIONS_MAX: usize = 50_000;

/// A version to import.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewVersion {
    /// Its ID in the source; absent for the version `null`.
    pub source_version_id: Option<String>,
    /// Its `Last-Modified`.
    pub modified_ms: u64,
    /// Its ETag, without quotes; absent for a delete marker.
    pub etag: Option<String>,
    /// Refuse the write unless the bytes have this ETag.
    #[serde(default)]
    pub verify_etag: bool,
    /// The order key of the version that must be current; absent if the key must have none.
    pub follows: Option<String>,
    /// The name of the store that it comes from. Since 0.4.0; see [`Page::records_sources`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Its tags and locks.
    #[serde(default)]
    pub attributes: Attributes,
}

/// What can change in a version after it was written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attributes {
    /// The tags.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
    /// The retention.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention: Option<Retention>,
    /// The legal hold, if one was ever set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub legal_hold: Option<bool>,
}

/// The retention of a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// The mode is `COMPLIANCE`, not `GOVERNANCE`.
    pub compliance: bool,
    /// When it ends.
    pub until_ms: u64,
}

/// The body of `POST imports/BUCKET`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Change {
    /// Adds a delete marker.
    Marker {
        /// The key.
        key: String,
        /// The marker.
        version: NewVersion,
    },
    /// Replaces the tags and locks of an imported version.
    Update {
        /// The key.
        key: String,
        /// The version's order key.
        order: String,
        /// The new tags and locks.
        attributes: Attributes,
    },
    /// Removes an imported version.
    Remove {
        /// The key.
        key: String,
        /// The version's order key.
        order: String,
    },
}

/// The response of `POST imports/BUCKET`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Changed {
    /// The order key of the change, which also names a new marker.
    pub order: String,
}

/// The body of `POST imports/BUCKET/lookup`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Lookup {
    /// At most [`LOOKUP_KEYS_MAX`] keys.
    pub keys: Vec<String>,
}

/// The response of `GET imports/BUCKET` and of a lookup. A lookup of keys with many versions returns only the first ones.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Page {
    /// The keys, in the order of the lookup or in byte order.
    pub keys: Vec<KeyState>,
    /// The key after which a listing continues.
    pub next: Option<String>,
    /// In a listing: the bucket accepts [`NewVersion::source`], which needs cluster version 7. Since 0.4.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub records_sources: Option<bool>,
}

/// A key with its versions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct KeyState {
    /// The key.
    pub key: String,
    /// Its versions, newest first.
    pub versions: Vec<Version>,
    /// It has more than [`KEY_VERSIONS_MAX`] versions.
    pub truncated: bool,
    /// If clients have removed or replaced imported versions: the latest `Last-Modified` among those.
    pub removed_until_ms: Option<u64>,
}

/// A version or a delete marker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Version {
    /// The order key of its write.
    pub order: String,
    /// Its version ID here.
    pub version_id: String,
    /// Its version ID in the source, which may be `null`; absent if it was not imported.
    pub source_version_id: Option<String>,
    /// The name of the store that it came from, if its import recorded one. Since 0.4.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// It is a delete marker.
    pub marker: bool,
    /// Its `Last-Modified`.
    pub modified_ms: u64,
    /// Its length in bytes.
    pub size: u64,
    /// Its ETag, without quotes; empty for a delete marker.
    pub etag: String,
    /// The ETag is the source's, and differs from the one computed from the bytes.
    pub etag_unverified: bool,
    /// A client has changed its tags, locks or ACL since the import.
    pub changed: bool,
    /// Its tags and locks.
    pub attributes: Attributes,
}

/// The response of `GET imports/BUCKET/uploads`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Uploads {
    /// Multipart uploads that an import began and did not finish; at most two thousand.
    pub uploads: Vec<Upload>,
}

/// A multipart upload of an import.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Upload {
    /// The key.
    pub key: String,
    /// The upload ID.
    pub upload_id: String,
}
