//! What members tell each other during repair (`docs/internals/formats/peer.md`).

use std::collections::BTreeMap;

use bodies::chunk::WireChunk;
use minicbor::{Decode, Encode};
use store::external::Shape;
use types::object::PlacementId;
use types::storage::PIECES_MAX;
use types::{Epoch, ReplicaId, Timestamp};

/// A page of a member's vault: all chunks of some consecutive first bytes of placement IDs.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub(crate) struct ChunkPage {
    /// Body, index and length of each chunk.
    #[n(0)]
    pub(crate) chunks: Vec<(PlacementId, u32, u64)>,
    /// The last first byte that the page covers.
    #[n(1)]
    pub(crate) last: u8,
    /// Chunks in that range that the member failed to read or found damaged.
    #[n(2)]
    pub(crate) suspects: Vec<(PlacementId, u32)>,
    /// Body, index, shape and length of each shard; absent in the pages of earlier releases.
    #[n(3)]
    pub(crate) shards: Option<Vec<(PlacementId, u32, WireShape, u64)>>,
    /// Why the member may have more than it lists: a disk is out of service.
    #[n(4)]
    pub(crate) outage: Option<String>,
}

/// The result of a repair pass. It counts object versions with large bodies, and names none.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode, serde::Serialize)]
pub struct Report {
    /// When the pass ended, in Unix milliseconds; 0 before the first one has.
    #[n(0)]
    pub checked_ms: u64,
    /// The generation of the placement rules that it applied.
    #[n(1)]
    pub generation: u64,
    /// Large bodies; each part of a multipart object is one.
    #[n(2)]
    pub bodies: u64,
    /// Their bytes, counted once.
    #[n(3)]
    pub bytes: u64,
    /// Objects that are readable, with less redundancy than they should have.
    #[n(4)]
    pub under_replicated: u64,
    /// Objects without a good copy on what could be reached.
    #[n(5)]
    pub unavailable: u64,
    /// Objects without a good copy anywhere.
    #[n(6)]
    pub lost: u64,
    /// Objects that have enough redundancy, and are not yet where their placement says.
    #[n(7)]
    pub moving: u64,
    /// Copies and shards that the pass wrote.
    #[n(8)]
    pub repaired: u64,
    /// Damaged copies and shards that it found.
    #[n(9)]
    pub damaged: u64,
    /// Surplus copies and shards that wait to be removed.
    #[n(10)]
    pub surplus: u64,
    /// Referenced bytes in each external vault that could be listed, by name.
    #[n(11)]
    pub vault_bytes: BTreeMap<String, u64>,
    /// Referenced bytes on each member that could be listed, by replica.
    #[n(12)]
    pub member_bytes: BTreeMap<u32, u64>,
    /// How far the next pass is, if one is running.
    #[n(13)]
    pub running_percent: Option<u8>,
    /// What the scrub has to do in each vault of `vault_bytes`; absent in the reports of earlier releases.
    #[n(14)]
    #[serde(skip)]
    pub vault_loads: Option<BTreeMap<String, VaultLoad>>,
    /// The part of `member_bytes` that is in shards; absent if there are none.
    #[n(15)]
    pub shard_bytes: Option<u64>,
    /// The failures that the chunks survive; absent in the reports of earlier releases, and of passes over a part.
    #[n(16)]
    #[serde(skip)]
    pub census: Option<super::health::Census>,
    /// Objects that are still only in the repository from which the cluster was restored; absent if there are none.
    #[n(17)]
    pub restoring: Option<u64>,
    /// The part of `bytes` that is theirs.
    #[n(18)]
    pub restoring_bytes: Option<u64>,
    /// The segments of the ledger's archive among the counted objects; absent in the reports of earlier releases.
    #[n(19)]
    #[serde(skip)]
    pub segments: Option<SegmentCounts>,
    /// The work that waits in the queue of repair; absent if there is none, and before release 0.6.0.
    #[n(20)]
    pub remaining: Option<Remaining>,
    /// Present while a requested scrub sends its report to the members.
    #[n(21)]
    #[serde(skip)]
    pub is_of_scrub: Option<bool>,
}

/// See [`Report::remaining`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode, serde::Serialize)]
pub struct Remaining {
    /// The bytes of the chunks that wait for more redundancy.
    #[n(0)]
    pub repair_len: u64,
    /// The bytes of the chunks that wait to be moved or recoded.
    #[n(1)]
    pub move_len: u64,
    /// How long the first kind will take at the recent rate, if one is known.
    #[n(2)]
    pub repair_seconds: Option<u64>,
    /// The same for both kinds.
    #[n(3)]
    pub seconds: Option<u64>,
}

/// The response to `RepairRequest::Shards`.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct Rebuilt {
    /// Whether the chunk could be read.
    #[n(0)]
    pub(crate) is_readable: bool,
    #[n(1)]
    pub(crate) stored: Vec<(ReplicaId, WireShape)>,
    /// Why members have not stored their shards.
    #[n(2)]
    pub(crate) failures: Vec<(ReplicaId, String)>,
}

/// See [`Report::segments`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct SegmentCounts {
    #[n(0)]
    pub(crate) lost: u64,
    #[n(1)]
    pub(crate) unavailable: u64,
    #[n(2)]
    pub(crate) under_replicated: u64,
    #[n(3)]
    pub(crate) restoring: u64,
}

/// The result of a member's check of its state, inline bodies and ledger.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub(crate) struct MetadataReport {
    /// Bytes that it read.
    #[n(0)]
    pub(crate) bytes: u64,
    /// Files, inline bodies and ledger tiles that were damaged, and those of them that were repaired.
    #[n(1)]
    pub(crate) damaged: u64,
    #[n(2)]
    pub(crate) repaired: u64,
    /// What is still damaged: bucket, key, version, and whether it is an upload. Without a bucket, the key is a description.
    #[n(3)]
    pub(crate) unrepaired: Vec<(String, String, String, bool)>,
    /// Why the check or a repair failed.
    #[n(4)]
    pub(crate) problems: Vec<String>,
    /// The ledger entries in the member's files that are damaged, and of which it found no good copy; rising.
    #[n(5)]
    pub(crate) lost_entries: Option<Vec<u64>>,
    /// The first entry in the member's files, and the index after the last.
    #[n(6)]
    pub(crate) held_entries: Option<(u64, u64)>,
    /// The positions in `unrepaired`, rising, of what the operating system refused to read.
    #[n(7)]
    pub(crate) unreadable: Option<Vec<u32>>,
    /// The inline bodies without a good copy, by [`inline_loss`]. Absent if the catalog could not be read.
    #[n(8)]
    pub(crate) lost_bodies: Option<Vec<(PlacementId, u32)>>,
    /// Bucket, key and version of those whose loss is accepted. They are not in `unrepaired`.
    #[n(9)]
    pub(crate) accepted: Option<Vec<(String, String, String)>>,
}

/// The index that stands for an inline body in the list of accepted losses. No chunk has it.
pub(crate) const INLINE_INDEX: u32 = u32::MAX;

/// How the list of accepted losses names the inline body with this key.
pub(crate) fn inline_loss(key: &[u8]) -> (PlacementId, u32) {
    let hash = blake3::hash(key);
    (PlacementId(std::array::from_fn(|at| hash.as_bytes()[at])), INLINE_INDEX)
}

/// The response to `Request::CheckMetadata`.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct Checking {
    #[n(0)]
    pub(crate) ticket: u64,
    /// Present once a check has ended that began after the ticket was issued.
    #[n(1)]
    pub(crate) report: Option<MetadataReport>,
}

/// The scrub's work in one vault.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct VaultLoad {
    /// Referenced pieces.
    #[n(0)]
    pub pieces: u64,
    /// The replica that reads them.
    #[n(1)]
    pub reader: u32,
    /// Whether that replica is in another region than the vault.
    #[n(2)]
    pub is_remote: bool,
}

/// Data shards, parity shards, and the number of the shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct WireShape(#[n(0)] pub(crate) u8, #[n(1)] pub(crate) u8, #[n(2)] pub(crate) u8);

impl WireShape {
    /// `None` unless it is a shard of a valid code.
    pub(crate) fn shard(self) -> Option<Shape> {
        let Self(data, parity, shard) = self;
        let width = usize::from(data) + usize::from(parity);
        (data > 1 && parity > 0 && width <= PIECES_MAX && usize::from(shard) < width).then_some(Shape {
            data,
            parity,
            shard,
        })
    }
}

impl From<Shape> for WireShape {
    fn from(Shape { data, parity, shard }: Shape) -> Self {
        Self(data, parity, shard)
    }
}

/// The shards of a chunk on one node.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct Located {
    #[n(0)]
    pub(crate) shapes: Vec<WireShape>,
    /// Why the node may have more than it can see.
    #[n(1)]
    pub(crate) outage: Option<String>,
    /// Its disks that can take a shard now; absent in the responses of earlier releases.
    #[n(2)]
    pub(crate) disks_with_space: Option<u64>,
}

/// Shards, and full copies of coded chunks, that a member is to remove unless it is fenced or the order is stale.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct DiscardOrder {
    /// The shape `1, 0, 0` is the full copy.
    #[n(0)]
    pub(crate) pieces: Vec<(WireChunk, WireShape)>,
    #[n(1)]
    pub(crate) epoch: Epoch,
    /// Of the placement rules.
    #[n(2)]
    pub(crate) generation: u64,
    #[n(3)]
    pub(crate) deadline: Timestamp,
}

/// How a member uses the external vaults.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct VaultsReport {
    /// For how many milliseconds every body that its commands named has been where its placement says.
    #[n(0)]
    pub(crate) trusted_ms: u64,
    /// The vaults that work for it.
    #[n(1)]
    pub(crate) vaults: BTreeMap<String, VaultDistance>,
}

/// How far a vault is from a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct VaultDistance {
    /// They are in different regions.
    #[n(0)]
    pub(crate) is_remote: bool,
    #[n(1)]
    pub(crate) round_trip_us: Option<u64>,
}

/// What reading a piece showed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(index_only)]
pub(crate) enum PieceState {
    #[n(0)]
    Good,
    #[n(1)]
    Missing,
    #[n(2)]
    Damaged,
    /// The member cannot use the vault.
    #[n(3)]
    Unknown,
}
