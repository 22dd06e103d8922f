//! The side record: what an entry says, readably. It stands beside the tree in two salted parts, each of which can be erased or
//! disclosed alone while every proof stays valid.

use alloc::string::String;
use alloc::vec::Vec;

use minicbor::decode::Error;
use minicbor::{Decode, Encode};
use sha2::{Digest as _, Sha256};

use crate::entry::OrderKey;
use crate::tree::Hash;

/// Bytes of a side record.
pub const SIDE_LEN_MAX: usize = 16 * 1024;

/// The side record of an entry.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct SideRecord {
    #[n(0)]
    version: u8,
    /// Names, sizes, digests, in CBOR.
    #[n(1)]
    readable: Part,
    /// The 28 bytes of the predecessor's order key, or nothing.
    #[n(2)]
    predecessor: Part,
}

/// A part of a side record.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Part {
    /// It is there.
    #[n(0)]
    Open {
        /// Keeps the hash from being guessed.
        #[cbor(n(0), with = "minicbor::bytes")]
        salt: [u8; 32],
        /// What is hashed after the salt.
        #[cbor(n(1), with = "minicbor::bytes")]
        body: Vec<u8>,
    },
    /// It was erased, or is not disclosed: its hash.
    #[n(1)]
    Erased {
        /// What the hash of the open part was.
        #[cbor(n(0), with = "minicbor::bytes")]
        hash: Hash,
    },
}

/// What of the readable part is looked at here. The rest of it is as well committed to.
#[derive(Clone, PartialEq, Eq, Debug, Decode)]
struct Readable {
    #[cbor(n(0), with = "minicbor::bytes")]
    salt: [u8; 32],
    #[n(1)]
    bucket: String,
    #[n(2)]
    key: String,
    #[n(3)]
    content: Content,
}

/// What is told of the bytes that were written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Decode)]
pub struct Content {
    /// Their length.
    #[n(1)]
    pub len: Option<u64>,
    /// Their content digest.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub digest: Option<Hash>,
    /// They are encrypted, and the digest is that of the encrypted ones.
    #[cbor(n(15), default)]
    pub encrypted: bool,
}

/// What a side record tells of its entry. `None`: erased or not disclosed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Opened {
    /// Bucket and key, and what is told of the bytes.
    pub readable: Option<(NameOpening, Content)>,
    /// The order key of the write of the same key that this one follows (`Some(None)`: there was none).
    pub predecessor: Option<Option<OrderKey>>,
}

/// Bucket and key of an entry, disclosed without the rest of its side record.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct NameOpening {
    /// The salt of the name commitment.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub salt: [u8; 32],
    /// The bucket.
    #[n(1)]
    pub bucket: String,
    /// The key.
    #[n(2)]
    pub key: String,
}

/// Why bytes are not a side record.
#[derive(Debug, thiserror::Error)]
pub enum SideError {
    /// More than [`SIDE_LEN_MAX`] bytes.
    #[error("side record of {0} bytes is over the limit of {SIDE_LEN_MAX}")]
    TooLong(usize),
    /// A version that this build does not know.
    #[error("side record version {0} is not known to this build")]
    Version(u8),
    /// Not the CBOR of a side record.
    #[error("malformed side record: {0}")]
    Malformed(#[from] Error),
    /// The predecessor is not an order key, or stands in the readable part.
    #[error("malformed predecessor")]
    Predecessor,
}

/// Why a side record, or a name, does not open an entry.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The record is not the one that the entry commits to.
    #[error("the side record is not the one that the entry commits to")]
    Digest,
    /// The names are not those that the entry commits to.
    #[error("the bucket and key are not those that the entry commits to")]
    Name,
    /// The part that the entry commits to is malformed: the replicas that formed it are at fault.
    #[error(transparent)]
    Malformed(#[from] SideError),
}

const READABLE_DOMAIN: &[u8] = b"entangle/side-readable/v1\n";
const PREDECESSOR_DOMAIN: &[u8] = b"entangle/side-predecessor/v1\n";

impl SideRecord {
    /// The version of the encoding.
    pub const VERSION: u8 = 1;

    /// A record of these parts.
    #[must_use]
    pub fn new(readable: Part, predecessor: Part) -> Self {
        Self { version: Self::VERSION, readable, predecessor }
    }

    /// What the entry commits to: `SHA-256("entangle/side/v1\n" || hash of the readable part || hash of the
    /// predecessor part)`.
    #[must_use]
    pub fn digest(&self) -> Hash {
        Sha256::new()
            .chain_update(b"entangle/side/v1\n")
            .chain_update(self.readable.hash(READABLE_DOMAIN))
            .chain_update(self.predecessor.hash(PREDECESSOR_DOMAIN))
            .finalize()
            .into()
    }

    /// The stored form: CBOR with numbered fields, at most [`SIDE_LEN_MAX`] bytes.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        minicbor::to_vec(self).expect("encoding into a vector cannot fail")
    }

    /// The inverse of [`SideRecord::to_bytes`]. Says nothing yet of what is inside the parts: [`SideRecord::open`] does.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, SideError> {
        if bytes.len() > SIDE_LEN_MAX {
            return Err(SideError::TooLong(bytes.len()));
        }
        let record: Self = decode_all(bytes)?;
        if record.version == Self::VERSION { Ok(record) } else { Err(SideError::Version(record.version)) }
    }

    /// The record without its readable part: names, sizes, digests and principal are gone. The digest is the same.
    #[must_use]
    pub fn without_readable(&self) -> Self {
        Self { readable: self.readable.erased(READABLE_DOMAIN), ..self.clone() }
    }

    /// The record without its predecessor part. The digest is the same.
    #[must_use]
    pub fn without_predecessor(&self) -> Self {
        Self { predecessor: self.predecessor.erased(PREDECESSOR_DOMAIN), ..self.clone() }
    }

    /// The record with both parts erased. The digest is the same.
    #[must_use]
    pub fn erased(&self) -> Self {
        self.without_readable().without_predecessor()
    }

    /// The body of the readable part, unchecked; `None` if it was erased.
    #[must_use]
    pub fn readable(&self) -> Option<&[u8]> {
        self.readable.body()
    }

    /// The predecessor, unchecked; `None` if it was erased.
    pub fn predecessor(&self) -> Result<Option<Option<OrderKey>>, SideError> {
        match self.predecessor.body() {
            None => Ok(None),
            Some([]) => Ok(Some(None)),
            Some(body) => Ok(Some(Some(body.try_into().map_err(|_| SideError::Predecessor)?))),
        }
    }

    /// Checks that this is the side record that an entry commits to (`side`) and that its names are the committed ones (`name`);
    /// tells what it says.
    pub fn open(&self, name: &Hash, side: &Hash) -> Result<Opened, OpenError> {
        if self.digest() != *side {
            return Err(OpenError::Digest);
        }
        let mut readable = None;
        if let Some(body) = self.readable() {
            let Readable { salt, bucket, key, content } = decode_all(body).map_err(SideError::from)?;
            let opening = NameOpening { salt, bucket, key };
            opening.check(name)?;
            readable = Some((opening, content));
        }
        Ok(Opened { readable, predecessor: self.predecessor()? })
    }
}

impl NameOpening {
    /// Whether this is the bucket and key of a name commitment.
    pub fn check(&self, name: &Hash) -> Result<(), OpenError> {
        if name_commitment(&self.salt, &self.bucket, &self.key) == *name { Ok(()) } else { Err(OpenError::Name) }
    }
}

impl Part {
    fn body(&self) -> Option<&[u8]> {
        match self {
            Self::Open { body, .. } => Some(body),
            Self::Erased { .. } => None,
        }
    }

    fn hash(&self, domain: &[u8]) -> Hash {
        match self {
            Self::Open { salt, body } => {
                Sha256::new().chain_update(domain).chain_update(salt).chain_update(body).finalize().into()
            }
            Self::Erased { hash } => *hash,
        }
    }

    fn erased(&self, domain: &[u8]) -> Self {
        Self::Erased { hash: self.hash(domain) }
    }
}

/// `SHA-256("entangle/name/v1\n" || salt || u32 len(bucket) || bucket || u32 len(key) || key)`.
#[must_use]
pub fn name_commitment(salt: &[u8; 32], bucket: &str, key: &str) -> Hash {
    let len = |text: &str| u32::try_from(text.len()).unwrap_or(u32::MAX).to_be_bytes();
    Sha256::new()
        .chain_update(b"entangle/name/v1\n")
        .chain_update(salt)
        .chain_update(len(bucket))
        .chain_update(bucket)
        .chain_update(len(key))
        .chain_update(key)
        .finalize()
        .into()
}

/// Decodes CBOR that must take up all of `bytes`, and has only such items as `docs/internals/formats/receipt.md` allows.
pub fn decode_all<'b, T: Decode<'b, ()>>(bytes: &'b [u8]) -> Result<T, Error> {
    let mut decoder = minicbor::Decoder::new(bytes);
    // Every head is looked at first: where minicbor skips a field, it takes a break for an item.
    while let Some(head) = bytes.get(decoder.position()) {
        match (head >> 5, head & 31) {
            (0..=3, 0..=27) | (7, 20..=22) => decoder.skip()?,
            (4, 0..=27) => _ = decoder.array()?,
            (5, 0..=27) => _ = decoder.map()?,
            _ => return Err(Error::message("an item of an unexpected kind").at(decoder.position())),
        }
    }
    decoder.set_position(0);
    let value = decoder.decode()?;
    if decoder.position() == bytes.len() { Ok(value) } else { Err(Error::message("bytes are left over")) }
}
