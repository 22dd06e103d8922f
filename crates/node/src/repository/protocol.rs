//! The messages between `entangle backup` and a member.

use aws_lc_rs::kem::{Ciphertext, DecapsulationKey, EncapsulationKey, ML_KEM_768};
use bytes::Bytes;
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use types::ReplicaId;
use zeroize::Zeroizing;

use super::key::BackupKey;
use super::manifest::{ClusterKeys, Kind, Snapshot};
use crate::net::requests::WireChunk;

const VERSION: u8 = 1;
/// Bytes of the largest response: a chunk, or a segment that ends with the largest row.
pub const RESPONSE_LEN_MAX: usize = 16 << 20;

#[derive(Debug, Encode, Decode)]
pub(super) enum Request {
    /// Hold a snapshot, and encrypt the cluster's keys to this public key ([`Begun`]).
    #[n(0)]
    Begin(#[n(0)] ByteVec),
    #[n(1)]
    Continue(#[n(0)] SessionId, #[n(1)] Step),
}

#[derive(Debug, Encode, Decode)]
pub(super) enum Step {
    /// The next segments of a section after a key: a list of [`Segment`].
    #[n(0)]
    Segments(#[n(0)] Kind, #[n(1)] Option<ByteVec>),
    /// The rows after the first key, up to and including the second.
    #[n(1)]
    Rows(#[n(0)] Kind, #[n(1)] Option<ByteVec>, #[n(2)] ByteVec),
    /// A chunk. The bucket only says where to look first.
    #[n(2)]
    Chunk(#[n(0)] WireChunk, #[n(1)] String),
    #[n(3)]
    Renew,
    #[n(4)]
    End,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub(super) struct SessionId {
    /// The member that holds the snapshot.
    #[n(0)]
    pub(super) replica: ReplicaId,
    #[cbor(n(1), with = "minicbor::bytes")]
    pub(super) token: [u8; 16],
}

#[derive(Encode, Decode)]
pub(super) struct Begun {
    #[n(0)]
    pub(super) session: SessionId,
    #[n(1)]
    pub(super) snapshot: Snapshot,
    #[n(2)]
    pub(super) ciphertext: ByteVec,
    #[n(3)]
    pub(super) keys: ByteVec,
}

#[derive(Debug, Encode, Decode)]
pub(super) struct Segment {
    /// The key of its last row.
    #[n(0)]
    pub(super) last: ByteVec,
    #[n(1)]
    pub(super) reference: ByteVec,
    /// The sum of the fingerprints of its inline bodies.
    #[n(2)]
    pub(super) inline: u64,
}

pub(super) fn encode<T: Encode<()>>(value: &T) -> Bytes {
    let mut out = vec![VERSION];
    minicbor::encode(value, &mut out).expect("writing to a vector cannot fail");
    out.into()
}

pub(super) fn decode<T: for<'b> Decode<'b, ()>>(bytes: &[u8]) -> Option<T> {
    minicbor::decode(bytes.strip_prefix(&[VERSION])?).ok()
}

/// A one-time key that receives the cluster's keys, so that they stay secret even over plain HTTP.
pub(super) struct Recipient(DecapsulationKey);

impl Recipient {
    /// Also returns the public key.
    pub(super) fn generate() -> Option<(Self, ByteVec)> {
        let private = DecapsulationKey::generate(&ML_KEM_768).ok()?;
        let public = private.encapsulation_key().ok()?.key_bytes().ok()?.as_ref().to_vec();
        Some((Self(private), public.into()))
    }

    /// Returns the ML-KEM ciphertext and the encrypted keys; `None` if the public key is invalid.
    pub(super) fn wrap(public: &[u8], keys: &ClusterKeys) -> Option<(ByteVec, ByteVec)> {
        let (ciphertext, secret) = EncapsulationKey::new(&ML_KEM_768, public).ok()?.encapsulate().ok()?;
        let sealed = BackupKey::of(secret.as_ref()).seal("keys", &Zeroizing::new(minicbor::to_vec(keys).ok()?));
        Some((ciphertext.as_ref().to_vec().into(), sealed.into()))
    }

    pub(super) fn keys_of(&self, begun: &Begun) -> Option<ClusterKeys> {
        let secret = self.0.decapsulate(Ciphertext::from(begun.ciphertext.as_slice())).ok()?;
        minicbor::decode(&Zeroizing::new(BackupKey::of(secret.as_ref()).open("keys", &begun.keys)?)).ok()
    }
}
