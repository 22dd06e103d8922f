//! The cache of hot objects: decoded rows with their inline bodies, limited by size.
//!
//! An entry is served only while its key's slot has the generation at which the entry was read (`replica/gate.rs`),
//! so it is never older than an acknowledged write.

use std::sync::{Arc, OnceLock};

use bodies::keys::{ClusterKey, DataKey};
use bytes::Bytes;
use catalog::rows::{IndexedPart, ObjectRow};
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use types::object::{Chunk, Placement, SealedKey};
use types::state::ReadError;

use crate::replica::gate::Generation;

/// How much of an object a lookup reads. Each level includes the earlier ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Detail {
    /// Only its row.
    Row,
    /// The numbers, lengths and checksums of its parts, which take one more row.
    Parts,
    /// Its inline bodies, and where its other bytes are.
    Bytes,
}

/// Decides from the row of an object how much more of it is read. The rest then belongs to the same version as that row.
pub type Needs<'a> = dyn Fn(&ObjectRow) -> Detail + Sync + 'a;

/// An object as it was read at one instant: its row and, if they were needed, its parts and where its bytes are.
#[derive(Debug)]
pub struct CachedObject {
    /// The bucket.
    pub bucket: String,
    /// The key.
    pub key: String,
    /// Its row; may be a delete marker.
    pub row: ObjectRow,
    /// How much was read.
    pub detail: Detail,
    /// Its parts, if it was uploaded in parts. Empty below [`Detail::Parts`].
    pub parts: Vec<IndexedPart>,
    /// Empty below [`Detail::Bytes`].
    pub(crate) pieces: Vec<Piece>,
    pub(crate) generation: Generation,
    /// With SSE-KMS, the result of [`CachedObject::unlock`], which only a caller with a valid data key gets.
    pub(super) unlocked: OnceLock<Arc<CachedObject>>,
}

/// A run of an object's bytes that lies in one place. Runs follow one another without gaps.
#[derive(Clone, Debug)]
pub(crate) enum Piece {
    /// Here, and plain.
    Inline(Bytes),
    /// Here, and encrypted with a key that needs the object's data key.
    Locked(Bytes, SealedKey),
    /// In the vault, and what the bytes are encrypted with, if they are.
    Placed(Placement, Option<SealedKey>),
}

impl Piece {
    /// An encrypted inline body, which is decrypted unless its key is locked.
    pub(super) fn encrypted(cluster: &ClusterKey, bytes: Bytes, key: SealedKey) -> Result<Self, ReadError> {
        if key.is_locked() {
            return Ok(Self::Locked(bytes, key));
        }
        let plain = cluster.decrypt(&key, bytes);
        plain.map(Self::Inline).map_err(|error| ReadError(format!("an encrypted body cannot be decrypted: {error}")))
    }

    /// Length in bytes.
    pub(crate) fn len(&self) -> u64 {
        match self {
            Self::Inline(bytes) | Self::Locked(bytes, _) => bytes.len() as u64,
            Self::Placed(placement, _) => placement.len(),
        }
    }

    fn held_len(&self) -> usize {
        match self {
            Self::Inline(bytes) | Self::Locked(bytes, _) => bytes.len(),
            Self::Placed(placement, sealed_key) => {
                placement.chunks.len() * size_of::<Chunk>() + sealed_key.as_ref().map_or(0, |key| key.0.len())
            }
        }
    }
}

impl CachedObject {
    /// Whether enough of it was read for these needs.
    #[must_use]
    pub fn meets(&self, needs: &Needs<'_>) -> bool {
        self.detail == Detail::Bytes || self.detail >= needs(&self.row)
    }

    /// All of its bytes, if they are at hand without touching the vault.
    #[must_use]
    pub fn inline(&self) -> Option<Bytes> {
        match self.pieces.as_slice() {
            [] if self.detail == Detail::Bytes => Some(Bytes::new()),
            [Piece::Inline(bytes)] => Some(bytes.clone()),
            _ => None,
        }
    }

    /// The same object with body keys that the cluster key opens.
    pub(crate) fn unlock(&self, cluster: &ClusterKey, key: &DataKey) -> Result<Arc<Self>, ReadError> {
        if let Some(unlocked) = self.unlocked.get() {
            return Ok(Arc::clone(unlocked));
        }
        let unlock = |piece: &Piece| match piece {
            Piece::Locked(bytes, locked) => Piece::encrypted(cluster, bytes.clone(), key.unlock(locked)),
            Piece::Placed(placement, Some(locked)) => Ok(Piece::Placed(placement.clone(), Some(key.unlock(locked)))),
            Piece::Inline(_) | Piece::Placed(_, None) => Ok(piece.clone()),
        };
        let unlocked = Self {
            bucket: self.bucket.clone(),
            key: self.key.clone(),
            row: self.row.clone(),
            detail: self.detail,
            parts: self.parts.clone(),
            pieces: self.pieces.iter().map(unlock).collect::<Result<_, _>>()?,
            generation: self.generation,
            unlocked: OnceLock::new(),
        };
        Ok(Arc::clone(self.unlocked.get_or_init(|| Arc::new(unlocked))))
    }
}

fn part_held_len(part: &IndexedPart) -> usize {
    size_of::<IndexedPart>() + part.checksum.as_ref().map_or(0, |checksum| checksum.value.len())
}

#[derive(Clone)]
struct ByLen;

impl Weighter<Vec<u8>, Arc<CachedObject>> for ByLen {
    fn weight(&self, name: &Vec<u8>, object: &Arc<CachedObject>) -> u64 {
        /// What an entry costs beside its bytes, about.
        const ENTRY_OVERHEAD: usize = 512;
        /// What a piece costs beside its bytes or chunks.
        const PIECE_OVERHEAD: usize = size_of::<Piece>();
        let pieces = object.pieces.iter().map(|piece| PIECE_OVERHEAD + piece.held_len()).sum::<usize>();
        let parts = object.parts.iter().map(part_held_len).sum::<usize>();
        let len = ENTRY_OVERHEAD + 2 * name.len() + pieces + parts;
        // An SSE-KMS object also holds its unlocked form.
        object.row.attributes.kms.as_ref().map_or(len, |envelope| 2 * (len + envelope.wrapped.len())) as u64
    }
}

/// Hot objects by bucket and key. Current versions, and objects at a point in history.
pub(crate) struct ObjectCache {
    cache: Option<Cache<Vec<u8>, Arc<CachedObject>, ByLen>>,
}

/// Bucket names hold no NUL, so the pair is unambiguous.
fn name(bucket: &str, key: &str) -> Vec<u8> {
    let mut name = Vec::with_capacity(bucket.len() + 1 + key.len());
    name.extend_from_slice(bucket.as_bytes());
    name.push(0);
    name.extend_from_slice(key.as_bytes());
    name
}

impl ObjectCache {
    /// A cache of at most `len` bytes; none at all for 0.
    pub(crate) fn new(len: u64) -> Self {
        /// What an entry is taken to weigh when the number of entries is guessed.
        const ENTRY_LEN_GUESS: u64 = 1536;
        let items = usize::try_from(len / ENTRY_LEN_GUESS).unwrap_or(usize::MAX);
        Self { cache: (len > 0).then(|| Cache::with_weighter(items, len, ByLen)) }
    }

    /// The object, if it is here and was read under `generation`.
    pub(crate) fn find(&self, bucket: &str, key: &str, generation: Generation) -> Option<Arc<CachedObject>> {
        if !generation.is_settled() {
            return None;
        }
        let found = self.cache.as_ref()?.get(&name(bucket, key))?;
        (found.generation == generation).then_some(found)
    }

    pub(crate) fn keep(&self, object: &Arc<CachedObject>) {
        self.keep_as(&object.bucket, object);
    }

    /// Keeps an object under another name than that of its bucket.
    pub(crate) fn keep_as(&self, bucket: &str, object: &Arc<CachedObject>) {
        if let Some(cache) = self.cache.as_ref().filter(|_| object.generation.is_settled()) {
            cache.insert(name(bucket, &object.key), object.clone());
        }
    }

    /// Bytes held, about.
    pub(crate) fn len(&self) -> u64 {
        self.cache.as_ref().map_or(0, Cache::weight)
    }
}
