//! The inner nodes of a chunk's BLAKE3 tree. The hashes of its blocks lead to its ordinary digest, so they verify a range
//! without the rest of the chunk, and need no protection of their own.

use std::ops::Range;

use blake3::hazmat::{ChainingValue, HasherExt as _, Mode, merge_subtrees_non_root, merge_subtrees_root};
use types::object::Chunk;

/// Bytes of a block. The last block of a chunk may be shorter.
pub const BLOCK_LEN: usize = 64 * 1024;
const HASH_LEN: usize = size_of::<ChainingValue>();

/// The hashes of all blocks of a chunk.
#[derive(Clone, Debug)]
pub struct BlockHashes(Vec<ChainingValue>);

impl BlockHashes {
    /// A shorter chunk is read whole. Its hashes would take a block of the file system, and save little.
    pub const STORED_FROM_LEN: usize = 4 * BLOCK_LEN + 1;

    /// Hashes each block.
    #[must_use]
    pub fn of(chunk: &[u8]) -> Self {
        Self(hashes(0, chunk))
    }

    /// The digest of a chunk and, if they are wanted, its block hashes. Both take one pass over the bytes.
    #[must_use]
    pub fn digest_with(chunk: &[u8], wants_hashes: bool) -> ([u8; 32], Option<Self>) {
        match wants_hashes.then(|| Self::of(chunk)) {
            Some(hashes) => (hashes.digest(chunk), Some(hashes)),
            None => (*blake3::hash(chunk).as_bytes(), None),
        }
    }

    /// The hashes in `stored`, if they lead to the chunk's digest. The chunk must have several blocks.
    #[must_use]
    pub fn verified(chunk: Chunk, stored: &[u8]) -> Option<Self> {
        let hashes = (stored.len() == Self::len_of(chunk)).then(|| Self(stored.as_chunks().0.to_vec()))?;
        (hashes.root()? == chunk.digest).then_some(hashes)
    }

    /// Bytes of a chunk's block hashes.
    #[must_use]
    pub fn len_of(chunk: Chunk) -> usize {
        (chunk.len as usize).div_ceil(BLOCK_LEN) * HASH_LEN
    }

    /// Whether `bytes` are whole blocks of the chunk that begin at `start`.
    #[must_use]
    pub fn matches(&self, start: usize, bytes: &[u8]) -> bool {
        let expected = self.0.get(start / BLOCK_LEN..).filter(|_| start.is_multiple_of(BLOCK_LEN));
        expected.is_some_and(|expected| expected.starts_with(&hashes(start, bytes)))
    }

    /// The digest of the chunk that was hashed. Only a chunk of a single block is read again.
    #[must_use]
    pub fn digest(&self, chunk: &[u8]) -> [u8; 32] {
        self.root().unwrap_or_else(|| *blake3::hash(chunk).as_bytes())
    }

    /// The chaining value of the first `len` bytes, if those are whole blocks that form a subtree and the chunk is longer.
    #[must_use]
    pub fn subtree_hash(&self, len: usize) -> Option<ChainingValue> {
        let count = len / BLOCK_LEN;
        (len.is_power_of_two() && (1..self.0.len()).contains(&count)).then(|| merge(&self.0[..count]))
    }

    /// The hashes as they are stored and sent.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_flattened()
    }

    /// The digest of a single block does not follow from its chaining value.
    fn root(&self) -> Option<[u8; 32]> {
        let (left, right) = (self.0.len() >= 2).then(|| halves(&self.0))?;
        Some(*merge_subtrees_root(&merge(left), &merge(right), Mode::Hash).as_bytes())
    }
}

/// Whether a range consists of whole blocks of a chunk of `len` bytes, and of at least one.
pub(super) fn are_whole(blocks: &Range<usize>, len: usize) -> bool {
    let ends_well = blocks.end == len || (blocks.end < len && blocks.end.is_multiple_of(BLOCK_LEN));
    blocks.start < blocks.end && blocks.start.is_multiple_of(BLOCK_LEN) && ends_well
}

fn hashes(start: usize, bytes: &[u8]) -> Vec<ChainingValue> {
    let hash = |(offset, block)| blake3::Hasher::new().set_input_offset(offset).update(block).finalize_non_root();
    (start as u64..).step_by(BLOCK_LEN).zip(bytes.chunks(BLOCK_LEN)).map(hash).collect()
}

fn halves(hashes: &[ChainingValue]) -> (&[ChainingValue], &[ChainingValue]) {
    hashes.split_at(hashes.len().next_power_of_two() / 2)
}

fn merge(hashes: &[ChainingValue]) -> ChainingValue {
    if let [one] = hashes {
        return *one;
    }
    let (left, right) = halves(hashes);
    merge_subtrees_non_root(&merge(left), &merge(right), Mode::Hash)
}
