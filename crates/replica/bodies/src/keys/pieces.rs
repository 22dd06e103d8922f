//! Encryption of the pieces in external vaults (`docs/internals/formats/vault.md`). Each piece has its own key, derived from its
//! name and the chunk's digest, and is sealed in blocks. A range can therefore be verified alone, and a piece that a
//! provider changes, swaps or replays does not open.

use std::ops::Range;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, Prk, Salt};
use bytes::Bytes;
use store::external::code::shard_len;
use store::external::{PieceName, Shape};
pub(crate) use store::vault::BLOCK_LEN;
use zeroize::Zeroizing;

use super::{ClusterKey, Secret, UnsealError, random};
use crate::chunk::WireChunk;

const TAG_LEN: usize = 16;
const OVERHEAD_LEN: usize = NONCE_LEN + TAG_LEN;
const DOMAIN: &[u8] = b"entangle/piece/v1\n";
/// The storage key is sealed like the secret of an access key of this name, which no access key can have.
const SEALED_AS: &str = "\0vaults";

/// The key from which the keys of all pieces are derived.
pub struct StorageKey(Prk);

impl StorageKey {
    /// A new key, sealed for the catalog.
    pub fn draw(cluster: &ClusterKey) -> Bytes {
        cluster.seal(SEALED_AS, &Secret::new(hex::encode(random::<32>()))).into()
    }

    /// Opens the result of [`StorageKey::draw`].
    pub fn open(cluster: &ClusterKey, sealed: &[u8]) -> Result<Self, UnsealError> {
        Ok(Self(Salt::none(HKDF_SHA256).extract(cluster.open(SEALED_AS, sealed)?.expose().as_bytes())))
    }

    /// Encrypts a whole piece.
    pub fn seal(&self, name: &PieceName, digest: &[u8; 32], plain: &[u8]) -> Bytes {
        self.of(name, digest).seal(plain)
    }

    /// Decrypts the blocks that begin at the plain offset `start`; `None` if any is not authentic.
    pub fn unseal(&self, name: &PieceName, digest: &[u8; 32], start: usize, sealed: &[u8]) -> Option<Bytes> {
        self.of(name, digest).unseal(start, sealed)
    }

    /// The key of a piece of the chunk with this digest.
    pub fn of(&self, name: &PieceName, digest: &[u8; 32]) -> PieceKey {
        let (name, mut key) = (name.to_string(), Zeroizing::new([0; 32]));
        let info = [DOMAIN, digest, name.as_bytes()];
        self.0.expand(&info, &AES_256_GCM).and_then(|derived| derived.fill(&mut *key)).expect("a key can be derived");
        PieceKey(key)
    }
}

/// The key of one piece.
pub struct PieceKey(Zeroizing<[u8; 32]>);

impl PieceKey {
    pub(crate) fn new(bytes: &[u8; 32]) -> Self {
        Self(Zeroizing::new(*bytes))
    }

    pub(crate) fn bytes(&self) -> &[u8; 32] {
        &self.0
    }

    pub(crate) fn seal(&self, plain: &[u8]) -> Bytes {
        let key = self.cipher();
        let mut sealed = Vec::with_capacity(sealed_len(plain.len()));
        for (number, block) in (0_u64..).zip(plain.chunks(BLOCK_LEN)) {
            let nonce = random::<NONCE_LEN>();
            sealed.extend_from_slice(&nonce);
            let start = sealed.len();
            sealed.extend_from_slice(block);
            let (nonce, aad) = (Nonce::assume_unique_for_key(nonce), Aad::from(number.to_be_bytes()));
            let tag = key.seal_in_place_separate_tag(nonce, aad, &mut sealed[start..]).expect("a block can be sealed");
            sealed.extend_from_slice(tag.as_ref());
        }
        sealed.into()
    }

    pub(crate) fn unseal(&self, start: usize, sealed: &[u8]) -> Option<Bytes> {
        let key = self.cipher();
        let mut plain = Vec::with_capacity(sealed.len());
        for (number, block) in ((start / BLOCK_LEN) as u64..).zip(sealed.chunks(BLOCK_LEN + OVERHEAD_LEN)) {
            let (nonce, rest) = block.split_first_chunk::<NONCE_LEN>()?;
            let at = plain.len();
            plain.extend_from_slice(rest);
            let (nonce, aad) = (Nonce::assume_unique_for_key(*nonce), Aad::from(number.to_be_bytes()));
            let len = key.open_in_place(nonce, aad, &mut plain[at..]).ok()?.len();
            plain.truncate(at + len);
        }
        Some(plain.into())
    }

    fn cipher(&self) -> LessSafeKey {
        LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &*self.0).expect("an AES-256 key has 32 bytes"))
    }
}

/// The stored length of so many plain bytes, which is also the stored offset of a block boundary.
pub fn sealed_len(len: usize) -> usize {
    len + len.div_ceil(BLOCK_LEN) * OVERHEAD_LEN
}

/// Widens a range of `len` bytes to whole blocks.
pub fn whole_blocks(range: &Range<usize>, len: usize) -> Range<usize> {
    range.start / BLOCK_LEN * BLOCK_LEN..range.end.next_multiple_of(BLOCK_LEN).min(len)
}

/// Bytes of a piece in its vault.
pub fn stored_len(chunk: WireChunk, shape: Shape) -> usize {
    sealed_len(shard_len(chunk.chunk.len as usize, shape.data))
}
