//! What is known of an object: metadata, checksums, and where its bytes are.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use minicbor::{Decode, Encode};

use crate::Timestamp;

/// Encodes [`Bytes`] as a CBOR byte string.
pub mod cbor_bytes {
    use bytes::Bytes;
    use minicbor::decode::Error as DecodeError;
    use minicbor::encode::{Error as EncodeError, Write};
    use minicbor::{Decoder, Encoder};

    /// Writes a byte string.
    pub fn encode<C, W: Write>(value: &Bytes, e: &mut Encoder<W>, _: &mut C) -> Result<(), EncodeError<W::Error>> {
        e.bytes(value)?.ok()
    }

    /// Reads a byte string.
    pub fn decode<C>(d: &mut Decoder<'_>, _: &mut C) -> Result<Bytes, DecodeError> {
        Ok(Bytes::copy_from_slice(d.bytes()?))
    }
}

/// The checksum algorithms of S3.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Encode, Decode)]
#[cbor(index_only)]
pub enum ChecksumAlgorithm {
    /// CRC-32 (ISO-HDLC).
    #[n(0)]
    Crc32,
    /// CRC-32C (Castagnoli).
    #[n(1)]
    Crc32c,
    /// CRC-64/NVME.
    #[n(2)]
    Crc64Nvme,
    /// SHA-1.
    #[n(3)]
    Sha1,
    /// SHA-256.
    #[n(4)]
    Sha256,
    /// SHA-512. This and the following algorithms need cluster version 6.
    #[n(5)]
    Sha512,
    /// MD5.
    #[n(6)]
    Md5,
    /// XXH64 with the seed 0.
    #[n(7)]
    XxHash64,
    /// XXH3 with 64 bits.
    #[n(8)]
    XxHash3,
    /// XXH3 with 128 bits.
    #[n(9)]
    XxHash128,
}

impl ChecksumAlgorithm {
    /// Length of the value in bytes.
    #[must_use]
    pub fn value_len(self) -> usize {
        match self {
            Self::Crc32 | Self::Crc32c => 4,
            Self::Crc64Nvme | Self::XxHash64 | Self::XxHash3 => 8,
            Self::Md5 | Self::XxHash128 => 16,
            Self::Sha1 => 20,
            Self::Sha256 => 32,
            Self::Sha512 => 64,
        }
    }

    /// The name in S3's headers and documents.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Crc32 => "CRC32",
            Self::Crc32c => "CRC32C",
            Self::Crc64Nvme => "CRC64NVME",
            Self::Sha1 => "SHA1",
            Self::Sha256 => "SHA256",
            Self::Sha512 => "SHA512",
            Self::Md5 => "MD5",
            Self::XxHash64 => "XXHASH64",
            Self::XxHash3 => "XXHASH3",
            Self::XxHash128 => "XXHASH128",
        }
    }

    /// Whether it is a CRC. Only the CRCs of parts can be combined into that of the whole object.
    #[must_use]
    pub fn is_crc(self) -> bool {
        matches!(self, Self::Crc32 | Self::Crc32c | Self::Crc64Nvme)
    }

    /// Whether it is one of the algorithms that cluster version 6 added.
    #[must_use]
    pub fn is_additional(self) -> bool {
        self > Self::Sha256
    }
}

/// What a checksum covers.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Encode, Decode)]
#[cbor(index_only)]
pub enum ChecksumKind {
    /// The bytes of the whole object.
    #[n(0)]
    FullObject,
    /// The checksums of the parts.
    #[n(1)]
    Composite,
}

/// A verified checksum of a body.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub struct Checksum {
    /// How it was computed.
    #[n(0)]
    pub algorithm: ChecksumAlgorithm,
    /// What it covers.
    #[n(1)]
    pub kind: ChecksumKind,
    /// Its value, raw.
    #[cbor(n(2), with = "cbor_bytes")]
    pub value: Bytes,
}

/// A chunk of a body in the vaults. All but the last of a body are [`crate::limits::CHUNK_LEN`] long.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub struct Chunk {
    /// Length in bytes, at least 1.
    #[n(0)]
    pub len: u32,
    /// BLAKE3 of its bytes.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub digest: [u8; 32],
}

/// Names one body in the vaults; drawn at random, never used twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Encode, Decode)]
#[cbor(transparent)]
pub struct PlacementId(#[cbor(n(0), with = "minicbor::bytes")] pub [u8; 16]);

/// A body in the vaults: chunks are write-once and belong to this body alone.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub struct Placement {
    /// Its name.
    #[n(0)]
    pub id: PlacementId,
    /// When the first chunk was placed, by the placing node's clock.
    #[n(1)]
    pub placed_at: Timestamp,
    /// In order of the bytes; at least one.
    #[n(2)]
    pub chunks: Vec<Chunk>,
}

impl Default for Body {
    fn default() -> Self {
        Self::Inline(Bytes::new())
    }
}

impl Placement {
    /// Total length in bytes.
    #[must_use]
    pub fn len(&self) -> u64 {
        self.chunks.iter().map(|chunk| u64::from(chunk.len)).sum()
    }

    /// Whether it holds no bytes (a valid one always does).
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }
}

/// The bytes of a body, as a command carries them.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub enum Body {
    /// The bytes themselves, at most [`crate::limits::INLINE_BODY_LEN_MAX`]; empty bodies too.
    #[n(0)]
    Inline(#[cbor(n(0), with = "crate::shared_bytes")] Bytes),
    /// They are in the vaults.
    #[n(1)]
    Placed(#[n(0)] Placement),
}

impl Body {
    /// Length in bytes.
    #[must_use]
    pub fn len(&self) -> u64 {
        match self {
            Self::Inline(bytes) => bytes.len() as u64,
            Self::Placed(placement) => placement.len(),
        }
    }

    /// Whether it holds no bytes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// The key under which a body is encrypted, itself sealed under the cluster key (`docs/internals/formats/keys.md`).
#[derive(Clone, PartialEq, Eq, Hash, Debug, Encode, Decode)]
#[cbor(transparent)]
pub struct SealedKey(#[cbor(n(0), with = "cbor_bytes")] pub Bytes);

impl SealedKey {
    /// Whether it opens only with the data key of its object (SSE-KMS).
    #[must_use]
    pub fn is_locked(&self) -> bool {
        self.0.first() == Some(&crate::kms::LOCKED_KEY_VERSION)
    }
}

/// Random bytes that make the encryption of one body under a customer's key unique (`docs/internals/formats/keys.md`).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Encode, Decode)]
#[cbor(transparent)]
pub struct Salt(#[cbor(n(0), with = "minicbor::bytes")] pub [u8; 16]);

/// The bytes of an object, encrypted anew for a copy of it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub struct EncryptedBody {
    /// The encrypted bytes, as many as the plain ones.
    #[n(0)]
    pub body: Body,
    /// Their content digest.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub digest: [u8; 32],
    /// MD5 of the plain bytes.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub md5: [u8; 16],
    /// What they are encrypted with.
    #[n(3)]
    pub sealed_key: SealedKey,
}

/// Headers kept with an object and given back with it. Absent ones are `None`.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Encode, Decode)]
pub struct Metadata {
    /// `Content-Type`.
    #[n(0)]
    pub content_type: Option<String>,
    /// `Content-Encoding`, without `aws-chunked`.
    #[n(1)]
    pub content_encoding: Option<String>,
    /// `Content-Disposition`.
    #[n(2)]
    pub content_disposition: Option<String>,
    /// `Content-Language`.
    #[n(3)]
    pub content_language: Option<String>,
    /// `Cache-Control`.
    #[n(4)]
    pub cache_control: Option<String>,
    /// `Expires`, as the client sent it.
    #[n(5)]
    pub expires: Option<String>,
    /// `x-amz-website-redirect-location`.
    #[n(6)]
    pub website_redirect: Option<String>,
    /// `x-amz-meta-*`: names without the prefix, lower case, strictly rising.
    #[n(7)]
    pub user: Vec<(String, String)>,
}

impl Metadata {
    /// The headers as MinIO names them in listings and events: content headers in lower case, and `X-Amz-Meta-Colour`.
    pub fn as_in_minio(&self) -> impl Iterator<Item = (String, &str)> {
        let system = [
            ("content-type", Some(self.content_type.as_deref().unwrap_or("binary/octet-stream"))),
            ("content-encoding", self.content_encoding.as_deref()),
            ("content-disposition", self.content_disposition.as_deref()),
            ("content-language", self.content_language.as_deref()),
            ("cache-control", self.cache_control.as_deref()),
            ("expires", self.expires.as_deref()),
        ];
        let user = self.user.iter().map(|(name, value)| {
            let mut spelled = String::from("X-Amz-Meta-");
            for character in name.chars() {
                spelled.push(if spelled.ends_with('-') { character.to_ascii_uppercase() } else { character });
            }
            (spelled, value.as_str())
        });
        system.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).chain(user)
    }

    /// The values of all headers but those of the user: at most [`crate::limits::SYSTEM_METADATA_LEN_MAX`] bytes.
    pub fn system(&self) -> impl Iterator<Item = &String> {
        let values = [
            &self.content_type,
            &self.content_encoding,
            &self.content_disposition,
            &self.content_language,
            &self.cache_control,
            &self.expires,
            &self.website_redirect,
        ];
        values.into_iter().flatten()
    }
}

/// Text as encoded words (RFC 2047), in which AWS returns user metadata that is not printable ASCII.
#[must_use]
pub fn encoded_words(mut text: &str) -> String {
    /// The most text for a word of 75 characters.
    const WORD_TEXT_LEN: usize = 45;
    /// Text up to this length stays in one word, which its padding makes one character too long.
    const SINGLE_TEXT_LEN: usize = 47;
    let len_max = if text.len() <= SINGLE_TEXT_LEN { SINGLE_TEXT_LEN } else { WORD_TEXT_LEN };
    let mut words = Vec::new();
    while !text.is_empty() {
        let (word, rest) = text.split_at(text.floor_char_boundary(len_max));
        words.push(format!("=?UTF-8?B?{}?=", BASE64.encode(word)));
        text = rest;
    }
    words.join(" ")
}
