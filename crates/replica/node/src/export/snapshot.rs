//! What a member says of the snapshot that it holds, and a manifest records: its proof, its keys and the references to its blobs.

use ledger::policy::{CheckError, Policy};
use ledger::tree::{hashes_from_bytes, verify_consistency};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use types::{ClusterId, Epoch, GroupId, Timestamp};
use zeroize::Zeroize as _;

/// What a blob holds. The first four are the sections of a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(index_only)]
pub enum Kind {
    /// Rows of the catalog.
    #[n(0)]
    Catalog,
    /// Inline bodies.
    #[n(1)]
    Bodies,
    /// Outcomes that are kept for retries.
    #[n(2)]
    Retry,
    /// Ledger entries with their side records.
    #[n(3)]
    Ledger,
    /// A chunk of a large body.
    #[n(4)]
    Chunk,
    /// References to other blobs.
    #[n(5)]
    Index,
}

impl Kind {
    /// The sections of a snapshot, in their order.
    pub const SECTIONS: [Self; 4] = [Self::Catalog, Self::Bodies, Self::Retry, Self::Ledger];
    const ALL: [Self; 6] = [Self::Catalog, Self::Bodies, Self::Retry, Self::Ledger, Self::Chunk, Self::Index];
}

/// Identifies a blob by its plain bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reference {
    /// What the blob holds.
    pub kind: Kind,
    /// Its length.
    pub len: u32,
    /// Its BLAKE3 digest.
    pub digest: [u8; 32],
}

impl Reference {
    /// Bytes of an encoded reference.
    pub const LEN: usize = 37;

    /// Hashes a blob.
    pub fn of(kind: Kind, bytes: &[u8]) -> Self {
        Self { kind, len: u32::try_from(bytes.len()).unwrap_or(u32::MAX), digest: *blake3::hash(bytes).as_bytes() }
    }

    /// Kind, length and digest.
    pub fn to_bytes(self) -> Vec<u8> {
        [&[self.kind as u8][..], &self.len.to_be_bytes(), &self.digest].concat()
    }

    /// The inverse of [`Reference::to_bytes`].
    pub fn parse(bytes: &[u8]) -> Result<Self, SnapshotError> {
        let parsed = || {
            let (kind, rest) = bytes.split_first()?;
            let (len, digest) = rest.split_first_chunk()?;
            let kind = *Kind::ALL.get(usize::from(*kind))?;
            Some(Self { kind, len: u32::from_be_bytes(*len), digest: digest.try_into().ok()? })
        };
        parsed().ok_or_else(|| unverified("a reference to a blob is malformed"))
    }

    /// Parses concatenated references.
    pub fn parse_all(bytes: &[u8]) -> Result<Vec<Self>, SnapshotError> {
        bytes.chunks(Self::LEN).map(Self::parse).collect()
    }
}

/// The position of a backup in the ledger, with the proof that the members agreed on it.
#[derive(Clone, Debug, Encode, Decode)]
pub struct Snapshot {
    /// The cluster.
    #[n(0)]
    pub cluster: ClusterId,
    /// The newest cluster version of the member's build.
    #[n(1)]
    pub logic: u32,
    /// When it was taken, in Unix milliseconds.
    #[n(2)]
    pub created_ms: u64,
    /// The cut of its rows.
    #[n(3)]
    pub cut: Timestamp,
    /// Entries of its ledger.
    #[n(4)]
    pub size: u64,
    /// The root over them.
    #[cbor(n(5), with = "minicbor::bytes")]
    pub root: [u8; 32],
    /// SHA-256 of the state digest.
    #[cbor(n(6), with = "minicbor::bytes")]
    pub state: [u8; 32],
    /// Commands that were sealed up to the cut.
    #[n(7)]
    pub commands: u64,
    /// Signed by a quorum, at `size` or later.
    #[n(8)]
    pub checkpoint: String,
    /// The members' keys and quorum.
    #[n(9)]
    pub policy: String,
    /// The proof that the checkpoint continues `root`.
    #[n(10)]
    pub consistency: ByteVec,
    /// The text of the handover to each epoch.
    #[n(11)]
    pub handovers: Vec<(Epoch, ByteVec)>,
}

impl Snapshot {
    /// The origin of the ledger, which is the first line of the checkpoint.
    pub fn origin(&self) -> &str {
        self.checkpoint.lines().next().unwrap_or_default()
    }

    /// The group whose ledger it is.
    pub fn group(&self) -> GroupId {
        ledger::origin::group_of(self.origin()).map_or(GroupId::ROOT, GroupId)
    }

    /// Checks that this build can read the rows, and that a quorum of a policy has signed a ledger that begins with this one.
    pub fn check(&self, trusted: Option<&Policy>) -> Result<(), SnapshotError> {
        if self.logic > catalog::LOGIC_VERSION {
            return Err(SnapshotError::TooNew);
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
pub struct ClusterKeys {
    /// The key that the cluster was created with.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub first: [u8; 32],
    /// The text of `rotated.keys`.
    #[n(1)]
    pub rotated: String,
}

impl Drop for ClusterKeys {
    fn drop(&mut self) {
        self.first.zeroize();
        self.rotated.zeroize();
    }
}

/// Why a snapshot or a reference is not accepted.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The data comes from a later release.
    #[error("the backup needs a newer release of entangle")]
    TooNew,
    /// It is malformed, or its signatures and its proof do not agree.
    #[error("the backup does not verify: {0}")]
    Unverified(String),
}

fn unverified(reason: impl std::fmt::Display) -> SnapshotError {
    SnapshotError::Unverified(reason.to_string())
}
