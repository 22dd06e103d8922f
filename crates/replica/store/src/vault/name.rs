//! The names of chunks and shards. A name holds everything that garbage collection needs.

use std::fmt::Write as _;

use types::Timestamp;
use types::object::PlacementId;

use crate::external::{PieceName, Shape};

/// Names one chunk of one body.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ChunkName {
    /// The body.
    pub placement: PlacementId,
    /// When the body was placed.
    pub placed_at: Timestamp,
    /// The chunk's index in the body.
    pub index: u32,
    /// BLAKE3 of its bytes.
    pub digest: [u8; 32],
}

/// Names one file of a vault.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) enum Name {
    Chunk(ChunkName),
    Shard(PieceName),
}

impl Name {
    /// The path in the vault.
    pub(super) fn path(&self) -> String {
        match self {
            Self::Chunk(name) => name.path(),
            Self::Shard(PieceName { placement, placed_at, index, shape: Shape { data, parity, shard } }) => {
                let id = hex::encode(placement.0);
                format!("{}/{:016x}-{id}-{index:08x}-{data}-{parity}-{shard}.v1", &id[..2], placed_at.0)
            }
        }
    }

    /// The inverse of [`Name::path`]; `None` for any other path.
    pub(super) fn from_path(path: &str) -> Option<Self> {
        if !path.ends_with(".v1") {
            return ChunkName::from_path(path).map(Self::Chunk);
        }
        let (prefix, file) = path.split_once('/')?;
        let (placed_at, rest) = file.split_once('-')?;
        let (id, rest) = rest.split_once('-')?;
        PieceName::parse(&format!("{prefix}/{id}/{placed_at}-{rest}")).map(Self::Shard)
    }

    /// The body, when it was placed, and the chunk's index.
    pub(super) fn chunk(&self) -> (PlacementId, Timestamp, u32) {
        match self {
            Self::Chunk(name) => (name.placement, name.placed_at, name.index),
            Self::Shard(name) => (name.placement, name.placed_at, name.index),
        }
    }

    pub(super) fn prefix(&self) -> u8 {
        self.chunk().0.0[0]
    }
}

impl ChunkName {
    fn path(&self) -> String {
        let mut text = String::with_capacity(2 + 1 + 16 + 1 + 32 + 1 + 8 + 1 + 64);
        put_hex(&mut text, &self.placement.0[..1]);
        text.push('/');
        put_hex(&mut text, &self.placed_at.0.to_be_bytes());
        text.push('-');
        put_hex(&mut text, &self.placement.0);
        text.push('-');
        put_hex(&mut text, &self.index.to_be_bytes());
        text.push('-');
        put_hex(&mut text, &self.digest);
        text
    }

    fn from_path(path: &str) -> Option<Self> {
        let (_, name) = path.split_once('/')?;
        let mut parts = name.split('-');
        let found = Self {
            placed_at: Timestamp(u64::from_be_bytes(hex(parts.next()?)?)),
            placement: PlacementId(hex(parts.next()?)?),
            index: u32::from_be_bytes(hex(parts.next()?)?),
            digest: hex(parts.next()?)?,
        };
        (found.path() == path).then_some(found)
    }
}

fn put_hex(text: &mut String, bytes: &[u8]) {
    for byte in bytes {
        // Writing to a string cannot fail.
        let _ = write!(text, "{byte:02x}");
    }
}

fn hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let text = text.as_bytes();
    if text.len() != 2 * N {
        return None;
    }
    let digit = |byte: u8| char::from(byte).to_digit(16).and_then(|digit| u8::try_from(digit).ok());
    let mut bytes = [0; N];
    for (byte, pair) in bytes.iter_mut().zip(text.as_chunks::<2>().0) {
        *byte = digit(pair[0])? << 4 | digit(pair[1])?;
    }
    Some(bytes)
}
