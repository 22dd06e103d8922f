//! The side record: what an entry says, readably. It stands beside the tree, salted and in two parts, each of which
//! can be erased or disclosed alone while every proof stays valid. `docs/internals/formats/ledger.md` is its document.

use std::borrow::Cow;

pub use ::verify::side::{NameOpening, OpenError, SideError, SideRecord, name_commitment};
use ::verify::side::{Part, decode_all};
use minicbor::{Decode, Encode};
use sha2::{Digest as _, Sha256};
use types::OrderKey;
use types::fact::{Fact, FactDetail};
use types::limits::KEY_LEN_MAX;

use crate::entry::Entry;
use crate::tree::Hash;

/// Bytes of a bucket's name in a commitment or a side record (S3 allows 63). A longer one is shortened.
pub const BUCKET_LEN_MAX: usize = 255;
/// Bytes of the principal in a side record. A longer one is shortened.
pub const PRINCIPAL_LEN_MAX: usize = 128;
/// Bytes of an ETag in a side record. A longer one is shortened.
pub const ETAG_LEN_MAX: usize = 128;
/// Bytes of a condition in a side record. A longer one is shortened.
pub const CONDITION_LEN_MAX: usize = 2048;
/// Bytes of a refusal in a side record. A longer one is shortened.
pub const REFUSAL_LEN_MAX: usize = 1024;
/// Bytes of a configuration in a side record. Of a longer one its SHA-256 stands there.
pub const CONFIGURATION_LEN_MAX: usize = 8 * 1024;

pub(crate) const NAME_SALT_DOMAIN: &[u8] = b"entangle/salt/name/v1\n";
pub(crate) const READABLE_SALT_DOMAIN: &[u8] = b"entangle/salt/readable/v1\n";
pub(crate) const PREDECESSOR_SALT_DOMAIN: &[u8] = b"entangle/salt/predecessor/v1\n";

/// The readable part of a side record.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Readable {
    /// The salt of the entry's name commitment.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub name_salt: [u8; 32],
    /// The bucket; empty for cluster-wide changes.
    #[n(1)]
    pub bucket: String,
    /// The key; empty where none is meant.
    #[n(2)]
    pub key: String,
    /// What happened. Its `predecessor` is always `None`: that stands in a part of its own.
    #[n(3)]
    pub detail: FactDetail,
    /// Some text above was over its limit and is shortened ([`shortened`]), or the configuration is its SHA-256.
    #[n(4)]
    pub shortened: bool,
}

/// What a side record tells of its entry, after the check that it belongs to it. `None`: erased or not disclosed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Opened {
    /// The readable part.
    pub readable: Option<Readable>,
    /// The order key of the write of the same key that this one follows (`Some(None)`: there was none).
    pub predecessor: Option<Option<OrderKey>>,
}

/// What a side record tells, unchecked: [`opens`] also checks that it belongs to an entry.
pub fn open(side: &SideRecord) -> Result<Opened, SideError> {
    let readable = side.readable().map(decode_all::<Readable>).transpose()?;
    if readable.as_ref().is_some_and(|readable| readable.detail.predecessor.is_some()) {
        return Err(SideError::Predecessor);
    }
    let predecessor = side.predecessor()?;
    Ok(Opened { readable, predecessor: predecessor.map(|order| order.map(|order| OrderKey::from_bytes(&order))) })
}

/// Bucket and key of a stored side record, without a look at the rest of it: for whoever searches many. `None`: they were erased, or
/// it is that of a block entry.
pub fn names(bytes: &[u8]) -> Result<Option<(&str, &str)>, SideError> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let mut record = minicbor::Decoder::new(bytes);
    record.array()?;
    let version = record.u8()?;
    if version != SideRecord::VERSION {
        return Err(SideError::Version(version));
    }
    record.array()?;
    let is_open = record.u32()? == 0;
    if !is_open {
        return Ok(None);
    }
    record.array()?;
    record.bytes()?;
    let mut readable = minicbor::Decoder::new(record.bytes()?);
    readable.array()?;
    readable.bytes()?;
    Ok(Some((readable.str()?, readable.str()?)))
}

impl Readable {
    /// Bucket and key alone, for disclosure without the rest.
    #[must_use]
    pub fn name(&self) -> NameOpening {
        NameOpening { salt: self.name_salt, bucket: self.bucket.clone(), key: self.key.clone() }
    }
}

/// Checks that the side record is the one that the entry commits to and that its names are the committed ones; tells
/// what it says.
pub fn opens(entry: &Entry, side: &SideRecord) -> Result<Opened, OpenError> {
    if entry.is_block() {
        return Err(OpenError::Digest);
    }
    side.open(&entry.name, &entry.side)?;
    Ok(open(side)?)
}

/// The salts of an entry: each reveals nothing of the others, nor of those of the command's other items.
fn derived_salt(domain: &[u8], fact: &Fact) -> [u8; 32] {
    Sha256::new()
        .chain_update(domain)
        .chain_update(fact.salt)
        .chain_update(fact.order.item.to_be_bytes())
        .finalize()
        .into()
}

/// The name commitment and the side record of a fact.
pub(crate) fn of_fact(fact: &Fact) -> (Hash, SideRecord) {
    let (bucket, cut_bucket) = shortened(&fact.bucket, BUCKET_LEN_MAX);
    let (key, cut_key) = shortened(&fact.key, KEY_LEN_MAX);
    let (detail, cut_detail) = bounded_detail(&fact.detail);
    let name_salt = derived_salt(NAME_SALT_DOMAIN, fact);
    let name = name_commitment(&name_salt, &bucket, &key);
    let readable = Readable {
        name_salt,
        bucket: bucket.into_owned(),
        key: key.into_owned(),
        detail: detail.into_owned(),
        shortened: cut_bucket || cut_key || cut_detail,
    };
    let mut body = Vec::with_capacity(256);
    minicbor::encode(&readable, &mut body).expect("encoding into a vector cannot fail");
    let predecessor = fact.detail.predecessor.map_or_else(Vec::new, |order| order.to_bytes().to_vec());
    let readable = Part::Open { salt: derived_salt(READABLE_SALT_DOMAIN, fact), body };
    let predecessor = Part::Open { salt: derived_salt(PREDECESSOR_SALT_DOMAIN, fact), body: predecessor };
    (name, SideRecord::new(readable, predecessor))
}

/// The detail without its predecessor, every text within its limit; and whether any had to be shortened.
pub(crate) fn bounded_detail(detail: &FactDetail) -> (Cow<'_, FactDetail>, bool) {
    let fits = |text: &Option<String>, len_max: usize| text.as_ref().is_none_or(|text| text.len() <= len_max);
    let is_unchanged = detail.predecessor.is_none()
        && detail.source.is_none()
        && detail.configuration.is_none()
        && detail.principal.len() <= PRINCIPAL_LEN_MAX
        && fits(&detail.etag, ETAG_LEN_MAX)
        && fits(&detail.condition, CONDITION_LEN_MAX)
        && fits(&detail.refusal, REFUSAL_LEN_MAX);
    if is_unchanged {
        return (Cow::Borrowed(detail), false);
    }
    let mut out = FactDetail { predecessor: None, ..detail.clone() };
    let mut cut = shorten(&mut out.principal, PRINCIPAL_LEN_MAX);
    for (text, max) in
        [(&mut out.etag, ETAG_LEN_MAX), (&mut out.condition, CONDITION_LEN_MAX), (&mut out.refusal, REFUSAL_LEN_MAX)]
    {
        cut |= text.as_mut().is_some_and(|text| shorten(text, max));
    }
    if let Some((bucket, key)) = &mut out.source {
        cut |= shorten(bucket, BUCKET_LEN_MAX);
        cut |= shorten(key, KEY_LEN_MAX);
    }
    if let Some(configuration) = &mut out.configuration
        && configuration.len() > CONFIGURATION_LEN_MAX
    {
        *configuration = Sha256::digest(&*configuration).to_vec();
        cut = true;
    }
    (Cow::Owned(out), cut)
}

fn shorten(text: &mut String, len_max: usize) -> bool {
    match shortened(text, len_max) {
        (Cow::Owned(short), true) => {
            *text = short;
            true
        }
        _ => false,
    }
}

/// A text of more than `len_max` bytes as a side record gives it: its longest prefix of whole characters within
/// `len_max` bytes, an ellipsis, and the SHA-256 of the whole in hex. Such a text is longer than `len_max`, so it is
/// never mistaken for one that was given.
#[must_use]
pub fn shortened(text: &str, len_max: usize) -> (Cow<'_, str>, bool) {
    if text.len() <= len_max {
        return (Cow::Borrowed(text), false);
    }
    let mut short = text[..text.floor_char_boundary(len_max)].to_owned();
    short.push('…');
    for byte in Sha256::digest(text) {
        short.extend([byte >> 4, byte & 15].map(|digit| char::from_digit(u32::from(digit), 16).unwrap_or('0')));
    }
    (Cow::Owned(short), true)
}
