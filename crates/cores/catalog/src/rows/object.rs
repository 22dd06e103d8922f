//! The rows of objects, multipart uploads and their parts.

use minicbor::{Decode, Encode};
use types::attributes::Attributes;
use types::command::VersionSelector;
use types::import::Origin;
use types::object::{Checksum, ChecksumAlgorithm, ChecksumKind, Metadata, Placement, Salt, SealedKey};
use types::{OrderKey, Timestamp};

use super::codec::{hex, is_default};
use super::key::{BODY_KEY_LEN, body_key};

/// Where the bytes of an object or part are.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub enum BodyAt {
    /// There are none: an empty body, or a delete marker.
    #[default]
    #[n(0)]
    Nothing,
    /// In [`types::state::Table::Bodies`], under [`body_key`] of the write's order key.
    #[n(1)]
    Inline,
    /// In the vaults.
    #[n(2)]
    Placed(#[n(0)] Placement),
    /// In part rows, under this holder: the upload, or the object that a copy made. Objects only.
    #[n(3)]
    Parts(#[n(0)] OrderKey),
}

/// A version of an object: the current one (`o`) or a noncurrent one (`v`). A delete marker too.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct ObjectRow {
    /// The order key of the write: names the version and its entry in the ledger.
    #[n(0)]
    pub order: OrderKey,
    /// It is the version `null`: written while versioning was not enabled.
    #[n(1)]
    pub null: bool,
    /// It is a delete marker; all below is empty then.
    #[n(2)]
    pub marker: bool,
    /// Length in bytes.
    #[n(3)]
    pub len: u64,
    /// Content digest ([`types::object`]).
    #[cbor(n(4), with = "minicbor::bytes")]
    pub digest: [u8; 32],
    /// MD5 of the bytes, or of the MD5s of the parts.
    #[cbor(n(5), with = "minicbor::bytes")]
    pub md5: [u8; 16],
    /// Number of parts; 0 when it was not uploaded in parts.
    #[n(6)]
    pub parts: u16,
    /// Its checksum, if it has one.
    #[n(7)]
    pub checksum: Option<Checksum>,
    /// Headers kept with it.
    #[n(8)]
    pub metadata: Metadata,
    /// Where its bytes are.
    #[n(9)]
    pub body: BodyAt,
    /// Only in a current row: which noncurrent version of the key is the version `null`, if one is.
    #[n(10)]
    pub null_below: Option<OrderKey>,
    /// Tags, locks, who may read it.
    #[cbor(n(11), skip_if = "is_default")]
    pub attributes: Attributes,
    /// Whether its bytes are encrypted.
    #[cbor(n(12), skip_if = "is_default")]
    pub encrypted: bool,
    /// What they are encrypted with; of an object of parts, each part has its own.
    #[n(13)]
    pub sealed_key: Option<SealedKey>,
    /// Present if its contents are older than its order key. From cluster version 9 on.
    #[n(14)]
    pub restored: Option<Restored>,
}

/// Where a rollback, the restore of a snapshot or the detaching of a fork has written a version.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(index_only)]
pub enum Restored {
    /// In place of an object.
    #[n(0)]
    OverObject,
    /// Under a key that had no object.
    #[n(1)]
    OverNothing,
}

impl ObjectRow {
    /// The ETag, without quotes: MD5, with `-N` for an object of `N` parts. An imported version keeps that of its source.
    #[must_use]
    pub fn etag(&self) -> String {
        if let Some(etag) = self.attributes.imported.as_ref().and_then(|imported| imported.etag.as_ref()) {
            return etag.clone();
        }
        let hash = hex(&self.md5);
        if self.parts == 0 { hash } else { format!("{hash}-{}", self.parts) }
    }

    /// The version id as clients see it: `null`, or 56 hex digits.
    #[must_use]
    pub fn version_text(&self) -> String {
        if self.null { "null".to_owned() } else { self.order.to_hex() }
    }

    /// What names this version.
    #[must_use]
    pub fn selector(&self) -> VersionSelector {
        if self.null { VersionSelector::Null } else { VersionSelector::Id(self.order) }
    }

    /// Its version id if it has one of its own (is not `null`).
    #[must_use]
    pub fn version_id(&self) -> Option<OrderKey> {
        (!self.null).then_some(self.order)
    }

    /// The ID of an imported version in its source, which may be `null`.
    #[must_use]
    pub fn source_version(&self) -> Option<&str> {
        Some(self.origin()?.version.as_deref().unwrap_or("null"))
    }

    /// Its `Last-Modified`, in unix milliseconds: when it was written, here or in the source of an import.
    #[must_use]
    pub fn modified_ms(&self) -> u64 {
        let imported = self.attributes.imported.as_ref();
        imported.map_or_else(|| self.order.timestamp.unix_ms(), |imported| imported.origin.modified_ms)
    }

    /// The same as a timestamp. Lifecycle rules count from it.
    pub(crate) fn modified(&self) -> Timestamp {
        let imported = self.attributes.imported.as_ref();
        imported
            .map_or(self.order.timestamp, |imported| Timestamp(imported.origin.modified_ms.saturating_mul(1_000_000)))
    }

    /// The key of its inline bytes in [`types::state::Table::Bodies`], if they are there.
    #[must_use]
    pub fn body_key(&self) -> Option<[u8; BODY_KEY_LEN]> {
        matches!(self.body, BodyAt::Inline).then(|| body_key(self.order, 0))
    }

    /// The checksum as headers show it: Base64 is the gateway's; this is the `-N` behind it, if any.
    #[must_use]
    pub fn checksum_parts(&self) -> Option<u16> {
        let composite = self.checksum.as_ref().is_some_and(|checksum| checksum.kind == ChecksumKind::Composite);
        (composite && self.parts > 0).then_some(self.parts)
    }

    /// Where the version came from, if an import wrote it.
    pub(crate) fn origin(&self) -> Option<&Origin> {
        self.attributes.imported.as_ref().filter(|imported| !imported.restored).map(|imported| &imported.origin)
    }
}

/// An upload in progress (`u`).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct UploadRow {
    /// The access key id that started it.
    #[n(0)]
    pub principal: String,
    /// Headers of the object to be.
    #[n(1)]
    pub metadata: Metadata,
    /// The checksum that the object is to have.
    #[n(2)]
    pub checksum: Option<(ChecksumAlgorithm, ChecksumKind)>,
    /// Attributes of the object to be.
    #[cbor(n(3), skip_if = "is_default")]
    pub attributes: Attributes,
    /// Whether its parts have to be encrypted.
    #[cbor(n(4), skip_if = "is_default")]
    pub encrypted: bool,
}

/// A part, of an upload in progress or of an object (`p`).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct PartRow {
    /// The command that stored it here.
    #[n(0)]
    pub order: OrderKey,
    /// Length in bytes.
    #[n(1)]
    pub len: u64,
    /// Content digest.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub digest: [u8; 32],
    /// MD5: its ETag.
    #[cbor(n(3), with = "minicbor::bytes")]
    pub md5: [u8; 16],
    /// Its checksum, if it was given one.
    #[n(4)]
    pub checksum: Option<Checksum>,
    /// Where its bytes are; never [`BodyAt::Parts`].
    #[n(5)]
    pub body: BodyAt,
    /// What they are encrypted with, if they are.
    #[n(6)]
    pub sealed_key: Option<SealedKey>,
    /// Its salt, if it is encrypted with a customer's key.
    #[n(7)]
    pub salt: Option<Salt>,
}

impl PartRow {
    /// The ETag, without quotes.
    #[must_use]
    pub fn etag(&self) -> String {
        hex(&self.md5)
    }

    /// When it was stored, in unix milliseconds.
    #[must_use]
    pub fn modified_ms(&self) -> u64 {
        self.order.timestamp.unix_ms()
    }
}

/// The parts of an object, in short (`i`): what a read needs to find the part rows of a range.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct PartIndexRow {
    /// In rising order of number, which is the order of the bytes.
    #[n(0)]
    pub parts: Vec<IndexedPart>,
}

/// One part of an object.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct IndexedPart {
    /// Its number.
    #[n(0)]
    pub number: u16,
    /// Length in bytes.
    #[n(1)]
    pub len: u64,
    /// Its checksum, if it has one.
    #[n(2)]
    pub checksum: Option<Checksum>,
    /// Its salt, if it is encrypted with a customer's key.
    #[n(3)]
    pub salt: Option<Salt>,
}

/// A delete marker.
pub(crate) fn marker(order: OrderKey) -> ObjectRow {
    ObjectRow {
        order,
        null: false,
        marker: true,
        len: 0,
        digest: [0; 32],
        md5: [0; 16],
        parts: 0,
        checksum: None,
        metadata: Metadata::default(),
        body: BodyAt::Nothing,
        null_below: None,
        attributes: Attributes::default(),
        encrypted: false,
        sealed_key: None,
        restored: None,
    }
}
