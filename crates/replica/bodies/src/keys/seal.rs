//! The cluster key. It encrypts access key secrets (AES-256-GCM, bound to the access key ID) and authenticates sessions.

use core::fmt;
use std::sync::Arc;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use parking_lot::RwLock;
use types::identity::RotationStage;
use zeroize::Zeroizing;

use super::body::Sealer;
use super::random;

/// Version byte of a sealed secret.
const VERSION: u8 = 1;
/// Put before the access key id in the associated data.
const DOMAIN: &[u8] = b"entangle/sealed-secret/v1\n";

/// Characters of the secret key of a session, as in AWS.
const SESSION_SECRET_LEN: usize = 40;

/// A cluster key that a rotation has added, and the stage of that rotation.
pub type RotatedKey = (Zeroizing<[u8; 32]>, RotationStage);

/// A secret in memory: wiped when dropped, never shown.
#[derive(Clone)]
pub struct Secret(Zeroizing<String>);

impl Secret {
    /// Wraps a secret.
    #[must_use]
    pub fn new(secret: String) -> Self {
        Self(Zeroizing::new(secret))
    }

    /// The secret itself, for computing signatures.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// Why a sealed secret does not open.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UnsealError {
    /// Not a sealed secret of a version that this build knows.
    #[error("the encrypted secret has an unknown version")]
    Version,
    /// Sealed under another key, for another access key, or changed since.
    #[error("the secret cannot be decrypted with this cluster key")]
    Opaque,
}

/// The key that all nodes of a cluster share, to keep secrets of access keys and the keys of encrypted bodies.
///
/// After a rotation there are several. The newest one in use seals, and all of them open.
pub struct ClusterKey(RwLock<Generations>);

struct Generations {
    /// Oldest first: the key that the cluster was created with, then one for each rotation.
    keys: Vec<Arc<Generation>>,
    /// The index of the key that seals.
    current: usize,
    /// Sessions of keys before this index have ended.
    sessions_from: usize,
}

/// What is derived from one cluster key.
pub(super) struct Generation {
    secrets: LessSafeKey,
    pub(super) bodies: Sealer,
    sessions: Zeroizing<[u8; 32]>,
    https_ca: Zeroizing<[u8; 32]>,
}

impl Generation {
    fn new(key: &[u8; 32]) -> Arc<Self> {
        let secrets = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).expect("an AES-256 key has 32 bytes"));
        let sessions = Zeroizing::new(blake3::derive_key("entangle/session/v1 key", key));
        let https_ca = Zeroizing::new(blake3::derive_key("entangle/https-ca/v1 key", key));
        Arc::new(Self { secrets, bodies: Sealer::new(key), sessions, https_ca })
    }

    /// The tag of a session, which compares in constant time, and its secret key.
    fn sign_session(&self, session: &[u8]) -> (blake3::Hash, Secret) {
        let mut output = blake3::Hasher::new_keyed(&self.sessions).update(session).finalize_xof();
        let (mut tag, mut secret) = ([0; 32], Zeroizing::new([0; 32]));
        output.fill(&mut tag);
        output.fill(&mut *secret);
        (tag.into(), Secret::new(blake3::Hash::from_bytes(*secret).to_hex()[..SESSION_SECRET_LEN].to_owned()))
    }
}

impl ClusterKey {
    /// The key that the cluster was created with, before any rotation.
    pub fn new(key: &[u8; 32]) -> Self {
        Self(RwLock::new(Generations { keys: vec![Generation::new(key)], current: 0, sessions_from: 0 }))
    }

    /// The keys of a backup.
    pub fn with_rotated(first: &[u8; 32], rotated: impl Iterator<Item = RotatedKey>) -> Self {
        let key = Self::new(first);
        key.set_rotated(rotated);
        key
    }

    /// Replaces the keys that rotations have added.
    pub fn set_rotated(&self, rotated: impl Iterator<Item = RotatedKey>) {
        let mut next = Generations { keys: vec![self.0.read().keys[0].clone()], current: 0, sessions_from: 0 };
        for (index, (key, stage)) in (1..).zip(rotated) {
            next.keys.push(Generation::new(&key));
            if stage >= RotationStage::Active {
                next.current = index;
            }
            if stage == RotationStage::Done {
                next.sessions_from = index;
            }
        }
        *self.0.write() = next;
    }

    /// Whether these stored keys include every key that has sealed something.
    pub fn is_covered_by(&self, first: &[u8; 32], rotated: impl Iterator<Item = RotatedKey>) -> bool {
        let mut stored = vec![Generation::new(first)];
        stored.extend(rotated.map(|(key, _)| Generation::new(&key)));
        let all = self.0.read();
        all.keys[..=all.current].iter().all(|key| stored.iter().any(|other| other.sessions == key.sessions))
    }

    /// The secret of a private CA for HTTPS from each key that has been in use, oldest first.
    pub fn https_ca_secrets(&self) -> Vec<Zeroizing<[u8; 32]>> {
        let all = self.0.read();
        all.keys[..=all.current].iter().map(|key| key.https_ca.clone()).collect()
    }

    /// The key that seals.
    pub(super) fn current(&self) -> Arc<Generation> {
        let all = self.0.read();
        all.keys[all.current].clone()
    }

    /// The newest key that is wanted.
    pub(super) fn find(&self, is_wanted: impl Fn(&Generation) -> bool) -> Option<Arc<Generation>> {
        self.0.read().keys.iter().rfind(|key| is_wanted(key)).cloned()
    }

    /// The tag of a session, and its secret key.
    pub fn sign_session(&self, session: &[u8]) -> ([u8; 32], Secret) {
        let (tag, secret) = self.current().sign_session(session);
        (tag.into(), secret)
    }

    /// The secret key of a session, unless its tag is wrong or a rotation has ended it.
    pub fn verify_session(&self, session: &[u8], tag: &[u8; 32]) -> Option<Secret> {
        let all = self.0.read();
        let mut signed = all.keys[all.sessions_from..].iter().map(|key| key.sign_session(session));
        signed.find(|(expected, _)| expected == tag).map(|(_, secret)| secret)
    }

    /// Seals the secret of `access_key`: version, nonce, ciphertext and tag.
    #[must_use]
    pub fn seal(&self, access_key: &str, secret: &Secret) -> Vec<u8> {
        let nonce = random::<NONCE_LEN>();
        let mut sealed = Zeroizing::new(secret.expose().as_bytes().to_vec());
        let tag = self
            .current()
            .secrets
            .seal_in_place_separate_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(context(access_key)),
                &mut sealed,
            )
            .expect("a secret is far shorter than what AES-GCM can seal");
        let mut out = Vec::with_capacity(1 + NONCE_LEN + sealed.len() + tag.as_ref().len());
        out.push(VERSION);
        out.extend_from_slice(&nonce);
        out.extend_from_slice(&sealed);
        out.extend_from_slice(tag.as_ref());
        out
    }

    /// Opens what [`ClusterKey::seal`] made for the same access key.
    pub fn open(&self, access_key: &str, sealed: &[u8]) -> Result<Secret, UnsealError> {
        let (&version, rest) = sealed.split_first().ok_or(UnsealError::Version)?;
        if version != VERSION {
            return Err(UnsealError::Version);
        }
        let (nonce, rest) = rest.split_first_chunk::<NONCE_LEN>().ok_or(UnsealError::Opaque)?;
        let open = |key: &Arc<Generation>| {
            let mut buffer = Zeroizing::new(rest.to_vec());
            let (nonce, context) = (Nonce::assume_unique_for_key(*nonce), Aad::from(context(access_key)));
            let opened = key.secrets.open_in_place(nonce, context, &mut buffer).ok()?;
            Some(Secret::new(core::str::from_utf8(opened).ok()?.to_owned()))
        };
        self.0.read().keys.iter().rev().find_map(open).ok_or(UnsealError::Opaque)
    }
}

fn context(access_key: &str) -> Vec<u8> {
    [DOMAIN, access_key.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn opens_only_for_its_access_key_and_only_unchanged() {
        let key = ClusterKey::new(&[7; 32]);
        let sealed = key.seal("AKID", &Secret::new("hush".to_owned()));
        assert_eq!(key.open("AKID", &sealed).expect("opens").expose(), "hush");
        assert_eq!(key.open("OTHER", &sealed).err(), Some(UnsealError::Opaque));
        assert_eq!(ClusterKey::new(&[8; 32]).open("AKID", &sealed).err(), Some(UnsealError::Opaque));
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert!(key.open("AKID", &changed).is_err(), "byte {at}");
        }
        assert!(key.open("AKID", &[]).is_err());
        assert_eq!(format!("{:?}", Secret::new("hush".to_owned())), "Secret(..)");
    }
}
