//! The routes `storage` and `scrub`, and the `health` part of other responses. `docs/storage.md` explains the terms.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The response of `GET storage` and `POST storage`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Storage {
    /// The placement of buckets that have none of their own.
    pub default: Placement,
    /// The placements of single buckets, by name.
    pub buckets: BTreeMap<String, Placement>,
    /// Codes on the members that survive less than they should, or are not applied. From release 0.3.0 on.
    pub warnings: Option<Vec<String>>,
    /// Redundancy and vaults.
    pub health: Health,
}

/// The same response, with the settings of release 0.5.0.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StorageSettings {
    /// The other fields.
    #[serde(flatten)]
    pub storage: Storage,
    /// The minimum of copies of the default placement, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_min_copies: Option<u8>,
    /// The same for the placements of single buckets, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub min_copies: BTreeMap<String, u8>,
    /// The inline limit of buckets that have none of their own, if one is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_inline_limit: Option<u32>,
}

impl From<Storage> for StorageSettings {
    fn from(storage: Storage) -> Self {
        Self { storage, default_min_copies: None, min_copies: BTreeMap::new(), default_inline_limit: None }
    }
}

/// The body of a `POST storage` that sets or resets a placement.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PlacementRequest {
    /// The new placement.
    pub placement: PlacementChange,
    /// The fewest copies on members with which a write succeeds while members are down; 2 by default. Since 0.5.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_copies: Option<u8>,
}

impl PlacementRequest {
    /// Without `min_copies`, this is the same request as [`StorageChange::Placement`].
    #[must_use]
    pub fn new(placement: PlacementChange, min_copies: Option<u8>) -> Self {
        Self { placement, min_copies }
    }
}

/// The body of a `POST storage` that sets the default inline limit of a group. Since 0.5.0.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InlineLimitRequest {
    /// The new limit.
    pub inline_limit: crate::buckets::SetInlineLimit,
}

/// Where large bodies are stored.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Placement {
    /// The vaults; empty for the disks of the members.
    pub vaults: Vec<String>,
    /// Data shards; 1 for whole copies.
    pub data: u8,
    /// Parity shards, or further copies.
    pub parity: u8,
}

/// The body of `POST storage`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StorageChange {
    /// Adds a vault.
    Add(NewVault),
    /// Moves a vault's contents elsewhere, in the background.
    Drain(VaultChange),
    /// Moves a vault's contents elsewhere, and removes the vault.
    Remove(VaultChange),
    /// Takes a vault back into use that was emptied or replaced.
    Adopt(VaultName),
    /// Sets or resets a placement.
    Placement(PlacementChange),
}

/// The body of a `POST storage` that sets or removes the retention of the group's ledger. Since 0.4.0.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RetentionRequest {
    /// The new retention.
    pub retention: RetentionChange,
}

/// For how long the ledger keeps the details of writes whose versions are gone.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RetentionChange {
    /// At least 3,600; `null` keeps them for ever.
    #[serde(deserialize_with = "Option::deserialize")]
    pub seconds: Option<u64>,
}

/// A vault to add.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewVault {
    /// Its name.
    pub name: String,
    /// Its URL.
    pub url: String,
    /// Its failure domain.
    pub region: String,
    /// Its endpoint, unless it is the provider's default.
    pub endpoint: Option<String>,
}

/// A vault to drain or remove.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VaultChange {
    /// Its name.
    pub name: String,
    /// Proceed even if redundancy or objects are lost.
    pub force: Option<bool>,
}

/// A vault to adopt.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VaultName {
    /// Its name.
    pub name: String,
}

/// A new placement.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlacementChange {
    /// The bucket. Without one, the cluster's default changes.
    pub bucket: Option<String>,
    /// The vaults; empty for the disks of the members. Without a list, the placement is reset.
    pub vaults: Option<Vec<String>>,
    /// Data shards; 1 by default.
    pub data: Option<u8>,
    /// Parity shards; by default one in each remaining vault. A code on the members must name them.
    /// With one data shard on the members, the copies beyond the first; 0 leaves their number to the group.
    pub parity: Option<u8>,
    /// Accept vaults that do not survive the loss of one region, or a code that survives less than full copies.
    pub force: Option<bool>,
}

/// Reachable members, the redundancy of large objects, and vaults.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Health {
    /// Members that the node reaches, including itself.
    pub reachable: u64,
    /// The other members.
    pub unreachable: Vec<u32>,
    /// Further member failures that the node's group tolerates; 0 while that is unknown.
    pub failures_tolerated: u32,
    /// The health of all groups. Since 0.4.0.
    pub cluster: Option<crate::health::ClusterHealth>,
    /// The last repair pass; `null` until one has been reported to the node.
    pub repair: Option<RepairReport>,
    /// Whether that pass applied the present placements.
    pub repair_is_current: bool,
    /// Every copy has been read since this time; `null` before the first complete scrub.
    pub scrubbed_ms: Option<u64>,
    /// Whether the background scrub meets its period; absent before release 0.3.0.
    pub scrub: Option<ScrubPace>,
    /// The disks of the node; absent before release 0.3.0.
    pub disks: Option<Vec<crate::disks::Disk>>,
    /// The vaults.
    pub vaults: Vec<Vault>,
    /// Bytes in the disk cache of remote chunks.
    pub cache_bytes: u64,
    /// Counters since the node's start.
    pub counters: StorageCounters,
    /// Bytes of deleted and replaced bodies that are still on the node's disks. Since 0.4.0.
    pub garbage_bytes: Option<u64>,
    /// The archive of the group's ledger. Since 0.4.0.
    pub archive: Option<Archive>,
    /// Present while the group fetches bodies from a backup repository. Since 0.4.0.
    pub restore: Option<Restore>,
}

/// How much of a ledger is archived.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Archive {
    /// Archived entries.
    pub entries: u64,
    /// Their compressed bytes, counted once.
    pub bytes: u64,
    /// Entries in the node's own files.
    pub local_entries: u64,
    /// For how long the details of writes are kept; `null` for ever.
    pub retention_seconds: Option<u64>,
    /// The entries to which the retention was applied.
    pub expired_entries: u64,
}

/// A restore whose large bodies are not all in the cluster yet.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Restore {
    /// The URL of the repository.
    pub repository: String,
    /// The bodies are fetched once the group has this many members.
    pub members: u32,
    /// Bytes of all large bodies; `null` before the first repair pass.
    pub bytes: Option<u64>,
    /// Those that are not fetched yet.
    pub pending_bytes: Option<u64>,
    /// What the restore waits for, if anything.
    pub waits_for: Option<String>,
}

/// Whether the background scrub reads every copy within its period.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ScrubPace {
    /// `scrub.period`.
    pub period_seconds: u64,
    /// How long reading everything takes at `repair.rate`; `null` before the first repair pass.
    pub needed_seconds: Option<u64>,
    /// By how much the copy that was read longest ago is past the period.
    pub overdue_seconds: u64,
    /// The scrub needs longer than its period, or is clearly overdue.
    pub behind: bool,
}

/// An estimate of what scrub and repair ask of a vault in 30 days.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct VaultUpkeep {
    /// Requests, listings included.
    pub requests: u64,
    /// Those that are pages of listings.
    pub listings: u64,
    /// Bytes that the scrub reads.
    pub read_bytes: u64,
    /// The same bytes if no member is in the vault's region, and otherwise 0.
    pub egress_bytes: u64,
    /// The replica that reads it.
    pub reader: u32,
}

/// The totals of a repair pass or a scrub.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RepairReport {
    /// When the pass ended; 0 before the first one has.
    pub checked_ms: u64,
    /// The generation of the placements that it applied.
    pub generation: u64,
    /// Large bodies; each part of a multipart object is one.
    pub bodies: u64,
    /// Their bytes, counted once.
    pub bytes: u64,
    /// Readable objects with too little redundancy.
    pub under_replicated: u64,
    /// Objects without a good copy on the members and vaults that could be reached.
    pub unavailable: u64,
    /// Objects without a good copy anywhere.
    pub lost: u64,
    /// Objects with enough redundancy that are not yet where their placement says.
    pub moving: u64,
    /// Copies and shards written.
    pub repaired: u64,
    /// Damaged copies and shards found.
    pub damaged: u64,
    /// Surplus copies and shards that wait to be removed.
    pub surplus: u64,
    /// Referenced bytes in each vault that could be listed, by name.
    pub vault_bytes: BTreeMap<String, u64>,
    /// Referenced bytes on each member that could be listed, by replica number.
    pub member_bytes: BTreeMap<String, u64>,
    /// The part of `member_bytes` that is in erasure-coded shards. From release 0.3.0 on.
    pub shard_bytes: Option<u64>,
    /// The progress of a pass that is running.
    pub running_percent: Option<u8>,
    /// Objects that are still read from the repository of a restore. Since 0.4.0.
    pub restoring: Option<u64>,
    /// The part of `bytes` that is theirs. Since 0.4.0.
    pub restoring_bytes: Option<u64>,
}

/// A vault, and a node's traffic with it since the node's start.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Vault {
    /// Its name.
    pub name: String,
    /// Its URL.
    pub url: String,
    /// Its endpoint, unless it is the provider's default.
    pub endpoint: Option<String>,
    /// The path below the URL.
    pub folder: String,
    /// Its failure domain.
    pub region: String,
    /// Whether it receives new bodies.
    pub state: VaultState,
    /// Why requests fail, while they do.
    #[serde(deserialize_with = "Option::deserialize")]
    pub trouble: Option<String>,
    /// Whether it fails because its marker is missing or wrong.
    #[serde(default)]
    pub unrecognised: bool,
    /// Its background traffic; `null` until a repair pass has seen it.
    pub monthly: Option<VaultUpkeep>,
    /// Referenced bytes at the last repair pass.
    pub stored_bytes: Option<u64>,
    /// Requests, with retries and the pages of listings.
    pub requests: u64,
    /// Requests that failed or returned wrong bytes.
    pub errors: u64,
    /// Bytes read.
    pub read_bytes: u64,
    /// Bytes written.
    pub written_bytes: u64,
    /// Bytes read or written, if the vault is in another region than the node.
    pub cross_region_bytes: u64,
}

open_enum! {
    /// Whether a vault receives new bodies.
    VaultState {
        /// Placements may use it.
        Active = "active",
        /// Its contents are being moved elsewhere.
        Draining = "draining",
        /// It belongs to the cluster whose backup was restored, and is only read.
        Inherited = "inherited",
    }
}

/// Counters of large bodies since a node's start.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StorageCounters {
    /// Chunks or ranges read from other members or from vaults.
    pub fetches: u64,
    /// Their bytes.
    pub fetched_bytes: u64,
    /// Reads served by the disk cache.
    pub cache_hits: u64,
    /// Client reads that found no good copy.
    pub read_failures: u64,
    /// Bytes that the background scrub verified on the node's disk.
    pub scrubbed_bytes: u64,
    /// Damaged copies and shards found.
    pub damaged_copies: u64,
    /// Copies and shards that repair passes wrote.
    pub repaired_copies: u64,
    /// Surplus copies and shards removed.
    pub removed_copies: u64,
    /// Chunks of uploads stored as full copies, because too few members or disks worked for their code. From release 0.3.0 on.
    pub uncoded_chunks: Option<u64>,
    /// Chunks read from members with the help of parity shards. From release 0.3.0 on.
    pub decoded_chunks: Option<u64>,
    /// Damaged state files, inline bodies and ledger tiles that the node has repaired. Since 0.4.0.
    pub repaired_metadata: Option<u64>,
    /// Bytes read from the repository of a restore. Since 0.4.0.
    pub restored_bytes: Option<u64>,
}

/// The body of `POST scrub`. Without a body, everything is scrubbed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScrubScope {
    /// The bucket.
    pub bucket: String,
    /// A prefix of keys.
    #[serde(default)]
    pub prefix: String,
}

/// The body of a `POST scrub` that continues an interrupted scrub of the node. Without one, it fails with `NoSuchScrub`. Since 0.6.0.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ResumeScrub {
    /// With `false`, the scrub starts from the beginning.
    pub resume: bool,
    /// The scope of that scrub; `null` for everything.
    pub scope: Option<ScrubScope>,
}

/// The interrupted scrub that another one continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumedScrub {
    /// When it began.
    pub began_ms: u64,
    /// The part of the large bodies that it had checked, and left without a fault.
    pub percent: u8,
}

/// The response of `GET scrub` and `POST scrub`: the node's newest scrub.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Scrub {
    /// When the scrub began.
    pub began_ms: u64,
    /// Its bucket and key prefix; `null` for the whole cluster.
    pub scope: Option<(String, String)>,
    /// Whether it has ended.
    pub done: bool,
    /// Why it ended early.
    #[serde(deserialize_with = "Option::deserialize")]
    pub error: Option<String>,
    /// Its totals so far.
    #[serde(flatten)]
    pub report: RepairReport,
    /// Lost and unavailable objects; at most 10,000.
    pub objects: Vec<AffectedObject>,
    /// Why members or vaults could not be listed or written; at most 20.
    pub problems: Vec<String>,
    /// The present health of all groups. Since 0.4.0.
    pub health: Option<crate::health::ClusterHealth>,
    /// The check of the members' states and ledgers, once it has ended. Since 0.4.0.
    pub metadata: Option<MetadataCheck>,
}

/// Parse it from the same JSON as [`Scrub`]. Since 0.6.0.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ScrubOrigin {
    /// Present if the scrub continues an interrupted one. The totals then cover only the rest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resumed: Option<ResumedScrub>,
}

/// What the members have found in their states, inline bodies and ledgers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MetadataCheck {
    /// Members that have checked theirs.
    pub members: u32,
    /// Bytes that they read.
    pub bytes: u64,
    /// Damaged files, inline bodies and ledger tiles.
    pub damaged: u64,
    /// Those that were repaired.
    pub repaired: u64,
}

/// An object version that a scrub reports, or other damaged data.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AffectedObject {
    /// Its bucket; empty if it is no object.
    pub bucket: String,
    /// Its key, or a description.
    pub key: String,
    /// Its version ID, or the upload ID.
    pub version: String,
    /// Whether it is a multipart upload in progress.
    pub upload: bool,
    /// What is wrong.
    pub condition: Condition,
}

open_enum! {
    /// The redundancy of an object.
    /// `Other("restoring")` means that it is read from the repository of a restore.
    Condition {
        /// It is where its placement says.
        Healthy = "healthy",
        /// It has enough redundancy elsewhere.
        Moving = "moving",
        /// It is readable, with too little redundancy.
        UnderReplicated = "under_replicated",
        /// No good copy is on the members and vaults that could be reached.
        Unavailable = "unavailable",
        /// No good copy is anywhere.
        Lost = "lost",
    }
}
