//! Versions that were imported from another store. All of it needs cluster version 6 (`docs/internals/formats/import.md`).

use minicbor::{Decode, Encode};

use crate::OrderKey;
use crate::attributes::{Retention, is_default};

/// Bytes of a version ID of the source.
pub const SOURCE_VERSION_LEN_MAX: usize = 256;
/// Bytes of the name of a source.
pub const SOURCE_NAME_LEN_MAX: usize = 300;

/// What identifies a version in the store that it came from.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Encode, Decode)]
pub struct Origin {
    /// Its version ID there. `None` is the version `null`, which stays the version `null` here.
    #[n(0)]
    pub version: Option<String>,
    /// Its `Last-Modified` there, in Unix milliseconds.
    #[n(1)]
    pub modified_ms: u64,
}

/// The attribute of an imported version, and of the command or upload that writes one.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Encode, Decode)]
pub struct Imported {
    /// Where it came from.
    #[n(0)]
    pub origin: Origin,
    /// The source's ETag, without quotes. A stored version has it only if it differs from the computed one.
    #[n(1)]
    pub etag: Option<String>,
    /// Its tags, locks or ACL were changed here, so no import may change or remove it.
    #[cbor(n(2), skip_if = "is_default")]
    pub changed: bool,
    /// Only before it is stored: refuse the write unless the computed ETag is `etag`.
    #[cbor(n(3), skip_if = "is_default")]
    pub verify_etag: bool,
    /// Only before it is stored: the version that must be current. `None`: the key must have no version.
    #[n(4)]
    pub follows: Option<OrderKey>,
    /// Only in a stored version: a rollback, a restore or a fork wrote it. It is a local write, and has the attribute for its ETag.
    #[cbor(n(5), skip_if = "is_default")]
    pub restored: bool,
    /// The name of the store that it came from. Needs cluster version 7.
    #[n(6)]
    pub source: Option<String>,
    /// Only before it is stored: the write may follow a client's delete marker, and a tombstone does not stop it. Needs cluster
    /// version 9.
    #[cbor(n(7), skip_if = "is_default")]
    pub revives: bool,
}

/// What an import does besides writing objects. See [`crate::attributes::ObjectChange::Import`].
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum ImportChange {
    /// Adds a delete marker.
    #[n(0)]
    Marker(#[n(0)] Imported),
    /// Replaces the tags and locks of an imported version.
    #[n(1)]
    Update {
        /// The write that made the version. Unlike `null`, it never names another version later.
        #[n(0)]
        version: OrderKey,
        /// The tags, keys strictly rising.
        #[n(1)]
        tags: Vec<(String, String)>,
        /// The retention, which may have ended.
        #[n(2)]
        retention: Option<Retention>,
        /// The legal hold.
        #[n(3)]
        legal_hold: Option<bool>,
    },
    /// Removes an imported version that is not locked.
    #[n(2)]
    Remove(#[n(0)] OrderKey),
}
