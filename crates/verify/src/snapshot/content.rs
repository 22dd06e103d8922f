//! Compares the bytes of a file with a leaf. The content digest covers stored bytes, so the plain bytes of an encrypted object are
//! encrypted again. The leaf commits to the keys: with a free choice of key, other plain bytes would give the same ciphertext.

use aes::Aes256;
use ctr::Ctr128BE;
use ctr::cipher::{KeyIvInit as _, StreamCipher as _};
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

use super::leaf::{CustomerCheck, Leaf};
use crate::tree::Hash;

/// Bytes of every chunk of a part but its last.
const CHUNK_LEN: u64 = 4 * 1024 * 1024;

/// Why a file is not the object of a leaf.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ContentError {
    /// The file is longer or shorter.
    #[error("it has another length")]
    Length,
    /// The file has other bytes.
    #[error("it has other bytes")]
    Digest,
    /// The file cannot be checked without the key.
    #[error("it is encrypted with a customer-provided key (SSE-C) that was not given")]
    CustomerKey,
}

/// Takes the bytes of one file, in pieces of any size and in constant memory.
pub struct ContentCheck<'a> {
    leaf: &'a Leaf,
    customer_key: Option<&'a [u8; 32]>,
    /// The number of parts that have begun.
    parts: usize,
    /// Bytes that the current part still needs.
    part_left: u64,
    ciphers: [Option<Ctr128BE<Aes256>>; 2],
    chunk: blake3::Hasher,
    /// The number of complete chunks, the digest of the last, and the hash over all.
    chunks: (u64, Hash, blake3::Hasher),
    is_too_long: bool,
}

impl CustomerCheck {
    /// The one of `keys` with which the object was written.
    #[must_use]
    pub fn find<'a>(&self, keys: &'a [[u8; 32]]) -> Option<&'a [u8; 32]> {
        keys.iter().find(|key| derive(key, b"check\n", &self.salt) == self.check)
    }
}

impl<'a> ContentCheck<'a> {
    /// Begins a check. An SSE-C object needs its key among `customer_keys`.
    pub fn new(leaf: &'a Leaf, customer_keys: &'a [[u8; 32]]) -> Result<Self, ContentError> {
        let customer_key = leaf.customer.map(|check| check.find(customer_keys).ok_or(ContentError::CustomerKey));
        let mut all = blake3::Hasher::new();
        all.update(b"entangle/content/v1\n");
        let mut check = Self {
            leaf,
            customer_key: customer_key.transpose()?,
            parts: 0,
            part_left: 0,
            ciphers: [None, None],
            chunk: blake3::Hasher::new(),
            chunks: (0, [0; 32], all),
            is_too_long: false,
        };
        check.begin_part();
        Ok(check)
    }

    /// Adds the next bytes of the file, and may overwrite them.
    pub fn update(&mut self, mut bytes: &mut [u8]) {
        while !bytes.is_empty() && self.part_left > 0 {
            let len = self.part_left.min(CHUNK_LEN - self.chunk.count()).min(bytes.len() as u64);
            let (piece, rest) = core::mem::take(&mut bytes).split_at_mut(len as usize);
            for cipher in self.ciphers.iter_mut().flatten() {
                cipher.apply_keystream(piece);
            }
            self.chunk.update(piece);
            self.part_left -= len;
            if self.part_left == 0 || self.chunk.count() == CHUNK_LEN {
                self.end_chunk();
                self.begin_part();
            }
            bytes = rest;
        }
        self.is_too_long |= !bytes.is_empty();
    }

    /// Checks that the bytes were those of the object.
    pub fn finish(self) -> Result<(), ContentError> {
        if self.is_too_long || self.part_left > 0 {
            return Err(ContentError::Length);
        }
        let (count, last, all) = self.chunks;
        let digest = if count == 1 { last } else { *all.finalize().as_bytes() };
        if digest == self.leaf.digest { Ok(()) } else { Err(ContentError::Digest) }
    }

    /// If the current part is complete, moves on to the next that has bytes. An empty part counts as one empty chunk.
    fn begin_part(&mut self) {
        let leaf = self.leaf;
        while self.part_left == 0
            && let Some(part) = leaf.parts.get(self.parts)
        {
            let customer = self.customer_key.zip(part.customer_salt).map(|(key, salt)| derive(key, b"body\n", &salt));
            let cipher = |key: [u8; 32]| Ctr128BE::<Aes256>::new(&key.into(), &[0_u8; 16].into());
            self.ciphers = [customer.map(cipher), part.body_key.map(cipher)];
            self.parts += 1;
            self.part_left = part.len;
            if part.len == 0 {
                self.end_chunk();
            }
        }
    }

    fn end_chunk(&mut self) {
        let (count, last, all) = &mut self.chunks;
        *count += 1;
        *last = *self.chunk.finalize().as_bytes();
        all.update(&(self.chunk.count() as u32).to_be_bytes()).update(last);
        self.chunk.reset();
    }
}

fn derive(key: &[u8; 32], purpose: &[u8], salt: &[u8; 16]) -> [u8; 32] {
    let mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes a key of any length");
    let mac = mac.chain_update(b"entangle/customer-key/v1\n").chain_update(purpose).chain_update(salt);
    mac.finalize().into_bytes().into()
}
