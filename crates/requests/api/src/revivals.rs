//! The documents of [`import`](crate::import), with the fields that a restore needs to write to deleted keys. Since 0.6.0.

use std::ops::{Deref, DerefMut};

use serde::{Deserialize, Serialize};

use crate::import::{KeyState, NewVersion, Upload};

/// The contents of the [import header](crate::import::IMPORT_HEADER).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RevivingVersion {
    /// The other fields.
    #[serde(flatten)]
    pub version: NewVersion,
    /// Write it even if a client has deleted the key or versions of it; see [`RevivablePage::allows_revivals`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub revives: bool,
}

impl RevivingVersion {
    /// Extends a version.
    #[must_use]
    pub fn new(version: NewVersion, revives: bool) -> Self {
        Self { version, revives }
    }
}

/// The bodies of `POST imports/BUCKET` that have a version.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum RevivingChange {
    /// Adds a delete marker.
    Marker {
        /// The key.
        key: String,
        /// The marker.
        version: RevivingVersion,
    },
}

/// Like [`Page`](crate::import::Page).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RevivablePage {
    /// The keys, in the order of the lookup or in byte order.
    pub keys: Vec<RevivableKey>,
    /// The key after which a listing continues.
    pub next: Option<String>,
    /// In a listing: the bucket accepts [`NewVersion::source`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub records_sources: Option<bool>,
    /// In a listing: the bucket accepts [`RevivingVersion::revives`], which needs cluster version 9.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allows_revivals: Option<bool>,
}

impl RevivablePage {
    /// A page that does not say what the bucket accepts.
    #[must_use]
    pub fn new(keys: Vec<RevivableKey>, next: Option<String>) -> Self {
        Self { keys, next, ..Self::default() }
    }
}

/// A key with its versions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RevivableKey {
    /// The other fields.
    #[serde(flatten)]
    pub state: KeyState,
    /// A restore has written to the key since the last removal that [`KeyState::removed_until_ms`] records.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub revived: bool,
}

impl RevivableKey {
    /// Extends a key.
    #[must_use]
    pub fn new(state: KeyState, revived: bool) -> Self {
        Self { state, revived }
    }
}

impl Deref for RevivableKey {
    type Target = KeyState;

    fn deref(&self) -> &KeyState {
        &self.state
    }
}

impl DerefMut for RevivableKey {
    fn deref_mut(&mut self) -> &mut KeyState {
        &mut self.state
    }
}

/// Like [`Uploads`](crate::import::Uploads).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StartedUploads {
    /// Multipart uploads that an import began and did not finish.
    pub uploads: Vec<StartedUpload>,
}

impl From<Vec<StartedUpload>> for StartedUploads {
    fn from(uploads: Vec<StartedUpload>) -> Self {
        Self { uploads }
    }
}

/// A multipart upload of an import, with what a later run needs to continue it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StartedUpload {
    /// The other fields.
    #[serde(flatten)]
    pub upload: Upload,
    /// The version that its completion writes; absent in the responses of earlier releases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<RevivingVersion>,
}

impl StartedUpload {
    /// Extends an upload.
    #[must_use]
    pub fn new(upload: Upload, version: RevivingVersion) -> Self {
        Self { upload, version: Some(version) }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::{from_value, json, to_value};

    use super::*;

    #[test]
    fn a_reviving_version_extends_the_released_one_and_refuses_unknown_fields() {
        let plain = NewVersion { modified_ms: 7, source: Some("backup".to_owned()), ..NewVersion::default() };
        let mut document = to_value(&plain).unwrap();
        assert_eq!(to_value(RevivingVersion::new(plain.clone(), false)).unwrap(), document);
        document["revives"] = json!(true);
        assert_eq!(from_value::<RevivingVersion>(document.clone()).unwrap(), RevivingVersion::new(plain, true));
        document["limit"] = json!(1);
        assert!(from_value::<RevivingVersion>(document).unwrap_err().to_string().contains("unknown field `limit`"));
    }
}
