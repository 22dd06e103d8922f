//! Commands that write, copy and delete objects, and the conditions that they are under.

use minicbor::{Decode, Encode};

use crate::OrderKey;
use crate::attributes::{Attributes, is_default};
use crate::lifecycle::Expired;
use crate::object::{Body, Checksum, EncryptedBody, Metadata, SealedKey};

/// See [`Op::PutObject`](super::Op::PutObject).
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct PutObject {
    /// The bucket.
    #[n(0)]
    pub bucket: String,
    /// The key.
    #[n(1)]
    pub key: String,
    /// The bytes.
    #[n(2)]
    pub body: Body,
    /// Length of the body in bytes.
    #[n(3)]
    pub len: u64,
    /// Content digest: see `docs/internals/formats/commands.md` ([`crate::object`]).
    #[cbor(n(4), with = "minicbor::bytes")]
    pub digest: [u8; 32],
    /// MD5 of the bytes: the ETag.
    #[cbor(n(5), with = "minicbor::bytes")]
    pub md5: [u8; 16],
    /// The verified checksum, if any.
    #[n(6)]
    pub checksum: Option<Checksum>,
    /// Headers to keep.
    #[n(7)]
    pub metadata: Metadata,
    /// What must hold.
    #[n(8)]
    pub condition: Condition,
    /// Tags, locks, who may read it. From version 3 of the logic on.
    #[cbor(n(9), skip_if = "is_default")]
    pub attributes: Attributes,
    /// What the body is encrypted with, if it is: then length and MD5 are those of the plain bytes, the content digest that of the
    /// encrypted ones. From version 3 of the logic on.
    #[n(10)]
    pub sealed_key: Option<SealedKey>,
    /// Present if the put stands for a CopyObject whose source a node has read. From cluster version 7.
    #[n(11)]
    pub source: Option<Box<SourceRead>>,
}

/// What a node found when it read the source of a copy. Except with `Found`, the put has no body and is refused, unless the
/// retry window has the outcome of an earlier attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub enum SourceRead {
    /// The body is that of the source, which has this version ID.
    #[n(0)]
    Found(#[n(0)] Option<OrderKey>),
    /// The key has no current object.
    #[n(1)]
    NoSuchKey,
    /// The version does not exist.
    #[n(2)]
    NoSuchVersion,
    /// The version is a delete marker.
    #[n(3)]
    DeleteMarker,
    /// A condition on the source does not hold.
    #[n(4)]
    PreconditionFailed,
    /// The node has not read the bytes, because it knows of an earlier attempt.
    #[n(5)]
    Skipped,
}

/// Matches an entity tag.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub enum EtagMatch {
    /// `*`
    #[n(0)]
    Any,
    /// One of these, without quotes.
    #[n(1)]
    OneOf(#[n(0)] Vec<String>),
}

/// Conditions on the current version of a key, judged at execution. All given must hold.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Encode, Decode)]
pub struct Condition {
    /// `If-Match`.
    #[n(0)]
    pub if_match: Option<EtagMatch>,
    /// `If-None-Match`.
    #[n(1)]
    pub if_none_match: Option<EtagMatch>,
    /// `If-Modified-Since` (copy source only), unix seconds.
    #[n(2)]
    pub if_modified_since: Option<u64>,
    /// `If-Unmodified-Since` (copy source only), unix seconds.
    #[n(3)]
    pub if_unmodified_since: Option<u64>,
    /// The size that a conditional delete expects.
    #[n(4)]
    pub if_size: Option<u64>,
    /// The last-modified time (unix seconds) that a conditional delete expects.
    #[n(5)]
    pub if_modified_at: Option<u64>,
    /// The order key that the current version has to have, be it a delete marker. From version 3 of the logic on.
    #[n(6)]
    pub if_version: Option<OrderKey>,
}

impl Condition {
    /// Whether it tells more of the object than that it is there, or is not.
    #[must_use]
    pub fn tells_content(&self) -> bool {
        let names = |tags: &Option<EtagMatch>| matches!(tags, Some(EtagMatch::OneOf(_)));
        names(&self.if_match) || names(&self.if_none_match) || self.if_size.is_some() || self.if_modified_at.is_some()
    }
}

/// Which version a client names.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub enum VersionSelector {
    /// `null`: what was written while versioning was not on.
    #[n(0)]
    Null,
    /// This version.
    #[n(1)]
    Id(#[n(0)] OrderKey),
}

/// One deletion of a [`DeleteObjects`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct DeleteItem {
    /// The key.
    #[n(0)]
    pub key: String,
    /// The version to remove; `None` deletes the current one (or writes a delete marker).
    #[n(1)]
    pub version: Option<VersionSelector>,
    /// What must hold.
    #[n(2)]
    pub condition: Condition,
    /// A governance retention does not count. From version 3 of the logic on.
    #[cbor(n(3), skip_if = "is_default")]
    pub bypass: bool,
    /// The lifecycle of the bucket asks for it, not a client. From version 3 of the logic on.
    #[n(4)]
    pub expired: Option<Expired>,
    /// The source bucket, if the key is in a fork. The item then also touches the key's slot in that bucket, and may read the
    /// inherited object. Needs cluster version 9.
    #[n(5)]
    pub source: Option<String>,
}

/// See [`Op::DeleteObjects`](super::Op::DeleteObjects). Items are independent, as in S3: one may fail while others succeed.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct DeleteObjects {
    /// The bucket.
    #[n(0)]
    pub bucket: String,
    /// At least one and at most [`crate::limits::DELETE_ITEMS_MAX`]; executed in order.
    #[n(1)]
    pub items: Vec<DeleteItem>,
}

/// See [`Op::CopyObject`](super::Op::CopyObject).
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct CopyObject {
    /// Where from.
    #[n(0)]
    pub source: Source,
    /// Where to: the bucket.
    #[n(1)]
    pub bucket: String,
    /// Where to: the key.
    #[n(2)]
    pub key: String,
    /// `None` copies the source's headers, else these replace them.
    #[n(3)]
    pub metadata: Option<Metadata>,
    /// What must hold of the destination.
    #[n(4)]
    pub condition: Condition,
    /// A checksum of the whole source body, computed by the gateway because another algorithm was asked
    /// for. Valid only while the source's content digest equals `expect`.
    #[n(5)]
    pub checksum: Option<Checksum>,
    /// The content digest of the source that the gateway saw, if it computed anything from it.
    #[cbor(n(6), with = "minicbor::bytes")]
    pub expect: Option<[u8; 32]>,
    /// Locks and who may read it, which are never copied; tags, where they are replaced. From version 3 of the logic on.
    #[cbor(n(7), skip_if = "is_default")]
    pub attributes: Attributes,
    /// The tags above replace those of the source. From version 3 of the logic on.
    #[cbor(n(8), skip_if = "is_default")]
    pub replaces_tags: bool,
    /// The copy has to be encrypted, whatever its bucket says. From version 3 of the logic on.
    #[cbor(n(9), skip_if = "is_default")]
    pub encrypted: bool,
    /// The bytes of a source that is not encrypted, for a copy that has to be; valid only while the source's content digest
    /// equals `expect`, and with the checksum above. Else the copy shares the body of its source. From version 3 of the logic on.
    #[n(10)]
    pub anew: Option<Box<EncryptedBody>>,
}

/// The source of a copy.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Source {
    /// The bucket.
    #[n(0)]
    pub bucket: String,
    /// The key.
    #[n(1)]
    pub key: String,
    /// The version; `None`: the current one.
    #[n(2)]
    pub version: Option<VersionSelector>,
    /// `x-amz-copy-source-if-*`.
    #[n(3)]
    pub condition: Condition,
}
