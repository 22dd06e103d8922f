//! The rows of external vaults, placement rules and the ledger's archive.

use bytes::Bytes;
use minicbor::{Decode, Encode};
use types::archive::{Closing, LedgerSegment};
use types::object::cbor_bytes;
use types::storage::{BackupSource, MemberPolicy, Rule, VaultSpec, VaultState};
use types::takeover::Takeover;
use types::{GroupId, OrderKey, Timestamp};

use super::codec::Row;

/// The external vaults and the default placement rule (`V`).
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct StorageRow {
    /// Rises with every change of a vault or of any rule.
    #[n(0)]
    pub generation: u64,
    /// The timestamp at which a restored or rescued cluster left the folders of its source. Before that, 0 in the root, and
    /// elsewhere the timestamp at which the group was added.
    #[n(1)]
    pub lineage: u64,
    /// The key that encrypts all pieces, sealed under the cluster key; empty before the first vault.
    #[cbor(n(2), with = "cbor_bytes")]
    pub sealed_key: Bytes,
    /// The vaults, oldest first.
    #[n(3)]
    pub vaults: Vec<VaultRow>,
    /// The rule of buckets without one of their own. `None`: the disks of the members.
    #[n(4)]
    pub default: Option<Rule>,
    /// Every code that a rule for the members has ever had, in order. Readers look for shards of these.
    #[n(5)]
    pub codes: Option<Vec<(u8, u8)>>,
    /// In a restored copy that is not released, the command that began its quarantine. The folders are still those of its source.
    #[n(6)]
    pub quarantine: Option<OrderKey>,
    /// For how many seconds the ledger keeps the details of writes; `None`: for ever.
    #[n(7)]
    pub retention_seconds: Option<u64>,
    /// In a restored cluster that does not have all bodies yet, the repository that has them.
    #[n(8)]
    pub backup: Option<BackupSource>,
    /// The longer retention that applied before `retention_seconds` was set.
    #[n(9)]
    pub former_retention: Option<FormerRetention>,
    /// The inline limit of buckets without one of their own; `None`: 128 KiB.
    #[n(10)]
    pub inline_limit: Option<u32>,
    /// The policy for members, and when it was last changed.
    #[n(11)]
    pub member_policy: Option<(MemberPolicy, Timestamp)>,
}

/// A retention that stays in force for a day after it was shortened.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct FormerRetention {
    /// When the shorter retention takes effect.
    #[n(0)]
    pub until: Timestamp,
    /// `None`: for ever.
    #[n(1)]
    pub seconds: Option<u64>,
}

impl StorageRow {
    /// The retention that is in force at a time, in seconds; `None`: for ever.
    #[must_use]
    pub fn retention_at(&self, now: Timestamp) -> Option<u64> {
        self.former_retention
            .filter(|former| now < former.until)
            .map_or(self.retention_seconds, |former| former.seconds)
    }

    /// The codes that shards on the members may have.
    #[must_use]
    pub fn codes(&self) -> &[(u8, u8)] {
        self.codes.as_deref().unwrap_or_default()
    }

    /// The vault of this name.
    #[must_use]
    pub fn vault(&self, name: &str) -> Option<&VaultRow> {
        self.vaults.iter().find(|vault| vault.spec.name == name)
    }
}

/// An external vault.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct VaultRow {
    /// Its name and location.
    #[n(0)]
    pub spec: VaultSpec,
    /// What the cluster may do with it.
    #[n(1)]
    pub state: VaultState,
    /// The path below its URL that holds the pieces.
    #[n(2)]
    pub folder: String,
}

/// The placement rule of a bucket (`P`).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct RuleRow {
    /// The rule.
    #[n(0)]
    pub rule: Rule,
}

/// The totals of the ledger's archive (`Le`).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct ArchiveRow {
    /// The entries below this index are archived.
    #[n(0)]
    pub end: u64,
    /// Bytes of all segments, counted once.
    #[n(1)]
    pub bytes: u64,
    /// Entries below this index may have lost their details to the retention.
    #[n(2)]
    pub expired: u64,
    /// Present once an operator has accepted a loss.
    #[n(3)]
    pub loss: Option<AcceptedLoss>,
}

/// The totals of the losses that operators have accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct AcceptedLoss {
    /// Entries in gaps. Entries that have lost only their side records do not count.
    #[n(0)]
    pub entries: u64,
    /// The index after the last gap.
    #[n(1)]
    pub end: u64,
    /// When the last loss was accepted.
    #[n(2)]
    pub at: Timestamp,
}

/// A segment of the ledger's archive (`Ls`).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct SegmentRow {
    /// The command that wrote it.
    #[n(0)]
    pub order: OrderKey,
    /// The segment.
    #[n(1)]
    pub segment: LedgerSegment,
}

/// The copy of another group's ledger (`Li`). Its segments are in the archive.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct InheritedRow {
    /// The group that wrote the ledger.
    #[n(0)]
    pub group: GroupId,
    /// The root's command that started or last restored that group.
    #[n(1)]
    pub lineage: OrderKey,
    /// The entries that are copied.
    #[n(2)]
    pub entries: u64,
    /// Present once the copy was verified.
    #[n(3)]
    pub closing: Option<Closing>,
}

/// The lost chunks of undeletable versions that an operator has accepted (`Lc`).
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub(crate) struct LostChunksRow(#[n(0)] pub(crate) Vec<(types::object::PlacementId, u32)>);

row!(LostChunksRow, "lost chunks");

/// The last restore or rescue of this group (`Lt`).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct TakeoverRow {
    /// When it was recorded.
    #[n(0)]
    pub at: Timestamp,
    /// Where the state came from.
    #[n(1)]
    pub takeover: Takeover,
}

row!(TakeoverRow, "takeover");
