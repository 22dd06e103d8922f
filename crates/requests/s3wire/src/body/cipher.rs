//! AES-256 in counter mode at any offset, for bodies that are encrypted with a customer's key (`docs/internals/formats/keys.md`).

use aws_lc_rs::cipher::{AES_256, EncryptingKey, EncryptionContext, UnboundCipherKey};
use aws_lc_rs::iv::FixedLength;
use bytes::{Buf as _, Bytes, BytesMut};

const BLOCK_LEN: u64 = 16;

/// The keystream of one body. Two different bodies must never share one.
pub struct Keystream(EncryptingKey);

impl Keystream {
    /// The keystream of a 256-bit key.
    pub fn new(key: &[u8; 32]) -> Self {
        let key = UnboundCipherKey::new(&AES_256, key).expect("an AES-256 key has 32 bytes");
        Self(EncryptingKey::ctr(key).expect("AES has a counter mode"))
    }

    /// Encrypts or decrypts the bytes that begin at `offset` in the body.
    pub fn apply(&self, offset: u64, bytes: &[u8]) -> Bytes {
        // The counter addresses whole blocks, so the buffer starts at the block that holds `offset`.
        let padding = (offset % BLOCK_LEN) as usize;
        let mut buffer = BytesMut::with_capacity(padding + bytes.len());
        buffer.resize(padding, 0);
        buffer.extend_from_slice(bytes);
        let counter = FixedLength::from(u128::from(offset / BLOCK_LEN).to_be_bytes());
        self.0
            .less_safe_encrypt(&mut buffer, EncryptionContext::Iv128(counter))
            .expect("counter mode takes any number of bytes");
        buffer.advance(padding);
        buffer.freeze()
    }
}
