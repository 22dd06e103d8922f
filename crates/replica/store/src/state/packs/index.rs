//! The rows that say which packed body a key has, where that body is, and what each pack holds.

use std::collections::BTreeMap;

use bytes::Bytes;
use types::state::{BodyDigest, ReadError};

use crate::state::rows::{Change, Rows, Space};

/// The first byte of a key: from the key of a body to its digest.
pub(super) const POINTER: u8 = b'b';
/// From a hash to its [`Content`].
pub(super) const CONTENT: u8 = b'c';
/// From a pack and an offset to the digest of the body there.
const EXTENT: u8 = b'e';
/// From a pack to its [`Usage`].
const USAGE: u8 = b'p';
/// The row that says how far the migration has come.
pub(super) const MIGRATION: &[u8] = b"m";

/// Where the bytes of a body are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Extent {
    pub(super) pack: u64,
    pub(super) offset: u32,
    pub(super) len: u32,
}

/// A body that is stored once for all keys that have it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Content {
    pub(super) at: Extent,
    /// XXH3-64 of the bytes, which is cheaper to check on each read than the hash.
    pub(super) checksum: u64,
    /// The number of keys.
    pub(super) references: u64,
}

/// The bytes of one pack.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Usage {
    pub(super) len: u64,
    /// Those of bodies that a key refers to.
    pub(super) live_len: u64,
    /// Those of the others that are known to be zeros.
    pub(super) wiped_len: u64,
}

impl Usage {
    pub(super) fn dead_len(self) -> u64 {
        self.len.saturating_sub(self.live_len)
    }

    /// The change that stores or removes the usage of a pack.
    pub(super) fn change(pack: u64, usage: Option<Self>) -> Change {
        let encode = |usage: Self| [usage.len, usage.live_len, usage.wiped_len].map(u64::to_be_bytes).concat().into();
        Change { space: Space::PackIndex, key: key(USAGE, &pack.to_be_bytes()), value: usage.map(encode) }
    }
}

pub(super) fn key(kind: u8, rest: &[u8]) -> Bytes {
    [&[kind], rest].concat().into()
}

fn extent_key(pack: u64, offset: u32) -> Bytes {
    [&[EXTENT][..], &pack.to_be_bytes(), &offset.to_be_bytes()].concat().into()
}

pub(super) fn pointer(rows: &dyn Rows, body_key: &[u8]) -> Result<Option<BodyDigest>, ReadError> {
    rows.get(Space::PackIndex, &key(POINTER, body_key))?.as_deref().map(decode_digest).transpose()
}

pub(super) fn content(rows: &dyn Rows, hash: &[u8; 32]) -> Result<Option<Content>, ReadError> {
    rows.get(Space::PackIndex, &key(CONTENT, hash))?.as_deref().map(decode_content).transpose()
}

/// The content that a pointer names.
pub(super) fn referenced(content: Option<Content>) -> Result<Content, ReadError> {
    content.ok_or_else(|| ReadError("the index of the pack files lacks a body".to_owned()))
}

pub(super) type Extents = Vec<(Extent, [u8; 32])>;

/// The live bodies of a pack with their hashes, by offset.
pub(super) fn extents(rows: &dyn Rows, pack: u64) -> Result<Extents, ReadError> {
    let (extents, error) = extents_from(rows, pack, 0);
    error.map_or(Ok(extents), Err)
}

/// The same from an offset up to the first row that cannot be read, and that row's error.
pub(super) fn extents_from(rows: &dyn Rows, pack: u64, offset: u32) -> (Extents, Option<ReadError>) {
    let decode = |(key, value): (Bytes, Bytes)| {
        let offset = u32::from_be_bytes(*key.last_chunk().ok_or_else(malformed)?);
        decode_digest(&value).map(|digest| (Extent { pack, offset, len: digest.len }, digest.hash))
    };
    let found = rows.range(Space::PackIndex, &extent_key(pack, offset), &extent_key(pack, u32::MAX));
    let mut error = None;
    let extents = found.map_while(|row| row.and_then(decode).map_err(|met| error = Some(met)).ok()).collect();
    (extents, error)
}

/// The stored usage of all packs.
pub(super) fn usages(rows: &dyn Rows) -> Result<BTreeMap<u64, Usage>, ReadError> {
    let decode = |(key, value): (Bytes, Bytes)| {
        let (pack, mut rest) = (u64::from_be_bytes(take(&mut &key[1..])?), &value[..]);
        let mut number = || take(&mut rest).map(u64::from_be_bytes);
        Ok((pack, Usage { len: number()?, live_len: number()?, wiped_len: number()? }))
    };
    rows.range(Space::PackIndex, &[USAGE], &[USAGE + 1]).map(|row| row.and_then(decode)).collect()
}

pub(super) fn decode_digest(mut value: &[u8]) -> Result<BodyDigest, ReadError> {
    Ok(BodyDigest { hash: take(&mut value)?, len: u32::from_be_bytes(take(&mut value)?) })
}

/// A link that no body has.
pub(in crate::state) fn link_to_nothing() -> Bytes {
    encode_digest(BodyDigest { len: 0, hash: [0; 32] })
}

fn encode_digest(digest: BodyDigest) -> Bytes {
    [&digest.hash[..], &digest.len.to_be_bytes()].concat().into()
}

pub(super) fn decode_content(mut value: &[u8]) -> Result<Content, ReadError> {
    let rest = &mut value;
    let pack = u64::from_be_bytes(take(rest)?);
    let at = Extent { pack, offset: u32::from_be_bytes(take(rest)?), len: u32::from_be_bytes(take(rest)?) };
    Ok(Content { at, checksum: u64::from_be_bytes(take(rest)?), references: u64::from_be_bytes(take(rest)?) })
}

fn encode_content(Content { at, checksum, references }: Content) -> Bytes {
    let place = [&at.pack.to_be_bytes()[..], &at.offset.to_be_bytes(), &at.len.to_be_bytes()].concat();
    [&place[..], &checksum.to_be_bytes(), &references.to_be_bytes()].concat().into()
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Result<[u8; N], ReadError> {
    let (first, rest) = bytes.split_first_chunk().ok_or_else(malformed)?;
    *bytes = rest;
    Ok(*first)
}

fn malformed() -> ReadError {
    ReadError("the index of the pack files has a malformed row".to_owned())
}

/// The changes of one batch to the index and to the unpacked bodies. Its reads see its own changes.
pub(super) struct Edit<'a> {
    rows: &'a dyn Rows,
    pending: BTreeMap<(Space, Bytes), Option<Bytes>>,
    /// By how much the live bytes of each pack change.
    live_lens: BTreeMap<u64, i64>,
}

impl<'a> Edit<'a> {
    pub(super) fn new(rows: &'a dyn Rows) -> Self {
        Self { rows, pending: BTreeMap::new(), live_lens: BTreeMap::new() }
    }

    pub(super) fn get(&self, space: Space, key: Bytes) -> Result<Option<Bytes>, ReadError> {
        let place = (space, key);
        self.pending.get(&place).map_or_else(|| self.rows.get(space, &place.1), |value| Ok(value.clone()))
    }

    pub(super) fn set(&mut self, space: Space, key: Bytes, value: Option<Bytes>) {
        self.pending.insert((space, key), value);
    }

    pub(super) fn content(&self, hash: &[u8; 32]) -> Result<Option<Content>, ReadError> {
        self.get(Space::PackIndex, key(CONTENT, hash))?.as_deref().map(decode_content).transpose()
    }

    /// Replaces the row of a body, and with it the extents and live bytes of the packs that it leaves and enters.
    pub(super) fn replace_content(&mut self, hash: [u8; 32], old: Option<Content>, new: Option<Content>) {
        self.set(Space::PackIndex, key(CONTENT, &hash), new.map(encode_content));
        let (from, to) = (old.map(|old| old.at), new.map(|new| new.at));
        if from == to {
            return;
        }
        if let Some(Extent { pack, offset, len }) = from {
            self.set(Space::PackIndex, extent_key(pack, offset), None);
            *self.live_lens.entry(pack).or_default() -= i64::from(len);
        }
        if let Some(Extent { pack, offset, len }) = to {
            self.set(Space::PackIndex, extent_key(pack, offset), Some(encode_digest(BodyDigest { len, hash })));
            *self.live_lens.entry(pack).or_default() += i64::from(len);
        }
    }

    /// Sets or removes the pointer of a key, and releases the body that it named. The new body must already count the key.
    /// Returns whether the key had a pointer.
    pub(super) fn point(&mut self, body_key: &[u8], to: Option<BodyDigest>) -> Result<bool, ReadError> {
        let place = key(POINTER, body_key);
        let old = self.get(Space::PackIndex, place.clone())?.as_deref().map(decode_digest).transpose()?;
        if old != to {
            self.set(Space::PackIndex, place, to.map(encode_digest));
        }
        let Some(old) = old else { return Ok(false) };
        let content = referenced(self.content(&old.hash)?)?;
        let left = (content.references > 1).then(|| Content { references: content.references - 1, ..content });
        self.replace_content(old.hash, Some(content), left);
        Ok(true)
    }

    /// The changed rows, and the change of the live bytes of each pack.
    pub(super) fn finish(self) -> (impl Iterator<Item = Change> + use<>, BTreeMap<u64, i64>) {
        (self.pending.into_iter().map(|((space, key), value)| Change { space, key, value }), self.live_lens)
    }
}
