//! The requests that nodes send to each other, and the encoding of requests and responses (`docs/internals/formats/peer.md`).

use std::convert::identity;
use std::marker::PhantomData;
use std::time::Duration;

use autopilot::{LESSONS_MAX, Lesson, Plan};
use bodies::chunk::WireChunk;
use bodies::range::hashes_len;
use bodies::shards::stored_len;
use bytes::Bytes;
use driver::{FrameError, PROTOCOL_VERSION};
use ledger::handover::HANDOVER_LEN_MAX;
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use store::vault::Contents;
use types::groups::GroupInfo;
use types::identity::Rotation;
use types::limits::{CHUNK_LEN, INLINE_BODY_LEN_MAX, MESH_REQUEST_LEN_MAX, SIDE_LEN_MAX, SNAPSHOT_PIECE_LEN_MAX};
use types::object::PlacementId;
use types::storage::VaultSpec;
use types::{Epoch, OrderKey, Timestamp, shared_bytes};

use super::payload::{cbor_contents, encode_parts};
use super::repair::{Checking, ChunkPage, DiscardOrder, Located, PieceState, Report, VaultsReport, WireShape};
use super::responses::{Directory, Entries, Fitness, Forwarded, Learned, Offer, Progress, Rows, Same, WrappedSecret};
use super::{Link, RequestFailed};
use crate::host::key_usage;

/// The limit of a response that has no text and no list.
const SHORT: usize = 256;
const LIST_LEN_MAX: usize = 64 << 20;
/// A piece of a snapshot, and the largest row beyond it.
const PIECE_LEN_MAX: usize = SNAPSHOT_PIECE_LEN_MAX + (1 << 20);
pub(crate) const BACKUP_RESPONSE_LEN_MAX: usize = 16 << 20;

/// Turns each row `number Variant = constructor(number field: Type) -> Response, limit in bytes;` into a constructor that
/// gives the sender an [`Ask`], and a variant whose last field gives the recipient a [`Reply`]. `Raw, 0` is an empty response.
macro_rules! requests {
    (enum $name:ident in $wrap:path { $($nested:tt)* } $(
        $(#[$doc:meta])* $number:literal $variant:ident = $new:ident($($at:tt $field:ident: $type:ty $(as $with:tt)?),*)
            -> $response:ty, $len_max:expr;
    )*) => {
        #[derive(Clone, Encode, Decode)]
        pub(crate) enum $name {
            $($nested)*
            $($(#[$doc])* #[n($number)]
            $variant($(#[cbor(n($at) $(, with = $with)?)] $type,)* #[cbor(skip)] Reply<$response>),)*
        }

        impl $name {
            $(pub(crate) fn $new($($field: $type),*) -> Ask<$response> {
                Ask { request: $wrap(Self::$variant($($field,)* PhantomData)), len_max: $len_max, reply: PhantomData }
            })*
        }
    };
}

requests! {
    enum Request in identity {
        /// A request about the external vaults. From cluster version 6 on.
        #[n(34)] Vaults(#[n(0)] VaultRequest),
        /// A request about the shards on the peer's disks. From cluster version 6 on.
        #[n(35)] Shards(#[n(0)] ShardRequest),
        /// A request of background repair. From cluster version 9 on.
        #[n(36)] Repair(#[n(0)] RepairRequest),
    }
    /// The bytes of a chunk.
    0 Give = give(0 chunk: WireChunk) -> Raw, CHUNK_LEN;
    /// Fetch this chunk from the asker and place it, durably.
    1 Keep = keep(0 chunk: WireChunk) -> Raw, 0;
    /// Hold a snapshot of the stored state ready.
    2 Snapshot = snapshot() -> Offer, PIECE_LEN_MAX;
    /// Rows of a table of a snapshot, behind this key, up to that one and with it.
    3 Rows = rows(0 snapshot: u64, 1 table: u8, 2 after: Option<ByteVec>, 3 until: Option<ByteVec>)
        -> Rows, PIECE_LEN_MAX;
    /// Entries of the log of a snapshot, from this one on and below that one. Older builds ignore the end.
    4 Entries = entries(0 snapshot: u64, 1 from: u64, 2 until: Option<u64>) -> Entries, PIECE_LEN_MAX;
    /// Like [`Request::Rows`], but the piece of those rows that has this index. Only if the `Offer` allows it.
    100 RowsPiece = rows_piece(0 snapshot: u64, 1 table: u8, 2 after: Option<ByteVec>, 3 until: Option<ByteVec>, 4 index: u32)
        -> Rows, PIECE_LEN_MAX;
    /// Like [`Request::Rows`] for several ranges: the first piece of as many as fit a response. Only if the `Offer` allows it.
    101 RowRanges = row_ranges(0 snapshot: u64, 1 table: u8, 2 ranges: Vec<(Option<ByteVec>, Option<ByteVec>)>)
        -> Vec<Rows>, PIECE_LEN_MAX;
    /// Have every body that the state refers to in the own vault: how many chunks were fetched for that.
    5 Hold = hold() -> u64, SHORT;
    /// Which version of the catalog's logic this build has.
    6 Logic = logic() -> u32, SHORT;
    /// Propose this command, of a zone that the peer is the home of.
    7 Propose = propose(0 command: ByteVec) -> Forwarded, 4 << 20;
    /// Which spans of rows behind this key are those of a table of a snapshot.
    8 Compare = compare(0 snapshot: u64, 1 table: u8, 2 after: Option<ByteVec>, 3 spans: Vec<SpanHash>)
        -> Same, PIECE_LEN_MAX;
    /// Fetch a state, to become a member with: how far that is.
    9 Learn = learn() -> Learned, 4096;
    /// A snapshot is not needed any more.
    10 Release = release(0 snapshot: u64) -> Raw, 0;
    /// The nodes of the cluster that have not left.
    11 Nodes = nodes() -> Directory, 1 << 20;
    /// Follow the pilot's plan, and report the load since the last such request.
    55 Observe = observe(0 plan: Option<Plan>) -> Option<autopilot::Report>, 512 << 10;
    /// Follow the pilot's plan.
    56 Follow = follow(0 plan: Plan) -> Raw, 0;
    /// A question for the pilot. The response is JSON, as text; `None` if the peer is not the pilot.
    57 AskPilot = ask_pilot(0 question: PilotQuestion) -> Option<String>, 4 << 20;
    /// Keep this lesson for the next pilot. From cluster version 6 on.
    58 Remember = remember(0 lesson: Box<Lesson>) -> Raw, 0;
    /// The lessons that the peer keeps; none unless the sender is the pilot. From cluster version 6 on.
    59 Recall = recall() -> Vec<Lesson>, LESSONS_MAX * MESH_REQUEST_LEN_MAX;
    /// The peer's readiness and recent traffic. The response is JSON, as text. From cluster version 5 on.
    70 Activity = activity() -> String, 64 << 10;
    /// Whether the peer can run the group's jobs. From cluster version 7 on.
    71 Fitness = fitness() -> Fitness, SHORT;
    /// Flush a test file in the data directory: whether that worked. From cluster version 8 on.
    72 ProbeDisk = probe_disk() -> bool, SHORT;
    /// Whether the peer's key service unwraps all of these data keys, at most two. From cluster version 9 on.
    90 TryKeys = try_keys(0 envelopes: Vec<types::kms::Envelope>) -> bool, SHORT;
    /// How far the peer is with what was erased.
    12 Erased = erased() -> Progress, 4096;
    /// Make what is executed durable now, so that journals can be trimmed. The answer is empty, and comes at once.
    13 Store = store() -> Raw, 0;
    /// The text of the handover to this epoch; empty if the peer has none.
    14 Handover = handover(0 epoch: Epoch) -> Raw, HANDOVER_LEN_MAX;
    /// Make the sender a member. The response is empty once it is one, or names a running member of the same name.
    60 Promote = promote() -> Raw, SHORT;
    /// Whether the peer is about to be removed. The response is whether it has drained. From cluster version 6 on.
    61 Drain = drain(0 is_leaving: bool) -> bool, SHORT;
    /// Like [`Request::Promote`], as an arbiter. From cluster version 8 on.
    62 PromoteArbiter = promote_arbiter() -> Raw, SHORT;
    /// The stage of a key rotation that the peer has applied, if any.
    45 Rotation = rotation() -> Option<Rotation>, SHORT;
    /// When all access keys were last used, or the one that this command added. From cluster version 6 on.
    47 KeyUsage = key_usage(0 only: Option<OrderKey>) -> key_usage::Entries, 64 * key_usage::ENTRIES_MAX;
    /// The secret of a key rotation, if the peer has it and the asker is a member.
    46 RotationSecret = rotation_secret(0 request: SecretRequest) -> Option<WrappedSecret>, SHORT;
    /// Store this chunk durably. From cluster version 5 on.
    20 Push = push(0 chunk: WireChunk, 1 bytes: Bytes as "shared_bytes") -> Raw, 0;
    /// Whole blocks of a chunk, from this offset to that one, with their proof.
    21 GiveRange = give_range(0 chunk: WireChunk, 1 start: u64, 2 end: u64) -> Raw, CHUNK_LEN;
    /// The chunks whose placement IDs begin with a byte in this inclusive range.
    22 ListChunks = list_chunks(0 first: u8, 1 last: u8) -> ChunkPage, LIST_LEN_MAX;
    /// Whether the peer's copy is good; with an epoch, also whether others may rely on it to remove theirs.
    23 Confirm = confirm(0 chunk: WireChunk, 1 epoch: Option<Epoch>) -> bool, SHORT;
    /// Get a good copy from any source: whether that worked.
    24 Fetch = fetch(0 chunk: WireChunk) -> bool, SHORT;
    /// Remove the copy if enough higher-ranked members confirm theirs: whether it was removed.
    25 ReleaseChunk = release_chunk(0 chunk: WireChunk) -> bool, SHORT;
    /// Remove the copy if these members confirm theirs, in this epoch and generation of the rules: whether it was removed. It
    /// replaces `ReleaseChunk` from cluster version 8 on.
    120 ReleaseCopy = release_copy(0 chunk: WireChunk, 1 keepers: Vec<types::ReplicaId>, 2 epoch: Epoch, 3 generation: u64)
        -> bool, SHORT;
    /// Remove these copies if the rules are of this generation and the deadline has not passed: whether they were removed.
    26 Discard = discard(0 chunks: Vec<WireChunk>, 1 generation: u64, 2 deadline: Timestamp) -> bool, SHORT;
    /// Remove no copy while this epoch lasts.
    27 Fence = fence(0 epoch: Epoch) -> bool, SHORT;
    /// Respond once this epoch and this generation of the rules are known, and no earlier write is in flight.
    28 Settle = settle(0 epoch: Epoch, 1 generation: u64) -> bool, SHORT;
    /// These chunks are no longer suspect.
    29 Clear = clear(0 chunks: Vec<(PlacementId, u32)>) -> bool, SHORT;
    /// The newest repair report.
    30 Publish = publish(0 report: Box<Report>) -> bool, SHORT;
    /// A scrub that began at this time, in Unix milliseconds, has read every copy.
    31 Scrubbed = scrubbed(0 began_ms: u64) -> bool, SHORT;
    /// Test a vault, and read the test object with this token: what is wrong, or null.
    32 TestVault = test_vault(0 spec: VaultSpec, 1 token: PlacementId) -> Option<String>, LIST_LEN_MAX;
    /// Give the members of this epoch their copies: what is wrong, or null.
    33 Secure = secure(0 epoch: Epoch) -> Option<String>, 1 << 20;
    /// Pause garbage collection for the backup with this number, or no longer. From cluster version 5 on.
    75 PauseCollection = pause_collection(0 backup: u64, 1 pauses: bool) -> bool, SHORT;
    /// A request of a backup session that the peer holds. The response is the session's.
    76 Backup = backup(0 request: ByteVec) -> Raw, BACKUP_RESPONSE_LEN_MAX;
    /// Take over no bucket while a backup takes the snapshots of all groups. From cluster version 8 on.
    79 DelayHandovers = delay_handovers() -> bool, SHORT;
    /// The members of the root group, if the recipient has been in contact with them lately.
    80 Root = root() -> Option<GroupInfo>, 64 << 10;
    /// The inline body under this key; empty if the peer has none. From cluster version 7 on, like the next three.
    110 InlineBody = inline_body(0 key: ByteVec) -> Raw, 2 * INLINE_BODY_LEN_MAX;
    /// Up to a tile of ledger entries, from the first index and below the second, each with its side record.
    111 LedgerRows = ledger_rows(0 from: u64, 1 until: u64) -> Vec<(ByteVec, ByteVec)>, 256 * (SIDE_LEN_MAX + 256);
    /// Check and repair the state and the ledger, or report on the check with this ticket.
    112 CheckMetadata = check_metadata(0 ticket: Option<u64>) -> Checking, LIST_LEN_MAX;
    /// Which of these bodies the peer may still read.
    113 InUse = in_use(0 bodies: Vec<PlacementId>) -> Vec<PlacementId>, LIST_LEN_MAX;
}

requests! {
    enum ShardRequest in Request::Shards {}
    /// Store this shard durably; with `true`, only if its body was not erased.
    0 Put = put(0 chunk: WireChunk, 1 shape: WireShape, 2 shard: Contents as "cbor_contents", 3 is_repair: bool) -> Raw, 0;
    /// The shard, or its bytes from one offset to another and its block hashes. Empty if the peer has no good one.
    1 Give = give(0 chunk: WireChunk, 1 shape: WireShape, 2 range: Option<(u32, u32)>) -> Raw, 2 * CHUNK_LEN;
    /// Which shards of a chunk the peer has, of these codes and those that it knows.
    2 Locate = locate(0 chunk: WireChunk, 1 codes: Vec<(u8, u8)>) -> Located, 64 << 10;
    /// Whether the shard is good; with an epoch, also whether others may rely on it to remove what they have.
    3 Confirm = confirm(0 chunk: WireChunk, 1 shape: WireShape, 2 epoch: Option<Epoch>) -> bool, SHORT;
    /// Whether the order was carried out.
    4 Discard = discard(0 order: DiscardOrder) -> bool, SHORT;
    /// No command will name this body, so its shards and copies are garbage. From cluster version 9 on.
    10 Abandon = abandon(0 body: PlacementId) -> Raw, 0;
}

requests! {
    enum RepairRequest in Request::Repair {}

    /// The peer's token for each first byte of placement IDs, and the bytes of all its files.
    0 Tokens = tokens() -> (Vec<u64>, u64), 4096;
    /// Keep these records for the next member on duty.
    1 Share = share(0 records: Vec<(u8, placement::census::Record)>) -> bool, SHORT;
    /// The peer's rate, and its clients' requests since the last such request.
    2 Load = load() -> placement::pace::Load, SHORT;
    /// Get a good copy, if possible from this member: whether that worked.
    3 Copy = copy(0 chunk: WireChunk, 1 source: Option<types::ReplicaId>, 2 class: placement::space::Class) -> bool, SHORT;
    /// Read the chunk, which has the second list of shards, and store the first list at its members.
    4 Shards = shards(0 chunk: WireChunk, 1 missing: Vec<(types::ReplicaId, WireShape)>, 2 known: Vec<(types::ReplicaId, WireShape)>,
        3 class: placement::space::Class) -> super::repair::Rebuilt, 64 << 10;
    /// Whether this shard, or else the full copy, is good. `None` if the peer does not have it.
    5 Examine = examine(0 chunk: WireChunk, 1 shard: Option<WireShape>) -> Option<bool>, SHORT;
}

requests! {
    enum VaultRequest in Request::Vaults {}
    /// Send a [`VaultsReport`]; with `true`, measure the round trips that are not known.
    0 Report = report(0 measures: bool) -> VaultsReport, LIST_LEN_MAX;
    /// Read the piece of a chunk in a vault that has these data shards, parity shards and number.
    1 Verify = verify(0 vault: String, 1 chunk: WireChunk, 2 shape: (u8, u8, u8)) -> PieceState, SHORT;
    /// List the bodies whose IDs begin with these bytes in the next repair pass, and probe failing vaults now.
    2 Relist = relist(0 prefixes: Vec<u8>) -> bool, SHORT;
}

impl Request {
    /// Whether a received request and its response overtake the journals. Decodes only requests without arguments.
    pub(crate) fn is_urgent_encoding(bytes: &[u8]) -> bool {
        const LEN_MAX: usize = 8;
        bytes.len() <= LEN_MAX && decode::<Self>(bytes).is_ok_and(|request| request.is_urgent())
    }

    /// The health of a member matters most when a backlog fills its link.
    fn is_urgent(&self) -> bool {
        matches!(self, Self::Activity(_))
    }

    /// If the request is a step of writing or reading a body, the longest response that it can have. As many of these may be
    /// open as their bytes allow, so serving one must not hold much more memory than its request and response.
    fn transfer_len(&self) -> Option<usize> {
        let proof_len = |chunk: &WireChunk, start: u64, end: u64| {
            usize::try_from(end.saturating_sub(start)).unwrap_or(usize::MAX).saturating_add(hashes_len(chunk.chunk))
        };
        match self {
            Self::Push(..) | Self::Shards(ShardRequest::Put(..)) => Some(0),
            Self::Give(chunk, _) => Some(chunk.chunk.len as usize),
            Self::GiveRange(chunk, start, end, _) => Some(proof_len(chunk, *start, *end)),
            Self::Shards(ShardRequest::Give(chunk, _, Some((start, end)), _)) => {
                Some(proof_len(chunk, (*start).into(), (*end).into()))
            }
            Self::Shards(ShardRequest::Give(chunk, shape, None, _)) => Some(stored_len(chunk.chunk, shape.shard()?)),
            Self::Shards(ShardRequest::Locate(..)) => Some(MESH_REQUEST_LEN_MAX),
            _ => None,
        }
    }

    /// The encoded request. A chunk or shard is not copied.
    fn parts(&self) -> Vec<Bytes> {
        let payload = match self {
            Self::Push(_, bytes, _) | Self::Shards(ShardRequest::Put(_, _, Contents { bytes, .. }, ..)) => Some(bytes),
            _ => None,
        };
        encode_parts(self, payload)
    }

    /// Decodes a request. Its chunk or shard is a slice of `bytes`.
    pub(crate) fn from_shared(bytes: &Bytes) -> Result<Self, FrameError> {
        shared_bytes::slicing(bytes, || decode(bytes))
    }
}

/// A request to send, whose response is a `T` of up to `len_max` bytes.
pub(crate) struct Ask<T> {
    pub(crate) request: Request,
    len_max: usize,
    reply: Reply<T>,
}

impl<T: Response> Ask<T> {
    pub(crate) async fn send(&self, link: &dyn Link, timeout: Duration) -> Result<T, AskError> {
        tokio::time::timeout(timeout, self.send_untimed(link)).await.map_err(|_| AskError::TimedOut)?
    }

    pub(crate) async fn send_untimed(&self, link: &dyn Link) -> Result<T, AskError> {
        let response = match self.request.transfer_len() {
            Some(len) => link.transfer(self.request.parts(), len.min(self.len_max)),
            None if self.request.is_urgent() => link.request_urgently(encode(&self.request), self.len_max),
            None => link.request(encode(&self.request), self.len_max),
        };
        Ok(T::from_bytes(response.await?)?)
    }

    /// [`Link::request_briefly`], without a timeout. `None`: nothing was sent.
    pub(crate) async fn send_briefly(&self, link: &dyn Link) -> Result<Option<T>, AskError> {
        let request = encode(&self.request);
        if request.len() > MESH_REQUEST_LEN_MAX {
            return Ok(None);
        }
        Ok(link.request_briefly(request, self.len_max).await?.map(T::from_bytes).transpose()?)
    }
}

/// The type of the response to a received request. It is not sent.
pub(crate) type Reply<T> = PhantomData<fn() -> T>;

pub(crate) fn respond<T: Response>(_: Reply<T>, response: T) -> Bytes {
    response.into_bytes()
}

/// A response in the format of [`encode`], or [`Raw`].
pub(crate) trait Response: Sized + Send + 'static {
    fn into_bytes(self) -> Bytes;
    fn from_bytes(bytes: Bytes) -> Result<Self, FrameError>;
}

impl<T: Encode<()> + for<'b> Decode<'b, ()> + Send + 'static> Response for T {
    fn into_bytes(self) -> Bytes {
        encode(&self)
    }

    fn from_bytes(bytes: Bytes) -> Result<Self, FrameError> {
        decode(&bytes)
    }
}

/// A response without a version byte or CBOR.
pub(crate) struct Raw(pub(crate) Bytes);

impl Response for Raw {
    fn into_bytes(self) -> Bytes {
        self.0
    }

    fn from_bytes(bytes: Bytes) -> Result<Self, FrameError> {
        Ok(Self(bytes))
    }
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
    /// The key after which the span begins, if that is not the end of the span before. Only if the `Offer` allows it.
    #[n(2)]
    pub(crate) after: Option<ByteVec>,
    /// The bytes of the asker's rows. Absent from older builds.
    #[n(3)]
    pub(crate) len: Option<u64>,
}

impl SpanHash {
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

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use types::object::Chunk;

    use super::*;
    use crate::net::payload::payload_offset;

    #[test]
    fn a_payload_is_neither_copied_nor_encoded_differently() {
        let payload = Bytes::from(vec![0x5a; 100_000]);
        let chunk =
            WireChunk::new(PlacementId([0x5a; 16]), Timestamp(0x5a), 0x5a, Chunk { len: 200_000, digest: [0x5a; 32] });
        let shard = Contents { trailer: Bytes::from_static(b"hashes"), ..Contents::from(payload.clone()) };
        let put = ShardRequest::put(chunk, WireShape(2, 2, 1), shard.clone(), true).request;
        // A released build sends a byte string, and then `true`.
        assert!(encode(&put).ends_with(&[&[0x5a, 0, 1, 0x86, 0xa6], &shard.joined()[..], &[0xf5]].concat()));
        for request in [Request::push(chunk, payload.clone()).request, put] {
            let (parts, whole) = (request.parts(), encode(&request));
            assert!(parts[1].as_ptr() == payload.as_ptr() && parts.concat() == whole);
            assert_eq!(payload_offset(&whole[..256]), Some(parts[0].len()));
            let received = Request::from_shared(&whole).unwrap().parts();
            assert!(received[1].as_ptr() == whole[parts[0].len()..].as_ptr() && received.concat() == whole);
        }
        assert_eq!(payload_offset(&encode(&Request::give(chunk).request)), None);
    }

    #[test]
    fn requests_have_the_bytes_that_released_builds_expect() {
        for (request, expected) in [
            (Request::logic().request, "820680"),
            (Request::entries(1, 2, None).request, "8204820102"),
            (Request::entries(1, 2, Some(3)).request, "820483010203"),
            (Request::check_metadata(None).request, "82187080"),
            (Request::pause_collection(7, true).request, "82184b8207f5"),
            (VaultRequest::report(false).request, "82182281820081f4"),
        ] {
            let bytes = encode(&request);
            assert_eq!(hex::encode(&bytes[1..]), expected);
            assert_eq!(encode(&decode::<Request>(&bytes).unwrap()), bytes);
        }
    }
}
