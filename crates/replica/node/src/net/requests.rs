//! The requests that nodes send to each other, and the encoding of requests and responses (`docs/formats/peer.md`).

use std::time::Duration;

use bodies::chunk::WireChunk;
use bytes::Bytes;
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use types::Timestamp;
use types::object::PlacementId;

use super::{Link, RequestFailed};
use driver::{FrameError, PROTOCOL_VERSION};

/// A request.
#[derive(Clone, PartialEq, Debug, Encode, Decode)]
pub(crate) enum Request {
    /// The bytes of a chunk.
    #[n(0)]
    Give(#[n(0)] WireChunk),
    /// Fetch this chunk from the asker and place it, durably. The answer is empty.
    #[n(1)]
    Keep(#[n(0)] WireChunk),
    /// Hold a snapshot of the stored state ready (`Offer`).
    #[n(2)]
    Snapshot,
    /// Rows of a table of a snapshot, behind this key, up to that one and with it (`Rows`).
    #[n(3)]
    Rows(#[n(0)] u64, #[n(1)] u8, #[n(2)] Option<ByteVec>, #[n(3)] Option<ByteVec>),
    /// Entries of the log of a snapshot, from this one on and below that one (`Entries`). Older builds ignore the end.
    #[n(4)]
    Entries(#[n(0)] u64, #[n(1)] u64, #[n(2)] Option<u64>),
    /// Like [`Request::Rows`], but the piece of those rows that has this index. Only if the `Offer` allows it.
    #[n(100)]
    RowsPiece(#[n(0)] u64, #[n(1)] u8, #[n(2)] Option<ByteVec>, #[n(3)] Option<ByteVec>, #[n(4)] u32),
    /// Have every body that the state refers to in the own vault: how many chunks were fetched for that.
    #[n(5)]
    Hold,
    /// Which version of the catalog's logic this build has.
    #[n(6)]
    Logic,
    /// Propose this command, of a zone that the peer is the home of (`Forwarded`).
    #[n(7)]
    Propose(#[n(0)] ByteVec),
    /// Which spans of rows behind this key are those of a table of a snapshot (`Same`).
    #[n(8)]
    Compare(#[n(0)] u64, #[n(1)] u8, #[n(2)] Option<ByteVec>, #[n(3)] Vec<SpanHash>),
    /// Fetch a state, to become a member with: how far that is (`Learned`).
    #[n(9)]
    Learn,
    /// A snapshot is not needed any more. The answer is empty.
    #[n(10)]
    Release(#[n(0)] u64),
    /// The nodes of the cluster that have not left .
    #[n(11)]
    Nodes,
    /// Follow the pilot's plan, and report the load since the last such request (`Option<autopilot::Report>`).
    #[n(55)]
    Observe(#[n(0)] Option<autopilot::Plan>),
    /// Follow the pilot's plan. The response is empty.
    #[n(56)]
    Follow(#[n(0)] autopilot::Plan),
    /// A question for the pilot. The response is JSON, as text; `None` if the peer is not the pilot.
    #[n(57)]
    AskPilot(#[n(0)] PilotQuestion),
    /// Keep this lesson for the next pilot. The response is empty. From cluster version 6 on.
    #[n(58)]
    Remember(#[n(0)] Box<autopilot::Lesson>),
    /// The lessons that the peer keeps (`Vec<autopilot::Lesson>`); none unless the sender is the pilot. From cluster
    /// version 6 on.
    #[n(59)]
    Recall,
    /// The peer's readiness and recent traffic. The response is JSON, as text. From cluster version 5 on.
    #[n(70)]
    Activity,
    /// Whether the peer can run the group's jobs (`Fitness`). From cluster version 7 on.
    #[n(71)]
    Fitness,
    /// How far the peer is with what was erased (`Progress`).
    #[n(12)]
    Erased,
    /// Make what is executed durable now, so that journals can be trimmed. The answer is empty, and comes at once.
    #[n(13)]
    Store,
    /// The text of the handover to this epoch; empty if the peer has none.
    #[n(14)]
    Handover(#[n(0)] types::Epoch),
    /// Make the sender a member. The empty response comes when it is one.
    #[n(60)]
    Promote,
    /// Whether the peer is about to be removed. The response is whether it has drained. From cluster version 6 on.
    #[n(61)]
    Drain(#[n(0)] bool),
    /// The stage of a key rotation that the peer has applied, if any.
    #[n(45)]
    Rotation,
    /// When all access keys were last used, or the one that this command added (`key_usage::Entries`). From cluster version 6 on.
    #[n(47)]
    KeyUsage(#[n(0)] Option<types::OrderKey>),
    /// The secret of a key rotation (`WrappedSecret`), if the peer has it and the asker is a member.
    #[n(46)]
    RotationSecret(#[n(0)] SecretRequest),
    /// Store this chunk durably. The response is empty. From cluster version 5 on.
    #[n(20)]
    Push(#[n(0)] WireChunk, #[cbor(n(1), with = "types::object::cbor_bytes")] Bytes),
    /// Whole blocks of a chunk, from this offset to that one, with their proof.
    #[n(21)]
    GiveRange(#[n(0)] WireChunk, #[n(1)] u64, #[n(2)] u64),
    /// The chunks whose placement IDs begin with a byte in this inclusive range (`ChunkPage`).
    #[n(22)]
    ListChunks(#[n(0)] u8, #[n(1)] u8),
    /// Whether the peer's copy is good; with an epoch, also whether others may rely on it to remove theirs.
    #[n(23)]
    Confirm(#[n(0)] WireChunk, #[n(1)] Option<types::Epoch>),
    /// Get a good copy from any source: whether that worked.
    #[n(24)]
    Fetch(#[n(0)] WireChunk),
    /// Remove the copy if enough higher-ranked members confirm theirs: whether it was removed.
    #[n(25)]
    ReleaseChunk(#[n(0)] WireChunk),
    /// Remove these copies if the rules are of this generation and the deadline has not passed: whether they were removed.
    #[n(26)]
    Discard(#[n(0)] Vec<WireChunk>, #[n(1)] u64, #[n(2)] Timestamp),
    /// Remove no copy while this epoch lasts.
    #[n(27)]
    Fence(#[n(0)] types::Epoch),
    /// Respond once this epoch and this generation of the rules are known, and no earlier write is in flight.
    #[n(28)]
    Settle(#[n(0)] types::Epoch, #[n(1)] u64),
    /// These chunks are no longer suspect.
    #[n(29)]
    Clear(#[n(0)] Vec<(PlacementId, u32)>),
    /// The newest repair report.
    #[n(30)]
    Publish(#[n(0)] Box<super::repair::Report>),
    /// A scrub that began at this time, in Unix milliseconds, has read every copy.
    #[n(31)]
    Scrubbed(#[n(0)] u64),
    /// Test a vault, and read the test object with this token: what is wrong, or null.
    #[n(32)]
    TestVault(#[n(0)] types::storage::VaultSpec, #[n(1)] PlacementId),
    /// Give the members of this epoch their copies: what is wrong, or null.
    #[n(33)]
    Secure(#[n(0)] types::Epoch),
    /// A request about the external vaults. From cluster version 6 on.
    #[n(34)]
    Vaults(#[n(0)] super::repair::VaultRequest),
    /// A request about the shards on the peer's disks. From cluster version 6 on.
    #[n(35)]
    Shards(#[n(0)] super::repair::ShardRequest),
    /// Pause garbage collection for the backup with this number, or no longer. From cluster version 5 on.
    #[n(75)]
    PauseCollection(#[n(0)] u64, #[n(1)] bool),
    /// A request of a backup session that the peer holds. The response is the session's.
    #[n(76)]
    Backup(#[n(0)] ByteVec),
    /// Take over no bucket while a backup takes the snapshots of all groups. From cluster version 8 on.
    #[n(79)]
    DelayHandovers,
    /// The members of the root group, if the recipient has been in contact with them lately.
    #[n(80)]
    Root,
    /// The inline body under this key; empty if the peer has none. From cluster version 7 on, like the next three.
    #[n(110)]
    InlineBody(#[n(0)] ByteVec),
    /// Up to a tile of ledger entries, from the first index and below the second, each with its side record.
    #[n(111)]
    LedgerRows(#[n(0)] u64, #[n(1)] u64),
    /// Check and repair the state and the ledger, or report on the check with this ticket (`Checking`).
    #[n(112)]
    CheckMetadata(#[n(0)] Option<u64>),
    /// Which of these bodies the peer may still read.
    #[n(113)]
    InUse(#[n(0)] Vec<PlacementId>),
}

/// Asks for the secret of a key rotation.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct SecretRequest {
    #[cbor(n(0), with = "minicbor::bytes")]
    pub(crate) commitment: [u8; 32],
    /// A one-time X25519 key, to which the secret is encrypted.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub(crate) public: [u8; 32],
    /// Of both, by the asker's signing key.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub(crate) signature: [u8; 64],
}

impl Request {
    pub(crate) fn to_bytes(&self) -> Bytes {
        encode(self)
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, FrameError> {
        decode(bytes)
    }
}

/// What an operator wants to know of the autopilot's pilot.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) enum PilotQuestion {
    /// Its status and its key ranges.
    #[n(0)]
    Overview,
    /// The range that contains this prefix of `bucket/key`.
    #[n(1)]
    Explain(#[n(0)] String),
    /// Its observations after this time, in Unix milliseconds.
    #[n(2)]
    Trace(#[n(0)] u64),
}

/// A hash over rows, up to a key and with it.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct SpanHash {
    #[n(0)]
    pub(crate) end: ByteVec,
    #[n(1)]
    pub(crate) hash: ByteVec,
}

impl SpanHash {
    pub(crate) fn new(end: Vec<u8>, hasher: &blake3::Hasher) -> Self {
        Self { end: end.into(), hash: hasher.finalize().as_bytes().to_vec().into() }
    }

    pub(crate) fn add(hasher: &mut blake3::Hasher, key: &[u8], value: &[u8]) {
        for part in [key, value] {
            hasher.update(&(part.len() as u64).to_be_bytes()).update(part);
        }
    }
}

/// A version byte, then CBOR.
pub(crate) fn encode<T: Encode<()>>(value: &T) -> Bytes {
    let mut out = vec![PROTOCOL_VERSION];
    minicbor::encode(value, &mut out).expect("writing to a vector cannot fail");
    out.into()
}

/// The inverse of [`encode`].
pub(crate) fn decode<T: for<'b> Decode<'b, ()>>(bytes: &[u8]) -> Result<T, FrameError> {
    let (version, rest) = bytes.split_first().ok_or(FrameError::Len(0))?;
    if *version != PROTOCOL_VERSION {
        return Err(FrameError::Version(*version));
    }
    minicbor::decode(rest).map_err(|error| FrameError::Malformed(error.to_string()))
}

/// Why a request returned no usable response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AskError {
    #[error("it does not respond")]
    TimedOut,
    #[error("it is unreachable")]
    Unreachable,
    #[error(transparent)]
    Failed(#[from] RequestFailed),
    #[error(transparent)]
    Malformed(#[from] FrameError),
}

/// Sends a request and decodes the response, which may have up to `len_max` bytes.
pub(crate) async fn ask_peer<T: for<'b> Decode<'b, ()>>(
    link: &dyn Link,
    request: &Request,
    len_max: usize,
    timeout: Duration,
) -> Result<T, AskError> {
    let response = tokio::time::timeout(timeout, link.request(request.to_bytes(), len_max)).await;
    Ok(decode(&response.map_err(|_| AskError::TimedOut)??)?)
}
