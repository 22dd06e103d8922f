//! Commands of uploads in parts.

use minicbor::{Decode, Encode};

use super::Condition;
use crate::OrderKey;
use crate::attributes::{Attributes, is_default};
use crate::object::{Body, Checksum, ChecksumAlgorithm, ChecksumKind, Metadata, Salt, SealedKey};

/// See [`Op::CreateUpload`](super::Op::CreateUpload). The upload's id is the order key of this command.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct CreateUpload {
    /// The bucket.
    #[n(0)]
    pub bucket: String,
    /// The key.
    #[n(1)]
    pub key: String,
    /// Headers of the object to be.
    #[n(2)]
    pub metadata: Metadata,
    /// The checksum algorithm and kind asked for.
    #[n(3)]
    pub checksum: Option<(ChecksumAlgorithm, ChecksumKind)>,
    /// Attributes of the object to be. From version 3 of the logic on.
    #[cbor(n(4), skip_if = "is_default")]
    pub attributes: Attributes,
    /// Whether its parts have to be encrypted. From version 3 of the logic on.
    #[cbor(n(5), skip_if = "is_default")]
    pub encrypted: bool,
}

/// See [`Op::UploadPart`](super::Op::UploadPart). Part copies that are not whole objects go through the gateway as plain parts.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct UploadPart {
    /// The bucket.
    #[n(0)]
    pub bucket: String,
    /// The key.
    #[n(1)]
    pub key: String,
    /// The upload.
    #[n(2)]
    pub upload: OrderKey,
    /// From 1 to [`crate::limits::PARTS_MAX`].
    #[n(3)]
    pub number: u16,
    /// The bytes.
    #[n(4)]
    pub body: Body,
    /// Length of the body in bytes.
    #[n(5)]
    pub len: u64,
    /// Content digest of the part.
    #[cbor(n(6), with = "minicbor::bytes")]
    pub digest: [u8; 32],
    /// MD5 of the part.
    #[cbor(n(7), with = "minicbor::bytes")]
    pub md5: [u8; 16],
    /// The verified checksum, if any.
    #[n(8)]
    pub checksum: Option<Checksum>,
    /// As in [`PutObject`](super::PutObject). From version 3 of the logic on.
    #[n(9)]
    pub sealed_key: Option<SealedKey>,
    /// The salt of a part that is encrypted with a customer's key. From cluster version 5 on.
    #[n(10)]
    pub salt: Option<Salt>,
}

/// A part as CompleteMultipartUpload names it.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct CompletedPart {
    /// Its number.
    #[n(0)]
    pub number: u16,
    /// Its ETag, without quotes.
    #[n(1)]
    pub etag: String,
    /// Its checksum, if the client names it.
    #[n(2)]
    pub checksum: Option<Checksum>,
}

/// See [`Op::CompleteUpload`](super::Op::CompleteUpload).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct CompleteUpload {
    /// The bucket.
    #[n(0)]
    pub bucket: String,
    /// The key.
    #[n(1)]
    pub key: String,
    /// The upload.
    #[n(2)]
    pub upload: OrderKey,
    /// As the client listed them: execution checks order, tags and sizes.
    #[n(3)]
    pub parts: Vec<CompletedPart>,
    /// What must hold of the current object.
    #[n(4)]
    pub condition: Condition,
    /// The checksum of the whole object that the client expects (without the `-N` of composites).
    #[n(5)]
    pub checksum: Option<Checksum>,
    /// The total length that the client expects (`x-amz-mp-object-size`).
    #[n(6)]
    pub len: Option<u64>,
}

/// See [`Op::AbortUpload`](super::Op::AbortUpload).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct AbortUpload {
    /// The bucket.
    #[n(0)]
    pub bucket: String,
    /// The key.
    #[n(1)]
    pub key: String,
    /// The upload.
    #[n(2)]
    pub upload: OrderKey,
    /// The lifecycle of the bucket asks for it, not a client. From version 3 of the logic on.
    #[cbor(n(3), skip_if = "is_default")]
    pub expired: bool,
}
