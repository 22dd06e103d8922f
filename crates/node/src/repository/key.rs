//! The backup key, and the encryption of a repository's objects.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::path::Path;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use zeroize::Zeroizing;

use super::RepositoryError;
use crate::host::keys::random;

/// The first byte of an encrypted object.
pub(super) const VERSION: u8 = 1;
/// Bytes that encryption adds: version, nonce and tag.
pub(super) const OVERHEAD_LEN: usize = 1 + NONCE_LEN + 16;
const SECRET_LEN_MIN: usize = 32;
const FILE_LEN_MAX: usize = 4096;

/// The key that encrypts a repository. Wiped when dropped, and never printed.
#[derive(Clone)]
pub struct BackupKey(Zeroizing<[u8; 32]>);

impl BackupKey {
    /// Reads a key file: text as any editor saves it, or raw bytes.
    pub fn read(path: &Path) -> Result<Self, RepositoryError> {
        let mut bytes = Zeroizing::new(Vec::with_capacity(FILE_LEN_MAX + 1));
        let read = File::open(path).and_then(|file| file.take(FILE_LEN_MAX as u64 + 1).read_to_end(&mut bytes));
        read.and_then(|_| Self::parse(&bytes)).map_err(|error| RepositoryError::KeyFile(path.to_owned(), error))
    }

    fn parse(bytes: &[u8]) -> io::Result<Self> {
        let text = files::decode(bytes);
        // Random bytes may begin like UTF-16, but hardly ever decode to ASCII.
        let is_text = str::from_utf8(bytes).is_ok() || text.is_ascii();
        let secret = if is_text { text.trim().as_bytes() } else { bytes };
        if secret.len() < SECRET_LEN_MIN || bytes.len() > FILE_LEN_MAX {
            let reason = format!("it must hold {SECRET_LEN_MIN} to {FILE_LEN_MAX} random bytes or characters");
            return Err(io::Error::new(ErrorKind::InvalidData, reason));
        }
        Ok(Self::of(secret))
    }

    pub(super) fn of(secret: &[u8]) -> Self {
        Self(Zeroizing::new(blake3::derive_key("entangle/repository/v1 key", secret)))
    }

    /// The name of the blob with this digest. Without the key, a name does not confirm a guess of the content.
    pub(super) fn blob_name(&self, digest: &[u8; 32]) -> u128 {
        let mut name = [0; 16];
        blake3::Hasher::new_keyed(&self.0).update(b"name\n").update(digest).finalize_xof().fill(&mut name);
        u128::from_be_bytes(name)
    }

    pub(super) fn seal(&self, name: &str, plain: &[u8]) -> Vec<u8> {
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
    pub(super) fn open(&self, name: &str, sealed: &[u8]) -> Option<Vec<u8>> {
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

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const SECRET: &str = "0123456789abcdef0123456789abcdef";

    #[test]
    fn a_key_file_may_come_from_any_editor() {
        let saved = format!("\u{feff}{SECRET}\r\n");
        let wide: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [SECRET.as_bytes(), saved.as_bytes(), &wide] {
            assert_eq!(BackupKey::parse(bytes).unwrap().0, BackupKey::of(SECRET.as_bytes()).0);
        }
        let raw = [&[0xff, 0xfe][..], &[0x90; 29], b"\n"].concat();
        assert_eq!(BackupKey::parse(&raw).unwrap().0, BackupKey::of(&raw).0);
        for bytes in [&b""[..], b"hunter2", &[b' '; 64], &[b'a'; FILE_LEN_MAX + 1]] {
            assert!(BackupKey::parse(bytes).is_err());
        }
    }

    /// The vector of `docs/formats/repository.md`.
    #[test]
    fn the_documented_blob_opens_only_under_its_name() {
        let key = BackupKey::of(SECRET.as_bytes());
        let name = super::super::blobs::path_of(key.blob_name(blake3::hash(b"entangle").as_bytes()));
        assert_eq!(name, "blobs/75/755cb8779be75f3d8222370b63de6390");
        let sealed = hex::decode("01a0a1a2a3a4a5a6a7a8a9aaabfe4033f60617fcae0850af0036b8a9d6d1316f0ef4afe6b4").unwrap();
        assert_eq!(key.open(&name, &sealed).unwrap(), b"entangle");
        assert_eq!(key.open("blobs/other", &sealed), None);
        assert!((0..sealed.len()).all(|len| key.open(&name, &sealed[..len]).is_none()));
    }
}
