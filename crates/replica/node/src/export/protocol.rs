//! The messages between `entangle backup` and a member.

use aws_lc_rs::kem::{Ciphertext, DecapsulationKey, EncapsulationKey, ML_KEM_768};
use bodies::chunk::WireChunk;
use bytes::Bytes;
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use types::ReplicaId;
use zeroize::Zeroizing;

use super::snapshot::{ClusterKeys, Kind, Snapshot};
use crate::host::cipher::Cipher;

const VERSION: u8 = 1;
/// Bytes of the largest response: a chunk, or a segment that ends with the largest row.
pub const RESPONSE_LEN_MAX: usize = crate::net::requests::BACKUP_RESPONSE_LEN_MAX;

/// What `entangle backup` sends.
#[derive(Debug, Encode, Decode)]
pub enum Request {
    /// Hold a snapshot, and encrypt the cluster's keys to this public key ([`Begun`]).
    #[n(0)]
    Begin(#[n(0)] ByteVec),
    /// Use the snapshot of a session.
    #[n(1)]
    Continue(#[n(0)] SessionId, #[n(1)] Step),
    /// What the node's last scrub could not repair ([`Needs`]). From release 0.4.0 on, like the next.
    #[n(2)]
    Needs,
    /// Copies from a backup for the next scrub. The response is empty.
    #[n(3)]
    Supply(#[n(0)] Vec<Spare>),
    /// What this group has of a bucket that another group has lost. From release 0.6.0 on.
    #[n(4)]
    Lend(#[n(0)] Loan),
}

/// A request for the copies that a move has left in a group.
#[derive(Debug, Encode, Decode)]
pub enum Loan {
    /// The chunks of these buckets that have one of these concatenated digests ([`Located`]). A move renames the chunks.
    #[n(0)]
    Locate(#[n(0)] Vec<String>, #[n(1)] ByteVec),
    /// A located chunk of a bucket. The response is empty if the group has no good copy.
    #[n(1)]
    Chunk(#[n(0)] WireChunk, #[n(1)] String),
    /// The inline body with this key, likewise.
    #[n(2)]
    Body(#[n(0)] ByteVec),
}

/// The response to [`Loan::Locate`]: each chunk with its bucket, or `None` if the group has no rows of those buckets.
pub type Located = Option<Vec<(WireChunk, String)>>;

/// What a node has no good copy of.
#[derive(Debug, Default, Encode, Decode)]
pub struct Needs {
    /// The keys of inline bodies.
    #[n(0)]
    pub bodies: Vec<ByteVec>,
    /// The indexes of ledger entries.
    #[n(1)]
    pub entries: Vec<u64>,
    /// Chunks of large bodies.
    #[n(2)]
    pub chunks: Vec<WireChunk>,
}

/// A copy from a backup. The node verifies it.
#[derive(Debug, Encode, Decode)]
pub enum Spare {
    /// The key and the bytes of an inline body.
    #[n(0)]
    Body(#[n(0)] ByteVec, #[n(1)] ByteVec),
    /// The index, the bytes and the side record of a ledger entry.
    #[n(1)]
    Entry(#[n(0)] u64, #[n(1)] ByteVec, #[n(2)] ByteVec),
    /// A piece of a chunk, at this offset. The pieces of a chunk come in order.
    #[n(2)]
    Chunk(#[n(0)] WireChunk, #[n(1)] u32, #[n(2)] ByteVec),
}

/// What a snapshot lacks because the member has no good copy.
#[derive(Debug, Default, Encode, Decode)]
pub struct Losses {
    /// The objects and ledger entries, except those whose loss is accepted.
    #[n(0)]
    pub names: Vec<String>,
    /// The sum of the fingerprints of all inline bodies that it lacks.
    #[n(1)]
    pub inline: u64,
}

/// A request within a session.
#[derive(Debug, Encode, Decode)]
pub enum Step {
    /// The next segments of a section after a key: a list of [`Segment`].
    #[n(0)]
    Segments(#[n(0)] Kind, #[n(1)] Option<ByteVec>),
    /// The rows after the first key, up to and including the second.
    #[n(1)]
    Rows(#[n(0)] Kind, #[n(1)] Option<ByteVec>, #[n(2)] ByteVec),
    /// A chunk. The bucket only says where to look first.
    #[n(2)]
    Chunk(#[n(0)] WireChunk, #[n(1)] String),
    /// Keeps an idle session open.
    #[n(3)]
    Renew,
    /// Releases the snapshot.
    #[n(4)]
    End,
    /// The side records that were left out so far and, with `true`, the inline bodies ([`Losses`]). From release 0.4.0 on.
    #[n(5)]
    Losses(#[n(0)] bool),
    /// The group takes over no bucket for some seconds, also after the session's end. From release 0.5.0 on.
    #[n(6)]
    DelayHandovers,
    /// Like [`Step::Segments`] of [`Kind::ListedBodies`], but from the stored digests. It reads no pack file, so it may describe
    /// a damaged body that [`Step::Rows`] leaves out. Only if [`Begun::lists_bodies`] is set.
    #[n(7)]
    ListBodies(#[n(0)] Option<ByteVec>),
    /// The hashes that prove that the ledger at the second size continues that at the first. From release 0.6.0 on.
    #[n(8)]
    Consistency(#[n(0)] u64, #[n(1)] u64),
}

/// Names a session at any member.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct SessionId {
    /// The member that holds the snapshot.
    #[n(0)]
    pub(super) replica: ReplicaId,
    #[cbor(n(1), with = "minicbor::bytes")]
    pub(super) token: [u8; 16],
}

/// The response to [`Request::Begin`].
#[derive(Encode, Decode)]
pub struct Begun {
    /// For the further requests.
    #[n(0)]
    pub session: SessionId,
    /// What the member holds.
    #[n(1)]
    pub snapshot: Snapshot,
    #[n(2)]
    pub(super) ciphertext: ByteVec,
    #[n(3)]
    pub(super) keys: ByteVec,
    /// Whether the member serves [`Kind::ListedBodies`]. Absent before release 0.6.0.
    #[n(4)]
    pub lists_bodies: Option<bool>,
}

/// Describes a run of rows, so that the client fetches only those that the repository lacks.
#[derive(Debug, Encode, Decode)]
pub struct Segment {
    /// The key of its last row.
    #[n(0)]
    pub last: ByteVec,
    /// The encoded reference of its blob.
    #[n(1)]
    pub reference: ByteVec,
    /// The sum of the fingerprints of its inline bodies.
    #[n(2)]
    pub inline: u64,
}

/// Encodes a message behind the protocol's version.
pub fn encode<T: Encode<()>>(value: &T) -> Bytes {
    let mut out = vec![VERSION];
    minicbor::encode(value, &mut out).expect("writing to a vector cannot fail");
    out.into()
}

/// `None` if the message is malformed or of another version.
pub fn decode<T: for<'b> Decode<'b, ()>>(bytes: &[u8]) -> Option<T> {
    minicbor::decode(bytes.strip_prefix(&[VERSION])?).ok()
}

/// A one-time key that receives the cluster's keys, so that they stay secret even over plain HTTP.
pub struct Recipient(DecapsulationKey);

impl Recipient {
    /// Also returns the public key.
    pub fn generate() -> Option<(Self, ByteVec)> {
        let private = DecapsulationKey::generate(&ML_KEM_768).ok()?;
        let public = private.encapsulation_key().ok()?.key_bytes().ok()?.as_ref().to_vec();
        Some((Self(private), public.into()))
    }

    /// Returns the ML-KEM ciphertext and the encrypted keys; `None` if the public key is invalid.
    pub(super) fn wrap(public: &[u8], keys: &ClusterKeys) -> Option<(ByteVec, ByteVec)> {
        let (ciphertext, secret) = EncapsulationKey::new(&ML_KEM_768, public).ok()?.encapsulate().ok()?;
        let sealed = Cipher::of(secret.as_ref()).seal("keys", &Zeroizing::new(minicbor::to_vec(keys).ok()?));
        Some((ciphertext.as_ref().to_vec().into(), sealed.into()))
    }

    /// Decrypts the cluster's keys.
    pub fn keys_of(&self, begun: &Begun) -> Option<ClusterKeys> {
        let secret = self.0.decapsulate(Ciphertext::from(begun.ciphertext.as_slice())).ok()?;
        minicbor::decode(&Zeroizing::new(Cipher::of(secret.as_ref()).open("keys", &begun.keys)?)).ok()
    }
}
