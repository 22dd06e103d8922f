//! The keys that are registered for SSE-KMS. Since release 0.5.0.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The response of `GET /kms-keys`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KmsKeys {
    /// The keys, by name.
    pub keys: Vec<KmsKey>,
    /// The keys of the service that stored versions in the member's group need, registered or not. `None` while the member
    /// counts them, and before release 0.6.0.
    pub needed: Option<Vec<NeededKey>>,
}

/// A key of the service that stored versions need, and its state at the member that responds. Since release 0.6.0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NeededKey {
    /// The group that stores the versions.
    pub group: u32,
    /// The key ID with which they were written.
    pub name: String,
    /// Its name in the key service at that time.
    pub service_key: String,
    /// Its version, if the service's ciphertexts show one.
    pub key_version: Option<u64>,
    /// Whether the registration was replaced or removed since, so that new objects do not get this key.
    pub former: bool,
    /// Object versions, also those that only history holds, and multipart uploads.
    pub versions: u64,
    /// The same for each of the first 20 buckets.
    pub buckets: BTreeMap<String, u64>,
    /// See [`KmsKey::state`].
    pub state: String,
    /// See [`KmsKey::error`].
    pub error: Option<String>,
}

/// A registered key, and its state at the member that responds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KmsKey {
    /// The key ID that S3 clients send.
    pub name: String,
    /// Its name in the key service.
    pub service_key: String,
    /// The buckets whose new objects may use it: names, or prefixes with `*`. Empty for all.
    pub buckets: Vec<String>,
    /// How long a member uses a data key without the key service, in seconds.
    pub cache_s: u32,
    /// `usable`, `unavailable`, `disabled`, `denied`, `missing`, `mismatched`, or `unknown` before the first check.
    pub state: String,
    /// What the key service said, unless the key is usable.
    pub error: Option<String>,
}

/// The body of `PUT /kms-keys/{name}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct NewKmsKey {
    /// See [`KmsKey::service_key`]. The default is the name.
    pub service_key: Option<String>,
    /// See [`KmsKey::buckets`].
    pub buckets: Vec<String>,
    /// See [`KmsKey::cache_s`]. The default is 300.
    pub cache_s: Option<u32>,
    /// Replaces a registration of this name.
    pub replace: bool,
}
