//! Encryption of bodies (SSE-S3, `docs/internals/formats/keys.md`). Each body has its own key, which is stored with it, wrapped
//! by the cluster key and bound to the digest of the ciphertext. Unwrapping the key therefore authenticates every
//! byte. With SSE-KMS, a [`DataKey`] encrypts the wrapped key once more.

use core::fmt;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::cipher::{AES_256, EncryptingKey, EncryptionContext, UnboundCipherKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, KeyType, Prk, Salt};
use aws_lc_rs::iv::FixedLength;
use bytes::{Bytes, BytesMut};
use types::kms::LOCKED_KEY_VERSION;
use types::object::SealedKey;
use zeroize::Zeroizing;

use super::random;
use super::seal::ClusterKey;

/// Version byte of a sealed key.
const VERSION: u8 = 1;
/// Before the salt where the key is derived that seals one body key, and before the digest that it is sealed for.
const DOMAIN: &[u8] = b"entangle/body-key/v1\n";
/// What the name of a cluster key is derived for.
const NAME_DOMAIN: &[u8] = b"entangle/cluster-key-name/v1\n";
/// Before the head of a sealed key, where the pad is derived that locks it.
const LOCK_DOMAIN: &[u8] = b"entangle/body-key/v2\n";
/// Bytes of the name of a cluster key.
const NAME_LEN: usize = 8;
/// Bytes of the salt: random ones never meet.
const SALT_LEN: usize = 24;
/// Bytes of a body key.
const KEY_LEN: usize = 32;
/// Bytes of the tag of a sealing.
const TAG_LEN: usize = 16;
/// Bytes of a sealed key.
const SEALED_LEN: usize = 1 + NAME_LEN + SALT_LEN + KEY_LEN + TAG_LEN;
/// Bytes of a block of AES.
const BLOCK_LEN: usize = 16;

/// The key of one body. Wiped when dropped, never shown.
pub struct BodyKey {
    bytes: Zeroizing<[u8; KEY_LEN]>,
    cipher: EncryptingKey,
}

impl fmt::Debug for BodyKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BodyKey(..)")
    }
}

impl BodyKey {
    /// A new one, for a body that is about to be written. It is for that one alone: what two bodies under one key have in common
    /// shows.
    pub fn draw() -> Self {
        Self::new(Zeroizing::new(random()))
    }

    fn new(bytes: Zeroizing<[u8; KEY_LEN]>) -> Self {
        let key = UnboundCipherKey::new(&AES_256, &*bytes).expect("an AES-256 key has 32 bytes");
        let cipher = EncryptingKey::ctr(key).expect("AES has a counter mode");
        Self { bytes, cipher }
    }

    /// For a gateway that encrypts or decrypts this body.
    pub fn bytes(&self) -> &[u8; KEY_LEN] {
        &self.bytes
    }

    /// Encrypts plain bytes, or decrypts encrypted ones, in place: those that begin at `offset` in the body.
    pub fn apply(&self, offset: u64, bytes: &mut [u8]) {
        let block = offset / BLOCK_LEN as u64;
        let skipped = (offset % BLOCK_LEN as u64) as usize;
        if skipped == 0 {
            return self.apply_from(block, bytes);
        }
        let (first, rest) = bytes.split_at_mut(bytes.len().min(BLOCK_LEN - skipped));
        let mut padded = Zeroizing::new([0; BLOCK_LEN]);
        let place = skipped..skipped + first.len();
        padded[place.clone()].copy_from_slice(first);
        self.apply_from(block, &mut *padded);
        first.copy_from_slice(&padded[place]);
        self.apply_from(block + 1, rest);
    }

    /// The same for bytes that begin with a block: its number is the counter.
    fn apply_from(&self, block: u64, bytes: &mut [u8]) {
        let counter = FixedLength::from(u128::from(block).to_be_bytes());
        self.cipher
            .less_safe_encrypt(bytes, EncryptionContext::Iv128(counter))
            .expect("the counter mode takes any number of bytes");
    }
}

/// A key that is stored only as a key service has wrapped it (SSE-KMS). It has no `Debug`, and is wiped when dropped.
#[derive(Clone)]
pub struct DataKey(pub Zeroizing<[u8; KEY_LEN]>);

impl DataKey {
    /// Makes a sealed key useless without this data key.
    pub fn lock(&self, sealed: &SealedKey) -> SealedKey {
        self.convert(sealed, VERSION, LOCKED_KEY_VERSION)
    }

    /// Reverses [`DataKey::lock`]. With another data key, the result fails its authentication when it is opened.
    pub fn unlock(&self, locked: &SealedKey) -> SealedKey {
        self.convert(locked, LOCKED_KEY_VERSION, VERSION)
    }

    /// The salt is random, so no pad is used twice. A key of another version than `from` stays as it is.
    fn convert(&self, key: &SealedKey, from: u8, to: u8) -> SealedKey {
        let mut bytes = key.0.to_vec();
        if bytes.len() == SEALED_LEN && bytes[0] == from {
            bytes[0] = to;
            let (head, rest) = bytes[1..].split_at_mut(NAME_LEN + SALT_LEN);
            let mut pad = Zeroizing::new([0; KEY_LEN + TAG_LEN]);
            blake3::Hasher::new_keyed(&self.0).update(LOCK_DOMAIN).update(head).finalize_xof().fill(&mut *pad);
            rest.iter_mut().zip(pad.iter()).for_each(|(byte, pad)| *byte ^= pad);
        }
        SealedKey(bytes.into())
    }
}

/// Why the key of a body does not open.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BodyKeyError {
    /// Not a sealed key of a version that this build knows.
    #[error("its key is encrypted in a format that this build does not know; run the newer build that wrote it")]
    Version,
    /// It must be unlocked first.
    #[error("it is encrypted with a KMS key, so only a running member with the key service can read it")]
    Locked,
    /// Sealed under another cluster key.
    #[error("its key is encrypted with another cluster key; restore the keys directory that belongs to this data")]
    OtherCluster,
    /// Sealed for other bytes, or changed since.
    #[error("its key does not match its bytes: one of them was changed or swapped")]
    OtherBytes,
}

/// What is derived of the cluster key to seal keys of bodies.
pub(super) struct Sealer {
    root: Prk,
    name: [u8; NAME_LEN],
}

/// How many bytes of a name to derive.
struct NameLen;

impl KeyType for NameLen {
    fn len(&self) -> usize {
        NAME_LEN
    }
}

impl Sealer {
    pub(super) fn new(cluster_key: &[u8; KEY_LEN]) -> Self {
        let root = Salt::none(HKDF_SHA256).extract(cluster_key);
        let mut name = [0; NAME_LEN];
        root.expand(&[NAME_DOMAIN], NameLen)
            .and_then(|derived| derived.fill(&mut name))
            .expect("8 bytes can be derived");
        Self { root, name }
    }

    /// The key that seals one body key, once: its nonce is zero.
    fn once(&self, salt: &[u8; SALT_LEN]) -> LessSafeKey {
        let info = [DOMAIN, &salt[..]];
        let derived = self.root.expand(&info, &AES_256_GCM).expect("a key can be derived");
        LessSafeKey::new(UnboundKey::from(derived))
    }

    fn seal(&self, salt: &[u8; SALT_LEN], key: &BodyKey, digest: &[u8; 32]) -> SealedKey {
        let mut sealed = Vec::with_capacity(SEALED_LEN);
        sealed.push(VERSION);
        sealed.extend_from_slice(&self.name);
        sealed.extend_from_slice(salt);
        let mut bytes = key.bytes.clone();
        let tag = self
            .once(salt)
            .seal_in_place_separate_tag(nonce(), Aad::from(context(digest)), &mut *bytes)
            .expect("32 bytes can be sealed");
        sealed.extend_from_slice(&*bytes);
        sealed.extend_from_slice(tag.as_ref());
        SealedKey(Bytes::from(sealed))
    }
}

impl ClusterKey {
    /// Seals the key of a body whose encrypted bytes have this content digest.
    pub fn seal_body_key(&self, key: &BodyKey, digest: &[u8; 32]) -> SealedKey {
        self.current().bodies.seal(&random(), key, digest)
    }

    /// Opens what [`ClusterKey::seal_body_key`] made for the same digest. Whoever decrypts has to have compared the bytes with it.
    pub fn open_body_key(&self, sealed: &SealedKey, digest: &[u8; 32]) -> Result<BodyKey, BodyKeyError> {
        let (&version, rest) = sealed.0.split_first().ok_or(BodyKeyError::Version)?;
        if version != VERSION {
            return Err(if sealed.is_locked() { BodyKeyError::Locked } else { BodyKeyError::Version });
        }
        let (name, rest) = rest.split_first_chunk::<NAME_LEN>().ok_or(BodyKeyError::OtherBytes)?;
        let generation = self.find(|key| key.bodies.name == *name).ok_or(BodyKeyError::OtherCluster)?;
        let (salt, rest) = rest.split_first_chunk::<SALT_LEN>().ok_or(BodyKeyError::OtherBytes)?;
        let mut buffer =
            Zeroizing::new(<[u8; KEY_LEN + TAG_LEN]>::try_from(rest).map_err(|_| BodyKeyError::OtherBytes)?);
        let opened = generation
            .bodies
            .once(salt)
            .open_in_place(nonce(), Aad::from(context(digest)), &mut *buffer)
            .map_err(|_| BodyKeyError::OtherBytes)?;
        let mut bytes = Zeroizing::new([0; KEY_LEN]);
        bytes.copy_from_slice(opened);
        Ok(BodyKey::new(bytes))
    }
}

impl ClusterKey {
    /// Decrypts a body in one piece, whose key was sealed for just these bytes.
    pub fn decrypt(&self, sealed: &SealedKey, bytes: Bytes) -> Result<Bytes, BodyKeyError> {
        let key = self.open_body_key(sealed, blake3::hash(&bytes).as_bytes())?;
        let mut bytes = BytesMut::from(bytes);
        key.apply(0, &mut bytes);
        Ok(bytes.freeze())
    }
}

/// Each key that seals does so once.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

fn context(digest: &[u8; 32]) -> Vec<u8> {
    [DOMAIN, digest].concat()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const DOCUMENT: &str = include_str!("../../../../../docs/internals/formats/keys.md");

    fn sealed(byte: u8) -> (ClusterKey, BodyKey, SealedKey) {
        let (cluster, key) = (ClusterKey::new(&[7; 32]), BodyKey::draw());
        let sealed = cluster.seal_body_key(&key, &[byte; 32]);
        (cluster, key, sealed)
    }

    fn rising<const N: usize>(first: u8) -> [u8; N] {
        core::array::from_fn(|at| first + u8::try_from(at).unwrap())
    }

    /// The value of a vector in the document; continued lines are indented.
    fn documented(name: &str) -> String {
        let mut lines = DOCUMENT.lines().skip_while(|line| !line.starts_with(&format!("{name}  ")));
        let first = lines.next().unwrap_or_else(|| panic!("no vector {name}"));
        let continued = lines.take_while(|line| line.starts_with("   "));
        core::iter::once(&first[name.len()..]).chain(continued).map(str::trim).collect()
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn the_document_and_the_code_agree() {
        let cluster = ClusterKey::new(&rising(0));
        let key = BodyKey::new(Zeroizing::new(rising(0x40)));
        let mut bytes = b"Each body of Entangle has its own key.".to_vec();
        key.apply(0, &mut bytes);
        assert_eq!(hex(&bytes), documented("encrypted"));
        let digest = blake3::hash(&bytes);
        assert_eq!(hex(digest.as_bytes()), documented("digest"));
        let sealed = cluster.current().bodies.seal(&rising(0xa0), &key, digest.as_bytes());
        assert_eq!(hex(&sealed.0), documented("sealed-key"));
        assert_eq!(hex(&DataKey(Zeroizing::new(rising(0x60))).lock(&sealed).0), documented("locked-key"));
        let mut second = [0; 16];
        key.apply(4 << 20, &mut second);
        assert_eq!(hex(&second), documented("second-chunk"));
        let plain = cluster.decrypt(&sealed, bytes.into()).unwrap();
        assert_eq!(plain, "Each body of Entangle has its own key.");
    }

    #[test]
    fn any_range_is_decrypted_by_itself() {
        let key = BodyKey::draw();
        let plain: Vec<u8> = (0..200).collect();
        // Across the place where 32 bits of the counter would be full.
        for offset in [0, 5, (1 << 36) - 100] {
            let mut whole = plain.clone();
            key.apply(offset, &mut whole);
            for (start, end) in (0..70).flat_map(|start| [0, 1, 15, 16, 17, 100].map(|len| (start, start + len))) {
                let mut range = whole[start..end].to_vec();
                key.apply(offset + start as u64, &mut range);
                assert_eq!(range, plain[start..end], "{start}..{end} from {offset}");
            }
        }
    }

    #[test]
    fn no_two_bodies_have_one_key_and_no_two_seals_are_alike() {
        let (cluster, key, first) = sealed(1);
        assert_ne!(cluster.seal_body_key(&key, &[1; 32]), first);
        let streams = [BodyKey::draw(), BodyKey::draw()].map(|key| {
            let mut bytes = [0; 32];
            key.apply(0, &mut bytes);
            bytes
        });
        assert_ne!(streams[0], streams[1]);
        assert_eq!(format!("{key:?}"), "BodyKey(..)");
    }

    #[test]
    fn a_key_opens_for_its_bytes_alone_and_only_unchanged() {
        let (cluster, key, sealed) = sealed(1);
        let opened = cluster.open_body_key(&sealed, &[1; 32]).unwrap();
        assert_eq!(opened.bytes, key.bytes);
        assert_eq!(cluster.open_body_key(&sealed, &[2; 32]).unwrap_err(), BodyKeyError::OtherBytes);
        let other = ClusterKey::new(&[8; 32]);
        assert_eq!(other.open_body_key(&sealed, &[1; 32]).unwrap_err(), BodyKeyError::OtherCluster);
        for at in 0..sealed.0.len() {
            let mut changed = sealed.0.to_vec();
            changed[at] ^= 1;
            assert!(cluster.open_body_key(&SealedKey(changed.into()), &[1; 32]).is_err(), "byte {at}");
        }
        for len in 0..sealed.0.len() {
            assert!(cluster.open_body_key(&SealedKey(sealed.0.slice(..len)), &[1; 32]).is_err(), "{len} bytes");
        }
        let longer = SealedKey([&sealed.0[..], &[0]].concat().into());
        assert!(cluster.open_body_key(&longer, &[1; 32]).is_err());
    }

    #[test]
    fn a_locked_key_needs_its_data_key_and_the_cluster_key() {
        let (cluster, _, sealed) = sealed(1);
        let [right, wrong] = [3, 4].map(|byte| DataKey(Zeroizing::new([byte; 32])));
        let locked = right.lock(&sealed);
        assert_eq!(right.unlock(&locked), sealed);
        assert_eq!(cluster.open_body_key(&locked, &[1; 32]).unwrap_err(), BodyKeyError::Locked);
        let relabelled = SealedKey([&[VERSION][..], &locked.0[1..]].concat().into());
        for key in [relabelled, wrong.unlock(&locked)] {
            assert_eq!(cluster.open_body_key(&key, &[1; 32]).unwrap_err(), BodyKeyError::OtherBytes);
        }
    }

    #[test]
    fn a_body_with_a_changed_byte_is_not_decrypted() {
        let cluster = ClusterKey::new(&[7; 32]);
        let placed = crate::chunk::inline_encrypted(&cluster, &BodyKey::draw(), Bytes::from_static(b"yes"));
        let types::object::Body::Inline(bytes) = placed.body else { panic!("short bodies are inline") };
        let sealed = placed.sealed_key.unwrap();
        assert_eq!(cluster.decrypt(&sealed, bytes.clone()).unwrap(), "yes");
        let mut changed = bytes.to_vec();
        changed[0] ^= b'y' ^ b'n';
        assert_eq!(cluster.decrypt(&sealed, changed.into()).unwrap_err(), BodyKeyError::OtherBytes);
    }
}
