//! Where large bodies are stored: external vaults, and the placement rules that name them.
//!
//! No row records where a single body lies. That follows from the rule of its bucket, so a body moves without a command,
//! and its digests and receipts never change.

use bytes::Bytes;
use minicbor::{Decode, Encode};

use crate::archive::{Closing, LedgerSegment};
use crate::object::{PlacementId, cbor_bytes};
use crate::takeover::Takeover;
use crate::{GroupId, OrderKey, ReplicaId, Timestamp};

/// External vaults of a cluster.
pub const VAULTS_MAX: usize = 64;
/// Copies or shards of one chunk.
pub const PIECES_MAX: usize = 16;
/// Bytes of a vault's name.
pub const VAULT_NAME_LEN_MAX: usize = 32;
/// Bytes of a vault's URL, and of its endpoint.
pub const VAULT_URL_LEN_MAX: usize = 1024;

/// The most full copies that a new group stores by default.
pub const DEFAULT_COPIES_MAX: u8 = 3;
/// The [weight](MemberShare::weight) of the largest members.
pub const WEIGHT_MAX: u16 = 1000;

/// An external vault. Its credentials are not part of the replicated state.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub struct VaultSpec {
    /// Lower-case letters, digits and hyphens.
    #[n(0)]
    pub name: String,
    /// `s3://`, `gs://` or `az://` with a bucket and an optional prefix, or an absolute directory.
    #[n(1)]
    pub url: String,
    /// The failure domain.
    #[n(2)]
    pub region: String,
    /// The service's address, if it is not the provider's default.
    #[n(3)]
    pub endpoint: Option<String>,
}

/// What a cluster may do with a vault.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Encode, Decode)]
#[cbor(index_only)]
pub enum VaultState {
    /// Rules may name it.
    #[n(0)]
    Active,
    /// No rule names it, and its contents move elsewhere.
    #[n(1)]
    Draining,
    /// It belongs to the cluster from which this one was restored or rescued, and is only read.
    #[n(2)]
    Inherited,
}

/// How the chunks of a body are spread over vaults or members. `data == 1` means full copies: `1 + parity` of them or,
/// on members and without parity, as many as the cluster needs.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub struct Rule {
    /// At least `data + parity` names. Empty: the disks of the members.
    #[n(0)]
    pub vaults: Vec<String>,
    /// Pieces that are needed to read a chunk.
    #[n(1)]
    pub data: u8,
    /// Pieces that may be lost.
    #[n(2)]
    pub parity: u8,
    /// For a code on the members that was forced although it survives fewer failures than full copies: those that it
    /// survived then. From cluster version 6 on.
    #[n(3)]
    pub accepted: Option<u8>,
    /// The fewest full copies on members with which a write is acknowledged while members are down; `None`: two. From cluster
    /// version 8 on.
    #[n(4)]
    pub min_copies: Option<u8>,
}

impl Rule {
    /// Full copies on the disks of the members.
    pub const MEMBERS: Self = Self { vaults: Vec::new(), data: 1, parity: 0, accepted: None, min_copies: None };

    /// The number of full copies on the disks of the members, if the rule states one. From cluster version 8 on.
    #[must_use]
    pub fn member_copies(&self) -> Option<usize> {
        (self.vaults.is_empty() && self.data == 1 && self.parity > 0).then(|| self.width())
    }

    /// The data and parity shards, if this is a code on the disks of the members.
    #[must_use]
    pub fn member_code(&self) -> Option<(u8, u8)> {
        (self.vaults.is_empty() && self.data > 1).then_some((self.data, self.parity))
    }

    /// Copies or shards of each chunk.
    #[must_use]
    pub fn width(&self) -> usize {
        usize::from(self.data) + usize::from(self.parity)
    }

    /// Whether chunks stay readable after the loss of any one region, given the region of each vault. Pieces are dealt
    /// to the regions in rounds, so the fullest region holds one piece per round.
    #[must_use]
    pub fn survives_region(&self, regions: &[&str]) -> bool {
        let earlier = |at: usize| regions[..at].iter().filter(|region| **region == regions[at]).count();
        (0..regions.len()).filter(|at| earlier(*at) < usize::from(self.parity)).count() >= self.width()
    }
}

/// What a group keeps when its members change, and how its members share the bodies. From cluster version 9 on.
///
/// A group without this record places bodies as release 0.5.0 does.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct MemberPolicy {
    /// The most full copies under a rule that states no number.
    #[n(0)]
    pub copies_max: u8,
    /// The failures to tolerate, if an operator has set them.
    #[n(1)]
    pub faults: Option<u32>,
    /// The codes that full copies replaced when the record was first written, and have replaced ever since.
    #[n(2)]
    pub replaced_codes: Vec<(u8, u8)>,
    /// The members that have another's identity or less than the full weight, in rising order.
    #[n(3)]
    pub shares: Vec<MemberShare>,
}

impl Default for MemberPolicy {
    fn default() -> Self {
        Self { copies_max: DEFAULT_COPIES_MAX, faults: None, replaced_codes: Vec::new(), shares: Vec::new() }
    }
}

/// Which bodies a member gets, and how many.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct MemberShare {
    /// The member.
    #[n(0)]
    pub member: ReplicaId,
    /// The number that is hashed to rank the member. A successor has that of the member which it has replaced.
    #[n(1)]
    pub identity: ReplicaId,
    /// Its capacity relative to the largest member, from 1 to [`WEIGHT_MAX`].
    #[n(2)]
    pub weight: u16,
}

impl MemberShare {
    /// The share of a member for which none is recorded.
    #[must_use]
    pub fn full(member: ReplicaId) -> Self {
        Self { member, identity: member, weight: WEIGHT_MAX }
    }
}

/// Which part of a chunk a piece holds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Shape {
    /// Data shards of the code.
    pub data: u8,
    /// Parity shards of the code.
    pub parity: u8,
    /// The number of this shard; data shards come first.
    pub shard: u8,
}

impl Shape {
    /// A full copy.
    pub const COPY: Self = Self { data: 1, parity: 0, shard: 0 };

    /// Data and parity shards. Pieces with the same code can be combined.
    #[must_use]
    pub fn code(self) -> (u8, u8) {
        (self.data, self.parity)
    }

    /// Whether it is a full copy, or a shard of a possible code.
    #[must_use]
    pub fn is_valid(self) -> bool {
        let width = usize::from(self.data) + usize::from(self.parity);
        self == Self::COPY
            || (self.data > 1 && self.parity > 0 && width <= PIECES_MAX && usize::from(self.shard) < width)
    }
}

/// See [`Op::ConfigureStorage`](crate::Op::ConfigureStorage).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum ConfigureStorage {
    /// Adds a vault, or makes a draining one active again.
    #[n(0)]
    AddVault {
        /// The vault.
        #[n(0)]
        vault: VaultSpec,
        /// A fresh storage key, sealed under the cluster key. Only the first one is kept.
        #[cbor(n(1), with = "cbor_bytes")]
        sealed_key: Bytes,
    },
    /// Takes a vault out of all rules.
    #[n(1)]
    DrainVault {
        /// Its name.
        #[n(0)]
        name: String,
        /// Even if a rule then no longer survives the loss of a region.
        #[n(1)]
        force: bool,
    },
    /// Forgets a vault that is draining or inherited.
    #[n(2)]
    RemoveVault {
        /// Its name.
        #[n(0)]
        name: String,
    },
    /// Sets the rule of a bucket, or the default.
    #[n(3)]
    SetRule {
        /// `None`: the default of the cluster.
        #[n(0)]
        bucket: Option<String>,
        /// `None`: the bucket follows the default again.
        #[n(1)]
        rule: Option<Rule>,
        /// Even if the rule does not survive the loss of a region.
        #[n(2)]
        force: bool,
    },
    /// Proposed by a restored or rescued cluster: the folders used so far become inherited vaults, and the cluster
    /// continues in folders of its own.
    #[n(4)]
    Detach,
    /// Appends a segment to the ledger's archive, or replaces one. From cluster version 7 on.
    #[n(5)]
    Archive {
        /// The segment.
        #[n(0)]
        segment: Box<LedgerSegment>,
        /// The body of the segment that it replaces.
        #[n(1)]
        replaces: Option<PlacementId>,
    },
    /// Sets for how many seconds the ledger keeps the details of writes; `None`: for ever. From cluster version 7 on.
    #[n(6)]
    SetRetention(#[n(0)] Option<u64>),
    /// Names the repository that a restored cluster reads until it has all bodies, or forgets it. From cluster version 7 on.
    #[n(7)]
    SetBackupSource(#[n(0)] Option<Box<BackupSource>>),
    /// Like `Archive`, but the segment lacks tiles or side records whose loss an operator accepts. From cluster version 8 on.
    #[n(8)]
    AcceptLoss {
        /// The segment.
        #[n(0)]
        segment: Box<LedgerSegment>,
        /// The body of the segment that it replaces.
        #[n(1)]
        replaces: Option<PlacementId>,
    },
    /// Begins or completes the copy of another group's ledger. From cluster version 8 on.
    #[n(9)]
    InheritLedger {
        /// The group that wrote the ledger.
        #[n(0)]
        group: GroupId,
        /// The root's command that started or last restored that group. A restore forks its ledger.
        #[n(1)]
        lineage: OrderKey,
        /// `None` begins the copy.
        #[n(2)]
        closing: Option<Box<Closing>>,
    },
    /// Extends that copy. From cluster version 8 on.
    #[n(10)]
    InheritSegment {
        /// The segment, whose index names the group.
        #[n(0)]
        segment: Box<LedgerSegment>,
        /// As in `InheritLedger`.
        #[n(1)]
        lineage: OrderKey,
        /// The entries that the copy then has. The rest of the last tile is padding.
        #[n(2)]
        entries: u64,
    },
    /// Replaces the list of lost chunks of undeletable versions that an operator has accepted. From cluster version 8 on.
    #[n(11)]
    SetLostChunks(#[n(0)] Vec<(PlacementId, u32)>),
    /// Sets the inline limit of the buckets that have none of their own; `None`: 128 KiB. From cluster version 8 on.
    #[n(12)]
    SetInlineLimit(#[n(0)] Option<u32>),
    /// Replaces the policy for members. From cluster version 9 on.
    #[n(13)]
    SetMemberPolicy {
        /// The new policy.
        #[n(0)]
        policy: Box<MemberPolicy>,
        /// The generation of the storage row from which it was computed. The command is refused in any other.
        #[n(1)]
        generation: u64,
    },
    /// Records where a restore or a rescue has taken the state from. From cluster version 9 on.
    #[n(14)]
    RecordTakeover(#[n(0)] Box<Takeover>),
}

/// Chunks in [`ConfigureStorage::SetLostChunks`].
pub const LOST_CHUNKS_MAX: usize = 10_000;

/// The repository of a backup whose large bodies a restored cluster still has to fetch.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct BackupSource {
    /// Where it is. The name selects the file of credentials.
    #[n(0)]
    pub repository: VaultSpec,
    /// The repository's key, sealed under the cluster key.
    #[cbor(n(1), with = "cbor_bytes")]
    pub sealed_key: Bytes,
    /// The bodies are fetched once the group has this many members.
    #[n(2)]
    pub members: u32,
    /// The time of the restore. Bodies that were placed later are not in the repository.
    #[n(3)]
    pub restored_at: Timestamp,
}

impl BackupSource {
    /// The start of each [`BackupSource::lock_name`].
    pub const LOCK_PREFIX: &str = "locks/backup-restore-";

    /// The file in the repository that keeps old backups from being deleted.
    #[must_use]
    pub fn lock_name(&self) -> String {
        format!("{}{:x}", Self::LOCK_PREFIX, self.restored_at.0)
    }
}

/// Whether a vault may have this name.
#[must_use]
pub fn is_vault_name(name: &str) -> bool {
    (1..=VAULT_NAME_LEN_MAX).contains(&name.len())
        && !name.starts_with('-')
        && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
}
