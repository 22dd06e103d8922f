//! What a member says of the snapshot that it holds, and a manifest records: its proof, its keys and the references to its blobs.

use ledger::policy::{CheckError, Policy};
use ledger::tree::{hashes_from_bytes, verify_consistency};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use types::state::BodyDigest;
use types::{ClusterId, Epoch, GroupId, Timestamp};
use zeroize::Zeroize as _;

/// The lengths of key and value, with which a row begins.
pub(super) const ROW_HEADER_LEN: usize = 8;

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
    /// The same bytes as [`Kind::Bodies`], identified by the keys and digests of the bodies ([`BodyList`]).
    #[n(6)]
    ListedBodies,
}

impl Kind {
    const ALL: [Self; 7] =
        [Self::Catalog, Self::Bodies, Self::Retry, Self::Ledger, Self::Chunk, Self::Index, Self::ListedBodies];

    /// Whether the blob is a segment of inline bodies.
    pub fn has_inline_bodies(self) -> bool {
        matches!(self, Self::Bodies | Self::ListedBodies)
    }
}

/// Identifies a blob by its plain bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reference {
    /// What the blob holds.
    pub kind: Kind,
    /// Its length.
    pub len: u32,
    /// Its BLAKE3 digest, or that of its [`BodyList`].
    pub digest: [u8; 32],
}

impl Reference {
    /// Bytes of an encoded reference.
    pub const LEN: usize = 37;

    /// Hashes a blob.
    pub fn of(kind: Kind, bytes: &[u8]) -> Self {
        // Malformed rows get the plain digest, which no list has.
        if let Some(list) = (kind == Kind::ListedBodies).then(|| BodyList::of(bytes)).flatten() {
            return list.reference();
        }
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
        parsed().ok_or_else(|| unverified("a reference to a blob is malformed, or from a later release"))
    }

    /// Parses concatenated references.
    pub fn parse_all(bytes: &[u8]) -> Result<Vec<Self>, SnapshotError> {
        bytes.chunks(Self::LEN).map(Self::parse).collect()
    }
}

/// Computes the reference of a segment of [`Kind::ListedBodies`] from its keys and digests.
pub struct BodyList {
    hasher: blake3::Hasher,
    len: usize,
}

impl Default for BodyList {
    fn default() -> Self {
        Self { hasher: blake3::Hasher::new_derive_key("entangle/repository/v1 bodies"), len: 0 }
    }
}

impl BodyList {
    /// Adds the next body. Returns the length of its row.
    pub(super) fn add(&mut self, key: &[u8], body: BodyDigest) -> usize {
        let key_len = u32::try_from(key.len()).unwrap_or(u32::MAX);
        self.hasher.update(&key_len.to_be_bytes()).update(&body.len.to_be_bytes()).update(key).update(&body.hash);
        let row_len = ROW_HEADER_LEN + key.len() + body.len as usize;
        self.len += row_len;
        row_len
    }

    /// The length of the segment so far.
    pub(super) fn segment_len(&self) -> usize {
        self.len
    }

    pub(super) fn reference(&self) -> Reference {
        let len = u32::try_from(self.len).unwrap_or(u32::MAX);
        Reference { kind: Kind::ListedBodies, len, digest: *self.hasher.finalize().as_bytes() }
    }

    /// Hashes the bodies of a segment; `None` if it is malformed.
    fn of(mut rows: &[u8]) -> Option<Self> {
        let mut list = Self::default();
        while !rows.is_empty() {
            let (key_len, rest) = rows.split_first_chunk()?;
            let (body_len, rest) = rest.split_first_chunk()?;
            let (key, rest) = rest.split_at_checked(u32::from_be_bytes(*key_len) as usize)?;
            let (body, rest) = rest.split_at_checked(u32::from_be_bytes(*body_len) as usize)?;
            list.add(key, BodyDigest::of(body));
            rows = rest;
        }
        Some(list)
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
            CheckError::Quorum(_) if trusted.is_some() => unverified(format!(
                "{error}; if the members have changed, use the trust file from the time of the backup"
            )),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_digests_identifies_the_bytes_of_its_segment() {
        let (mut list, mut rows) = (BodyList::default(), Vec::new());
        for (key, body) in [(&b"a"[..], &b"first"[..]), (b"bc", b""), (b"d", b"third")] {
            list.add(key, BodyDigest::of(body));
            let len = |part: &[u8]| u32::try_from(part.len()).expect("short").to_be_bytes();
            rows.extend([&len(key)[..], &len(body), key, body].concat());
        }
        let reference = list.reference();
        assert_eq!(Reference::of(Kind::ListedBodies, &rows), reference);
        assert_eq!(Reference::parse(&reference.to_bytes()).ok(), Some(reference));
        assert_ne!(Reference::of(Kind::Bodies, &rows).digest, reference.digest);
        for at in 0..rows.len() {
            let mut damaged = rows.clone();
            damaged[at] ^= 1;
            assert_ne!(Reference::of(Kind::ListedBodies, &damaged).digest, reference.digest, "byte {at}");
            assert_ne!(Reference::of(Kind::ListedBodies, &rows[..at]).digest, reference.digest, "{at} bytes");
        }
    }
}
