//! The keys that are registered for SSE-KMS. Since release 0.5.0.

use serde::{Deserialize, Serialize};

/// The response of `GET /kms-keys`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KmsKeys {
    /// The keys, by name.
    pub keys: Vec<KmsKey>,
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
