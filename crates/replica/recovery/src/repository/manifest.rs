//! What describes one backup: its snapshot, its keys, and the references to its blobs.

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use node::export::snapshot::{ClusterKeys, Snapshot};
use serde::Serialize;

/// One backup.
#[derive(Encode, Decode)]
pub(super) struct Manifest {
    #[n(0)]
    pub(super) snapshot: Snapshot,
    #[n(1)]
    pub(super) keys: ClusterKeys,
    /// The references of its indexes.
    #[n(2)]
    pub(super) indexes: ByteVec,
    #[n(3)]
    pub(super) bytes: u64,
    /// The time in its ID: later than that of every earlier backup, even if a clock was wrong.
    #[n(4)]
    pub(super) sequence_ms: u64,
    /// In a backup of the root that is part of a backup of the whole cluster: the other groups.
    #[n(5)]
    pub(super) groups: Option<Vec<GroupBackup>>,
    /// Absent before 0.4.0.
    #[n(6)]
    pub(super) scope: Option<Scope>,
    /// Whether it was taken from a restored copy in quarantine.
    #[n(7)]
    pub(super) quarantined: Option<bool>,
    /// How many inline bodies and side records it lacks, because the member had no good copy.
    #[n(8)]
    pub(super) losses: Option<u64>,
    /// How many names the run has reported as missing, including those of `losses`. Absent for none, and before 0.5.0.
    #[n(9)]
    pub(super) missing: Option<u64>,
    /// The earlier backups whose ledgers this one is proven to continue, without those that they continue. Absent before 0.6.0.
    #[n(10)]
    pub(super) continues: Option<Vec<String>>,
}

/// What the command that took a backup was asked to back up.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode, Serialize)]
#[cbor(index_only)]
#[serde(rename_all = "lowercase")]
pub enum Scope {
    /// All groups. The backup of the root names those of the others.
    #[default]
    #[n(0)]
    Cluster,
    /// Only this group.
    #[n(1)]
    Group,
}

/// Where the backup of another group is, which was taken just before that of the root.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode, Serialize)]
pub struct GroupBackup {
    /// The group's number.
    #[n(0)]
    pub id: u32,
    /// Its name.
    #[n(1)]
    pub name: String,
    /// Its repository; `None` for `groups/<id>` below the root's, wherever that is by now.
    #[n(2)]
    pub repository: Option<String>,
    /// The ID of its backup; `None` if that failed.
    #[n(3)]
    pub backup: Option<String>,
}

/// What users see of a backup.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Summary {
    /// Its name in the repository. IDs sort by time.
    pub id: String,
    /// The cluster.
    pub cluster: String,
    /// The group.
    pub group: u32,
    /// When it was taken, in Unix milliseconds.
    pub created_ms: u64,
    /// Entries of its ledger.
    pub tree_size: u64,
    /// The root over them, in hex.
    pub root: String,
    /// Bytes of its rows, ledger and bodies, including those that it shares with other backups.
    pub bytes: u64,
    /// The backups of the other groups that belong with this one of the root.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub other_groups: Vec<GroupBackup>,
    /// Unknown for a backup from before 0.4.0.
    pub scope: Option<Scope>,
    /// Whether it was taken from a restored copy in quarantine.
    pub quarantined: bool,
    /// Whether it lacked bodies, keys or ledger details when it was taken, apart from accepted losses.
    #[serde(skip)]
    pub lacks_data: bool,
    /// The earlier backups that it continues directly; see [`Ancestors`](super::Ancestors).
    #[serde(skip)]
    pub continues: Vec<String>,
}

impl Manifest {
    pub(super) fn summary(&self) -> Summary {
        let Snapshot { cluster, created_ms, size, root, .. } = self.snapshot;
        Summary {
            id: format!("{:013}-{size}", self.sequence_ms),
            cluster: cluster.to_string(),
            group: self.snapshot.group().0,
            created_ms,
            tree_size: size,
            root: hex::encode(root),
            bytes: self.bytes,
            other_groups: self.groups.clone().unwrap_or_default(),
            scope: self.scope,
            quarantined: self.quarantined == Some(true),
            lacks_data: self.missing.or(self.losses).is_some_and(|count| count > 0),
            continues: self.continues.clone().unwrap_or_default(),
        }
    }
}
