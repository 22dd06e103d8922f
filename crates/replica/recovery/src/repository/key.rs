//! The backup key and its file.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::path::Path;

use node::export::cipher::Cipher;
use zeroize::Zeroizing;

use super::RepositoryError;

const SECRET_LEN_MIN: usize = 32;
const FILE_LEN_MAX: usize = 4096;

/// The key that encrypts a repository. Wiped when dropped, and never printed.
#[derive(Clone)]
pub struct BackupKey {
    pub(super) cipher: Cipher,
}

impl BackupKey {
    /// Reads a key file: text as any editor saves it, or raw bytes.
    pub fn read(path: &Path) -> Result<Self, RepositoryError> {
        let mut bytes = Zeroizing::new(Vec::with_capacity(FILE_LEN_MAX + 1));
        let read = File::open(path).and_then(|file| file.take(FILE_LEN_MAX as u64 + 1).read_to_end(&mut bytes));
        read.and_then(|_| Self::parse(&bytes)).map_err(|error| RepositoryError::KeyFile(path.to_owned(), error))
    }

    /// The key in the bytes of a key file.
    pub fn parse(bytes: &[u8]) -> io::Result<Self> {
        let text = files::decode(bytes);
        // Random bytes may begin like UTF-16, but hardly ever decode to ASCII.
        let is_text = str::from_utf8(bytes).is_ok() || text.is_ascii();
        let secret = if is_text { text.trim().as_bytes() } else { bytes };
        if secret.len() < SECRET_LEN_MIN || bytes.len() > FILE_LEN_MAX {
            let reason = format!("it must hold {SECRET_LEN_MIN} to {FILE_LEN_MAX} random bytes or characters");
            return Err(io::Error::new(ErrorKind::InvalidData, reason));
        }
        Ok(Self { cipher: Cipher::of(secret) })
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
            assert_eq!(
                BackupKey::parse(bytes).unwrap().cipher.blob_name(&[0; 32]),
                Cipher::of(SECRET.as_bytes()).blob_name(&[0; 32])
            );
        }
        let raw = [&[0xff, 0xfe][..], &[0x90; 29], b"\n"].concat();
        assert_eq!(BackupKey::parse(&raw).unwrap().cipher.blob_name(&[0; 32]), Cipher::of(&raw).blob_name(&[0; 32]));
        for bytes in [&b""[..], b"hunter2", &[b' '; 64], &[b'a'; FILE_LEN_MAX + 1]] {
            assert!(BackupKey::parse(bytes).is_err());
        }
    }

    /// The vector of `docs/internals/formats/repository.md`.
    #[test]
    fn the_documented_blob_opens_only_under_its_name() {
        let key = Cipher::of(SECRET.as_bytes());
        let name = super::super::blobs::path_of(key.blob_name(blake3::hash(b"entangle").as_bytes()));
        assert_eq!(name, "blobs/75/755cb8779be75f3d8222370b63de6390");
        let sealed = hex::decode("01a0a1a2a3a4a5a6a7a8a9aaabfe4033f60617fcae0850af0036b8a9d6d1316f0ef4afe6b4").unwrap();
        assert_eq!(key.open(&name, &sealed).unwrap(), b"entangle");
        assert_eq!(key.open("blobs/other", &sealed), None);
        assert!((0..sealed.len()).all(|len| key.open(&name, &sealed[..len]).is_none()));
    }
}
