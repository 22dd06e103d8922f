//! Forms entries and their encoded side records in one reused buffer, with the caller's implementation of SHA-256.
//!
//! The bytes are those of [`Entry::from_fact`], which uses the verifier's types and is the reference.

use core::convert::Infallible;

use minicbor::Encoder;
use minicbor::encode::Error;
use types::fact::Fact;
use types::limits::KEY_LEN_MAX;
use types::{Epoch, GroupId};

use crate::entry::Entry;
use crate::side::{
    BUCKET_LEN_MAX, NAME_SALT_DOMAIN, PREDECESSOR_SALT_DOMAIN, READABLE_SALT_DOMAIN, SideRecord, bounded_detail,
    shortened,
};
use crate::tree::Hash;

const NAME_DOMAIN: &[u8] = b"entangle/name/v1\n";
const READABLE_DOMAIN: &[u8] = b"entangle/side-readable/v1\n";
const PREDECESSOR_DOMAIN: &[u8] = b"entangle/side-predecessor/v1\n";
const SIDE_DOMAIN: &[u8] = b"entangle/side/v1\n";

type Encoded = Result<(), Error<Infallible>>;

/// Turns facts into entries.
pub struct EntryEncoder {
    sha256: fn(&[u8]) -> Hash,
    /// The readable part of the current side record, after its domain and its salt.
    readable: Vec<u8>,
    /// The message that is hashed next, and finally the side record.
    buffer: Vec<u8>,
}

impl EntryEncoder {
    /// `sha256` must compute SHA-256.
    #[must_use]
    pub fn new(sha256: fn(&[u8]) -> Hash) -> Self {
        Self { sha256, readable: Vec::with_capacity(384), buffer: Vec::with_capacity(384) }
    }

    /// The entry of a fact, and its encoded side record.
    pub fn encode(&mut self, fact: &Fact, epoch: Epoch, group: GroupId) -> (Entry, &[u8]) {
        let (bucket, cut_bucket) = shortened(&fact.bucket, BUCKET_LEN_MAX);
        let (key, cut_key) = shortened(&fact.key, KEY_LEN_MAX);
        let (detail, cut_detail) = bounded_detail(&fact.detail);
        let item = fact.order.item.to_be_bytes();
        let [name_salt, readable_salt, predecessor_salt] =
            [NAME_SALT_DOMAIN, READABLE_SALT_DOMAIN, PREDECESSOR_SALT_DOMAIN]
                .map(|domain| self.hash(&[domain, &fact.salt, &item]));

        let len = |text: &str| u32::try_from(text.len()).unwrap_or(u32::MAX).to_be_bytes();
        let name = self.hash(&[NAME_DOMAIN, &name_salt, &len(&bucket), bucket.as_bytes(), &len(&key), key.as_bytes()]);

        self.readable.clear();
        self.readable.extend_from_slice(READABLE_DOMAIN);
        self.readable.extend_from_slice(&readable_salt);
        let start = self.readable.len();
        append(&mut self.readable, |out| {
            out.array(5)?.bytes(&name_salt)?.str(&bucket)?.str(&key)?;
            out.encode(&*detail)?.bool(cut_bucket || cut_key || cut_detail)?.ok()
        });
        let readable_hash = (self.sha256)(&self.readable);

        let predecessor = fact.detail.predecessor.map(|order| order.to_bytes());
        let predecessor: &[u8] = predecessor.as_ref().map_or(&[][..], |order| &order[..]);
        let predecessor_hash = self.hash(&[PREDECESSOR_DOMAIN, &predecessor_salt, predecessor]);
        let side = self.hash(&[SIDE_DOMAIN, &readable_hash, &predecessor_hash]);

        let parts = [(readable_salt, &self.readable[start..]), (predecessor_salt, predecessor)];
        self.buffer.clear();
        append(&mut self.buffer, |out| {
            out.array(3)?.u8(SideRecord::VERSION)?;
            for (salt, body) in parts {
                // Variant 0 of a part: it is open.
                out.array(2)?.u8(0)?.array(2)?.bytes(&salt)?.bytes(body)?;
            }
            Ok(())
        });
        let entry = Entry { kind: fact.kind, outcome: fact.outcome, epoch, order: fact.order, group, name, side };
        (entry, self.buffer.as_slice())
    }

    fn hash(&mut self, parts: &[&[u8]]) -> Hash {
        self.buffer.clear();
        for part in parts {
            self.buffer.extend_from_slice(part);
        }
        (self.sha256)(&self.buffer)
    }
}

/// The same as [`crate::tree::leaf_hash`] for an encoded entry, with the caller's implementation of SHA-256.
#[must_use]
pub fn leaf_hash_with(sha256: fn(&[u8]) -> Hash, entry: &[u8; Entry::LEN]) -> Hash {
    let mut message = [0; 1 + Entry::LEN];
    message[1..].copy_from_slice(entry);
    sha256(&message)
}

fn append(out: &mut Vec<u8>, encode: impl FnOnce(&mut Encoder<&mut Vec<u8>>) -> Encoded) {
    encode(&mut Encoder::new(out)).expect("encoding into a vector cannot fail");
}
