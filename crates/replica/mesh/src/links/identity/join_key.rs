//! The key that a node creates before it joins, so that a join token can be bound to it.

use core::fmt;
use core::str::FromStr;
use std::io::ErrorKind;
use std::path::Path;

use sha2::{Digest as _, Sha256};

use super::keypair::{Key, PublicKey};
use super::{IdentityError, files};

const FILE: &str = "join.key";
const HEADER: &str = "entangle-join-key-v1";
const FINGERPRINT_DOMAIN: &[u8] = b"entangle/join-key-fingerprint/v1\n";

/// The key that a node proves when it joins. It becomes the node's mesh key.
#[derive(Debug)]
pub struct JoinKey(pub(super) Key);

impl JoinKey {
    /// Reads the key of a keys directory, if it has one.
    pub fn read(directory: &Path) -> Result<Option<Self>, IdentityError> {
        Ok(files::read_key(&directory.join(FILE), HEADER)?.map(|seed| Self(Key::from_seed(seed))))
    }

    /// Reads the key of a keys directory, and creates both if they are missing.
    pub fn read_or_create(directory: &Path) -> Result<Self, IdentityError> {
        if let Some(key) = Self::read(directory)? {
            return Ok(key);
        }
        let key = Key::generate();
        files::make_folder(directory)?;
        files::write_key(&directory.join(FILE), HEADER, key.seed())?;
        Ok(Self(key))
    }

    /// Deletes the key of a keys directory, if it has one.
    pub fn remove(directory: &Path) -> Result<(), IdentityError> {
        let path = directory.join(FILE);
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(files::io(&path, error)),
            _ => Ok(()),
        }
    }

    /// What a token is bound to.
    #[must_use]
    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::of(self.0.public())
    }
}

/// A hash of the public half of a [`JoinKey`]. It is no secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fingerprint(pub(super) [u8; 16]);

impl Fingerprint {
    pub(super) fn of(key: PublicKey) -> Self {
        let hash = Sha256::new().chain_update(FINGERPRINT_DOMAIN).chain_update(key.0).finalize();
        Self(core::array::from_fn(|at| hash[at]))
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl FromStr for Fingerprint {
    type Err = IdentityError;

    fn from_str(text: &str) -> Result<Self, IdentityError> {
        let rule =
            "a fingerprint has 32 hexadecimal digits; print it with `entangle cluster fingerprint` on the new node";
        let mut bytes = [0; 16];
        let digits = text.trim_start_matches('\u{feff}').trim();
        hex::decode_to_slice(digits, &mut bytes).map_err(|_| IdentityError::Unusable(rule.to_owned()))?;
        Ok(Self(bytes))
    }
}
