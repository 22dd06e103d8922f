//! What describes one backup: its snapshot, its keys, and the references to its blobs.

use ledger::policy::{CheckError, Policy};
use ledger::tree::{hashes_from_bytes, verify_consistency};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use serde::Serialize;
use types::{ClusterId, Epoch, GroupId, Timestamp};
use zeroize::Zeroize as _;

use super::{RepositoryError, unverified};

/// What a blob holds. The first four are the sections of a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(index_only)]
pub(super) enum Kind {
    #[n(0)]
    Catalog,
    #[n(1)]
    Bodies,
    #[n(2)]
    Retry,
    #[n(3)]
    Ledger,
    #[n(4)]
    Chunk,
    #[n(5)]
    Index,
}

impl Kind {
    pub(super) const SECTIONS: [Self; 4] = [Self::Catalog, Self::Bodies, Self::Retry, Self::Ledger];
    const ALL: [Self; 6] = [Self::Catalog, Self::Bodies, Self::Retry, Self::Ledger, Self::Chunk, Self::Index];
}

/// Identifies a blob by its plain bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Reference {
    pub(super) kind: Kind,
    pub(super) len: u32,
    pub(super) digest: [u8; 32],
}

impl Reference {
    pub(super) const LEN: usize = 37;

    pub(super) fn of(kind: Kind, bytes: &[u8]) -> Self {
        Self { kind, len: u32::try_from(bytes.len()).unwrap_or(u32::MAX), digest: *blake3::hash(bytes).as_bytes() }
    }

    pub(super) fn to_bytes(self) -> Vec<u8> {
        [&[self.kind as u8][..], &self.len.to_be_bytes(), &self.digest].concat()
    }

    pub(super) fn parse(bytes: &[u8]) -> Result<Self, RepositoryError> {
        let parsed = || {
            let (kind, rest) = bytes.split_first()?;
            let (len, digest) = rest.split_first_chunk()?;
            let kind = *Kind::ALL.get(usize::from(*kind))?;
            Some(Self { kind, len: u32::from_be_bytes(*len), digest: digest.try_into().ok()? })
        };
        parsed().ok_or_else(|| unverified("a reference to a blob is malformed"))
    }

    pub(super) fn parse_all(bytes: &[u8]) -> Result<Vec<Self>, RepositoryError> {
        bytes.chunks(Self::LEN).map(Self::parse).collect()
    }
}

/// The position of a backup in the ledger, with the proof that the members agreed on it.
#[derive(Clone, Debug, Encode, Decode)]
pub(super) struct Snapshot {
    #[n(0)]
    pub(super) cluster: ClusterId,
    /// The newest cluster version of the member's build.
    #[n(1)]
    pub(super) logic: u32,
    #[n(2)]
    pub(super) created_ms: u64,
    #[n(3)]
    pub(super) cut: Timestamp,
    #[n(4)]
    pub(super) size: u64,
    #[cbor(n(5), with = "minicbor::bytes")]
    pub(super) root: [u8; 32],
    /// SHA-256 of the state digest.
    #[cbor(n(6), with = "minicbor::bytes")]
    pub(super) state: [u8; 32],
    #[n(7)]
    pub(super) commands: u64,
    /// Signed by a quorum, at `size` or later.
    #[n(8)]
    pub(super) checkpoint: String,
    #[n(9)]
    pub(super) policy: String,
    /// The proof that the checkpoint continues `root`.
    #[n(10)]
    pub(super) consistency: ByteVec,
    #[n(11)]
    pub(super) handovers: Vec<(Epoch, ByteVec)>,
}

impl Snapshot {
    /// The origin of the ledger, which is the first line of the checkpoint.
    pub(super) fn origin(&self) -> &str {
        self.checkpoint.lines().next().unwrap_or_default()
    }

    pub(super) fn group(&self) -> GroupId {
        ledger::origin::group_of(self.origin()).map_or(GroupId::ROOT, GroupId)
    }

    /// Checks that this build can read the rows, and that a quorum of a policy has signed a ledger that begins with this one.
    pub(super) fn check(&self, trusted: Option<&Policy>) -> Result<(), RepositoryError> {
        if self.logic > catalog::LOGIC_VERSION {
            return Err(RepositoryError::TooNew);
        }
        let own = Policy::from_bytes(self.policy.as_bytes()).map_err(unverified)?;
        let accepted = trusted.unwrap_or(&own).check(self.checkpoint.as_bytes()).map_err(|error| match error {
            CheckError::Quorum(_) if trusted.is_some() => {
                unverified(format!("{error}; if the members have changed, use the policy from the time of the backup"))
            }
            _ => unverified(error),
        })?;
        let signed = accepted.checkpoint;
        let proof = hashes_from_bytes(&self.consistency).ok_or_else(|| unverified("its proof is malformed"))?;
        verify_consistency(self.size, signed.size, &proof, &self.root, &signed.root).map_err(unverified)
    }
}

/// The keys that open the secrets and the encrypted bodies of a cluster.
#[derive(Encode, Decode)]
pub(super) struct ClusterKeys {
    #[cbor(n(0), with = "minicbor::bytes")]
    pub(super) first: [u8; 32],
    /// The text of `rotated.keys`.
    #[n(1)]
    pub(super) rotated: String,
}

impl Drop for ClusterKeys {
    fn drop(&mut self) {
        self.first.zeroize();
        self.rotated.zeroize();
    }
}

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
        }
    }
}
