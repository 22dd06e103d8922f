//! The rows of the replicated state: what they hold and how they are encoded (`docs/internals/formats/catalog.md`).
//!
//! A value is one byte, [`ROW_VERSION`], and then CBOR with numbered fields. Rows are written by the state
//! machine only; everyone reads them through [`crate::query`].

macro_rules! row {
    ($name:ident, $label:literal) => {
        impl Row for $name {
            const NAME: &'static str = $label;
        }
    };
}

pub(crate) mod autopilot;
mod bucket;
mod codec;
mod groups;
mod history;
mod identity;
pub(crate) mod import;
pub(crate) mod key;
mod moves;
pub(crate) mod notify;
mod object;
mod recovery;
pub(crate) mod replication;
mod schedule;
mod storage;

pub use bucket::{BucketRow, DocumentRow, LifecycleRow, RetainedQuotaRow, SettingsRow};
pub use codec::ROW_VERSION;
pub(crate) use codec::{Row, hex};
pub(crate) use groups::{BackupsRow, DirectoryRow, FormerOwnersRow, OutboxRow, RetainedRouteRow, TaskRow};
pub use groups::{CompleteBackup, GroupRow, Hosting, Outbox, ShardState, StandingRow, Task, TaskKind};
pub use history::{Base, FormerWindow, History, Proof, Rollback, Seal, SnapshotRow, Window};
pub(crate) use history::{HoldRow, MarkRow};
pub use identity::{AccessKeyRow, KmsKeyRow, RetiredSecretRow, RoleRow, RotationRow};
pub use key::{BODY_KEY_LEN, body_key};
pub use moves::{Gate, Holding, Incoming, KeptCopy, Outgoing};
pub(crate) use moves::{LeavingRow, PinRow, QueuedRow};
pub(crate) use object::marker;
pub use object::{BodyAt, IndexedPart, ObjectRow, PartIndexRow, PartRow, Restored, UploadRow};
pub use recovery::Freshness;
pub(crate) use recovery::{Heard, RecoveryRow, StampRow};
pub use schedule::{KitRecord, RunRecord, ScheduleRow, TaskState};
pub(crate) use storage::LostChunksRow;
pub use storage::TakeoverRow;
pub use storage::{AcceptedLoss, ArchiveRow, FormerRetention, InheritedRow, RuleRow, SegmentRow, StorageRow, VaultRow};

use minicbor::{Decode, Encode};
use types::command::{Genesis, PutNode, PutZone, QkdPolicy, QkdScope, Told};
use types::object::PlacementId;
use types::{OrderKey, ReplicaId};

row!(GenesisRow, "genesis");
row!(BucketRow, "bucket");
row!(ObjectRow, "object");
row!(UploadRow, "upload");
row!(PartRow, "part");
row!(PartIndexRow, "part index");
row!(AccessKeyRow, "access key");
row!(RetiredSecretRow, "retired secret");
row!(RoleRow, "role");
row!(KmsKeyRow, "KMS key");
row!(RetainedQuotaRow, "retained quota");
row!(RotationRow, "key rotation");
row!(NodeRow, "node");
row!(EpochRow, "epoch");
row!(ZoneRow, "zone");
row!(StorageRow, "storage");
row!(ArchiveRow, "ledger archive");
row!(InheritedRow, "inherited ledger");
row!(SegmentRow, "ledger segment");
row!(RuleRow, "placement rule");
row!(TokenRow, "join token");
row!(QkdRow, "QKD policies");
row!(StrictRow, "strict mode");
row!(MaintenanceRow, "maintenance permit");
row!(RevokedTokenRow, "revoked token");
row!(DocumentRow, "bucket document");
row!(LifecycleRow, "lifecycle");
row!(ErasingRow, "object that is being erased");
row!(ErasureRow, "erasure");

/// The first configuration (`g`).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct GenesisRow {
    /// The command that wrote it.
    #[n(0)]
    pub order: OrderKey,
    /// The configuration.
    #[n(1)]
    pub genesis: Genesis,
}

/// A node of the cluster (`n`).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct NodeRow {
    /// The command that wrote it.
    #[n(0)]
    pub order: OrderKey,
    /// What it says.
    #[n(1)]
    pub node: PutNode,
    /// The command that forgot the node. The row stays, so that its number is not given again. From cluster version 9.
    #[n(2)]
    pub forgotten: Option<OrderKey>,
}

/// A join token that was used (`t`); it goes once the token has expired.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct TokenRow {
    /// The command that used it.
    #[n(0)]
    pub order: OrderKey,
    /// When it expires, in seconds since the Unix epoch.
    #[n(1)]
    pub expires_s: u64,
    /// The key for the mesh of the node that used it.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub identity: [u8; 32],
    /// That node.
    #[n(3)]
    pub replica: ReplicaId,
}

/// The epoch (`e`); there is none in the first.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct EpochRow {
    /// The Reconfig that made it.
    #[n(0)]
    pub order: OrderKey,
    /// The epoch, as the consensus core encodes it.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub membership: Vec<u8>,
    /// Whoever is or was a member, in rising order: no number is used again.
    #[n(2)]
    pub ever: Vec<ReplicaId>,
}

/// The cluster's QKD policies (`D`).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct QkdRow {
    /// The command that last changed them.
    #[n(0)]
    pub order: OrderKey,
    /// Sorted by scope.
    #[n(1)]
    pub rules: Vec<(QkdScope, QkdPolicy)>,
}

/// The maintenance permit (`m`).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct MaintenanceRow {
    /// The command that granted it.
    #[n(0)]
    pub order: OrderKey,
    /// The member that may be down.
    #[n(1)]
    pub member: ReplicaId,
}

/// Strict mode (`Ds`).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct StrictRow {
    /// Whether a new access key must state its rights.
    #[n(0)]
    pub is_on: bool,
}

/// A revoked gateway token (`y`).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct RevokedTokenRow {
    /// The command that revoked it.
    #[n(0)]
    pub order: OrderKey,
}

/// What is said of a zone (`z`).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct ZoneRow {
    /// The command that wrote it.
    #[n(0)]
    pub order: OrderKey,
    /// What it says.
    #[n(1)]
    pub zone: PutZone,
}

/// An object that is being erased (`q`): the ledger is still looked through for what tells of it.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct ErasingRow {
    /// The bodies that the object had in the vaults, rising.
    #[n(0)]
    pub placements: Vec<PlacementId>,
}

/// What every member forgets (`x`), in words that tell nothing of the object. It stays, for members to come.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct ErasureRow {
    /// The command that wrote it.
    #[n(0)]
    pub order: OrderKey,
    /// Entries of the ledger that tell of the object.
    #[n(1)]
    pub told: Told,
    /// With the last of them: bodies in the vaults, which go now unless others refer to them.
    #[n(2)]
    pub placements: Vec<PlacementId>,
}
