//! The encryption of a repository's objects, and of the cluster's keys on their way to `entangle backup`.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use bodies::keys::{ClusterKey, Secret, random};
use zeroize::Zeroizing;

/// The first byte of an encrypted object.
pub const VERSION: u8 = 1;
/// Bytes that encryption adds: version, nonce and tag.
pub const OVERHEAD_LEN: usize = 1 + NONCE_LEN + 16;

/// What a repository's key is sealed as. No access key has such a name.
const SEALED_AS: &str = "backup source";

/// A key that encrypts named objects. Wiped when dropped, and never printed.
#[derive(Clone)]
pub struct Cipher(Zeroizing<[u8; 32]>);

impl Cipher {
    /// Derives the key from a secret.
    pub fn of(secret: &[u8]) -> Self {
        Self(Zeroizing::new(blake3::derive_key("entangle/repository/v1 key", secret)))
    }

    /// The key, sealed under a cluster key.
    pub fn to_sealed(&self, cluster: &ClusterKey) -> Vec<u8> {
        cluster.seal(SEALED_AS, &Secret::new(hex::encode(self.0.as_slice())))
    }

    /// The inverse of [`Cipher::to_sealed`].
    pub(crate) fn from_sealed(cluster: &ClusterKey, sealed: &[u8]) -> Option<Self> {
        let mut key = Zeroizing::new([0; 32]);
        hex::decode_to_slice(cluster.open(SEALED_AS, sealed).ok()?.expose(), key.as_mut_slice()).ok()?;
        Some(Self(key))
    }

    /// The name of the blob with this digest. Without the key, a name does not confirm a guess of the content.
    pub fn blob_name(&self, digest: &[u8; 32]) -> u128 {
        let mut name = [0; 16];
        blake3::Hasher::new_keyed(&self.0).update(b"name\n").update(digest).finalize_xof().fill(&mut name);
        u128::from_be_bytes(name)
    }

    /// Encrypts an object so that it opens only under this name.
    pub fn seal(&self, name: &str, plain: &[u8]) -> Vec<u8> {
        let (nonce, mut sealed) = (random::<NONCE_LEN>(), Vec::with_capacity(plain.len() + OVERHEAD_LEN));
        sealed.push(VERSION);
        sealed.extend_from_slice(&nonce);
        sealed.extend_from_slice(plain);
        let (nonce, body) = (Nonce::assume_unique_for_key(nonce), &mut sealed[1 + NONCE_LEN..]);
        let tag = self.cipher(name).seal_in_place_separate_tag(nonce, Aad::empty(), body);
        sealed.extend_from_slice(tag.expect("an object is far below the limit of AES-GCM").as_ref());
        sealed
    }

    /// `None` if the bytes were changed, or were sealed with another key or name.
    pub fn open(&self, name: &str, sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, rest) = sealed.strip_prefix(&[VERSION])?.split_first_chunk::<NONCE_LEN>()?;
        let (nonce, mut plain) = (Nonce::assume_unique_for_key(*nonce), rest.to_vec());
        let len = self.cipher(name).open_in_place(nonce, Aad::empty(), &mut plain).ok()?.len();
        plain.truncate(len);
        Some(plain)
    }

    fn cipher(&self, name: &str) -> LessSafeKey {
        let key = blake3::Hasher::new_keyed(&self.0).update(b"object\n").update(name.as_bytes()).finalize();
        LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key.as_bytes()).expect("an AES-256 key has 32 bytes"))
    }
}

/// Where a repository keeps the blob of this name.
pub fn blob_path(name: u128) -> String {
    format!("blobs/{:02x}/{name:032x}", name >> 120)
}
