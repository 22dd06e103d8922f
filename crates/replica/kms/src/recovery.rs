//! The recovery key: an X25519 pair whose private half stays offline, and opens a sealed directory without the key service.

use std::fmt;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::str::FromStr;

use aws_lc_rs::agreement::{PrivateKey, UnparsedPublicKey, X25519, agree};
use aws_lc_rs::digest::{SHA256, digest};
use files::sealed::Key;
use zeroize::Zeroizing;

use crate::call::{Error, ErrorKind};

const PRIVATE_HEADER: &str = "entangle-recovery-key-v1";
const PUBLIC_PREFIX: &str = "entangle_recovery_";

/// The private half.
pub struct RecoveryKey(Key);

/// The public half. Its text has a checksum, because a typo would otherwise show only when the key service is lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecoveryPublicKey([u8; 32]);

impl RecoveryKey {
    /// Writes a new key durably. Fails if the file exists.
    pub fn create(path: &Path) -> io::Result<Self> {
        let key = Key::random();
        let digits = Zeroizing::new(hex::encode(key.0.as_slice()));
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
        writeln!(file, "{PRIVATE_HEADER}\n{}", digits.as_str())?;
        file.sync_all()?;
        files::sync_parent(path).map(|()| Self(key))
    }

    /// Reads the file that [`RecoveryKey::create`] wrote, also after it was printed and typed again, or pasted into a note.
    pub fn read(path: &Path) -> io::Result<Self> {
        Self::parse(&files::read_text(path)?).map_err(io::Error::other)
    }

    fn parse(text: &str) -> Result<Self, &'static str> {
        let text = Zeroizing::new(text.to_ascii_lowercase().replace("\\r", "").replace("\\n", "\n"));
        let after_header = text.split_once(PRIVATE_HEADER).map(|(_, rest)| rest);
        let lines = after_header.unwrap_or(&text).lines().filter_map(|line| line.split('#').next());
        let mut words = lines.flat_map(|line| line.split(is_separator)).filter(|word| !word.is_empty());
        let mut digits = Zeroizing::new(String::with_capacity(text.len()));
        while let Some(word) = (digits.len() < 64).then(|| words.next()).flatten() {
            digits.push_str(word);
        }
        // A note may go on after the key. Without the header, nothing else says that the digits are a recovery key.
        let bytes = hex::decode(digits.as_str()).ok().filter(|_| after_header.is_some() || words.next().is_none());
        bytes.and_then(|bytes| Key::from_slice(&Zeroizing::new(bytes))).map(Self).ok_or(match after_header {
            Some(_) => "the key after its first line must have 64 digits of 0-9 and a-f",
            None if text.contains(PUBLIC_PREFIX) => {
                "it holds the public half of a recovery key, and not the private one"
            }
            None => "it is not a file that `entangle seal recovery-key` has created",
        })
    }

    /// The half that nodes get.
    #[must_use]
    pub fn public(&self) -> RecoveryPublicKey {
        let public = self.private().compute_public_key().expect("every X25519 key has a public key");
        let bytes: &[u8] = public.as_ref();
        RecoveryPublicKey(bytes.try_into().expect("an X25519 key has 32 bytes"))
    }

    /// The inverse of [`RecoveryPublicKey::wrap`]. The caller compares the result with the ID of the directory key.
    pub(crate) fn open(&self, digits: &str) -> Option<Key> {
        let bytes = hex::decode(digits).ok()?;
        let (sender, masked) = bytes.split_first_chunk::<32>()?;
        Some(mask(&self.shared(sender)?, [*sender, self.public().0], &Key::from_slice(masked)?))
    }

    fn private(&self) -> PrivateKey {
        PrivateKey::from_private_key(&X25519, self.0.0.as_slice()).expect("any 32 bytes are an X25519 key")
    }

    /// `None` for a point of small order.
    fn shared(&self, peer: &[u8; 32]) -> Option<Key> {
        agree(&self.private(), UnparsedPublicKey::new(&X25519, peer), (), |shared| Key::from_slice(shared).ok_or(()))
            .ok()
    }
}

impl RecoveryPublicKey {
    /// The result depends only on the two keys, so a node can check its stored copy without the private half.
    pub(crate) fn wrap(&self, key: &Key) -> String {
        let sender = RecoveryKey(key.derive("sender", &self.0));
        let (shared, public) = (sender.shared(&self.0).expect("parsing has checked the point"), sender.public().0);
        hex::encode([public, *mask(&shared, [public, self.0], key).0].concat())
    }
}

/// What people and programs put around a key, or between groups of its digits.
fn is_separator(found: char) -> bool {
    found.is_whitespace() || "-:,>\"'`“”‘’\u{feff}\u{200b}".contains(found)
}

fn mask(shared: &Key, public_keys: [[u8; 32]; 2], key: &Key) -> Key {
    let mut masked = shared.derive("recovery", public_keys.as_flattened());
    masked.0.iter_mut().zip(key.0.iter()).for_each(|(byte, other)| *byte ^= other);
    masked
}

impl fmt::Display for RecoveryPublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PUBLIC_PREFIX}{}{}", hex::encode(self.0), hex::encode(&digest(&SHA256, &self.0).as_ref()[..4]))
    }
}

impl FromStr for RecoveryPublicKey {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let text = text.replace(is_separator, "").to_ascii_lowercase();
        let bytes = text.strip_prefix(PUBLIC_PREFIX).and_then(|digits| hex::decode(digits).ok()).unwrap_or_default();
        let key = bytes.first_chunk::<32>().copied().map(Self).filter(|key| key.to_string() == text);
        key.filter(|key| RecoveryKey(Key::random()).shared(&key.0).is_some()).ok_or_else(|| {
            ErrorKind::Invalid.because(
                "the public recovery key is malformed or mistyped; `entangle seal recovery-key FILE` prints it",
            )
        })
    }
}
