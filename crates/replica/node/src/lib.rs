//! One running replica of Entangle, with its threads, disks and links.
//!
//! [`Node`] is the handle of a running node. [`replica::Replica`] and [`replica::Sealer`] are its core without
//! threads, which the simulator also runs.
//!
//! The modules form layers, and each may import only those below it. `cargo xtask tidy` enforces the order.
//!
//! | layer | purpose |
//! | --- | --- |
//! | `api` | [`Node`], its status, and the entry point for messages from peers |
//! | `export` | what a member serves to an online backup, and the protocol for that |
//! | `stopped` | what `recovery` may use of a stopped node's data directory |
//! | `jobs` | background work: lifecycle rules, erasure, garbage collection, repair |
//! | `group` | one consensus group: state, ledger, reads, writes and the engines; it has layers of its own |
//! | `blobs` | large bodies: chunking, storage and replication |
//! | `net` | links to peers, and the format of frames and requests |
//! | `replica` | the crate `replica`, and the encoding of commands for it |
//! | `host` | per-process state: data directory, keys, clock, free space, shutdown |
//! | `metrics`, `config`, `error`, `faults` | definitions that all layers use |

mod api;
mod blobs;
pub mod config;
pub mod error;
pub mod export;
#[cfg(feature = "faults")]
pub mod faults;
mod group;
mod host;
mod jobs;
pub mod metrics;
mod net;
pub mod replica;
pub mod stopped;

/// Without the feature, nothing is broken on purpose.
#[cfg(not(feature = "faults"))]
mod faults {
    pub(crate) const fn clock_offset_ns() -> i64 {
        0
    }

    pub(crate) const fn is_without(_: dace::Mutant) -> bool {
        false
    }

    pub(crate) const fn break_core(_: &mut dace::Core) {}

    pub(crate) const fn pass(_: &str) {}
}

/// What a transport needs to connect a node to its peers.
pub mod peer {
    pub use crate::api::{Peers, links};
    pub use crate::net::{Link, LinkClosed, PeerAccount, RequestFailed, RoundTrips};
    pub use driver::{FrameError, Lag, Measure};
}

/// What a transport needs to connect a node to other groups.
pub mod groups {
    pub use crate::net::groups::{CallError, GroupLinks, REQUEST_LEN_MAX, Response};
}

/// What a member needs to leave the transfer of a body to a stateless gateway.
pub mod grant {
    pub use crate::group::read::body::{SegmentSource, Segments};
    pub use bodies::chunk::describe_chunk;
    pub use bodies::grant::{ChunkGrant, KeyBytes};
}

pub use ::replica::usage::Usage;
pub use api::InheritedLedger;
pub use api::KeyUses;
pub use api::MemberHealth;
pub use api::backup_schedule::{BackupSecrets, RepositoryCheck};
pub use api::disks::{DiskAction, DiskChangeError, DiskStatus};
pub use api::hedges::Hedges;
pub use api::history::{Author, Comparing, RestoreScope, RestoredPage, Restoring, RollbackSettings, RolledBack};
pub use api::key_seal::SealChangeError;
pub use api::operate::OperateError;
pub use api::plan;
pub use api::upkeep::{ScrubPace, VaultUpkeep};
pub use api::{
    ArchiveStatus, HealthStatus, Node, NodeStatus, Rebuild, RestoreStatus, ScrubStatus, StorageError, VaultStatus,
    ZoneState,
};
pub use api::{AutopilotError, RecordedDecision};
pub use api::{JournalStatus, LedgerStatus, SpaceStatus};
pub use api::{LogPage, LogQuery};
pub use blobs::health::StorageCounters;
pub use blobs::vaults::VaultTraffic;
pub use blobs::writer::BodyWriter;
pub use bodies::chunk::{PlacedBody, content_digest, inline};
pub use bodies::hedge::HedgeCounts;
pub use bodies::keys::DataKey;
pub use config::{Cosigning, Engine, GroupConfig, NodeConfig, StorageConfig, WitnessConfig, keys_beside};
pub use error::{BodyError, ChangeError, HistoryError, ProofError, StartError, StopReason, WriteError};
pub use group::autopilot::{AutopilotStatus, Piloting};
pub use group::identity::name_of;
pub use group::ledger::{Inclusion, WitnessAccount, WitnessRound};
pub use group::read::{AsOf, BodyStream, BucketCache, CachedObject, Detail, Kept, Needs, Position, ReadView};
pub use group::reconfig::{Change, MemberRole};
pub use group::repair::{Affected, Condition, Findings, MetadataTotals};
pub use group::transfer::progress::TransferStatus;
pub use group::watch;
pub use group::write::accept::{Deadline, Wait, WriteRequest};
pub use group::write::ack::Written;
pub use host::cluster_clock::ClockStatus;
pub use host::data_keys::DataKeys;
pub use host::first_start::{FirstStart, is_isolated};
pub use host::folder::DRILL as DRILL_DIRECTORY;
pub use host::job_board::{JobState, JobStatus};
pub use host::key_seal::{SealState, SealStatus};
pub use host::key_usage::LastUse;
pub use host::keys::Secret;
pub use host::needed_keys::NeededKey;
pub use host::{clock, keys, memory, pacing};
pub use jobs::erase::{Erasure, Standing};
pub use jobs::health::backups::BackupHealth;
pub use jobs::health::permit::StopRefusal;
pub use jobs::rotation::RotationError;
pub use kms;
pub use net::groups::{BucketMove, GroupMoves};
pub use net::health::{Census, ClusterHealth, GroupSpace, GroupVerdict, HealthState, RegionLoss, Tolerance};
pub use net::repair::{Report as RepairReport, SegmentCounts, VaultLoad};
pub use net::survey::{BucketSurvey, KeyTrial, Redundancy, Survey};
pub use store::vault::DiskError;
