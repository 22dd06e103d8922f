//! Sealed bucket snapshots: whether a set of files is exactly the data set that a cluster sealed (`docs/internals/formats/snapshot.md`).
//!
//! The crate reads no files, so the caller drives the four steps:
//!
//! 1. [`Seal::verify`] checks the receipt of the seal under a policy.
//! 2. [`Manifest`] checks that the lines of the manifest are the sealed ones. Trust no [`Leaf`] before [`Manifest::finish`].
//! 3. [`Layout`] says which file holds each object. The directory must have no other file.
//! 4. [`ContentCheck`] compares the bytes of each file with its leaf.

mod content;
mod layout;
mod leaf;

use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use minicbor::Decode;
use sha2::{Digest as _, Sha256};

use crate::entry::OrderKey;
use crate::policy::Policy;
use crate::receipt::{Level, Receipt, Verified, VerifyError};
use crate::side::decode_all;
use crate::tree::{Hash, leaf_hash, node_hash};
pub use content::{ContentCheck, ContentError};
pub use layout::{Layout, PROOF_DIRECTORY, Placed, displaced_path};
pub use leaf::{CustomerCheck, LINE_LEN_MAX, Leaf, Part, leaf_salt};

/// The first line of a manifest.
pub const MANIFEST_HEADER: &str = "entangle/snapshot-manifest/v1";

const SEAL_DOMAIN: &[u8] = b"entangle/snapshot-seal/v1\n";
const KIND_BUCKET_CONFIGURE: u8 = 10;
const OUTCOME_APPLIED: u8 = 0;

/// What the ledger states about a sealed snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Seal {
    /// The bucket.
    pub bucket: String,
    /// The name of the snapshot.
    pub name: String,
    /// The snapshot's place in the order of all writes.
    pub position: OrderKey,
    /// The number of objects.
    pub count: u64,
    /// The root of the tree over their leaves.
    pub root: Hash,
}

/// Why a receipt does not prove a seal.
#[derive(Debug, thiserror::Error)]
pub enum SealError {
    /// The receipt is not valid under the policy.
    #[error(transparent)]
    Receipt(#[from] VerifyError),
    /// A commit receipt has one node's word for the outcome, and a seal needs a quorum's.
    #[error("the receipt is a commit receipt, and a seal needs a proof of inclusion")]
    NotIncluded,
    /// The receipt is valid, but proves something else.
    #[error("the receipt is not that of a sealed snapshot")]
    NotASeal,
}

/// Why a manifest is not the sealed one.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ManifestError {
    /// The leaf with this number, counted from 1, cannot be parsed.
    #[error("object {0} of the manifest is malformed")]
    Malformed(u64),
    /// The key of this leaf is not above the previous one.
    #[error("object {0} of the manifest is out of order")]
    Order(u64),
    /// The manifest has more or fewer leaves than were sealed.
    #[error("the manifest does not list the {0} objects that were sealed")]
    Count(u64),
    /// The leaves lead to another root.
    #[error("the manifest is not the one that was sealed")]
    Root,
}

/// The fields of a side record's readable part that state a seal.
#[derive(Decode)]
struct Readable {
    #[n(1)]
    bucket: String,
    #[n(3)]
    detail: Detail,
}

#[derive(Decode)]
struct Detail {
    #[cbor(n(13), with = "minicbor::bytes")]
    configuration: Option<Vec<u8>>,
}

impl Seal {
    /// Checks the receipt with the keys and the quorum of `policy`, and returns the seal that it proves.
    pub fn verify(receipt: &Receipt, policy: &Policy) -> Result<(Self, Verified), SealError> {
        let verified = receipt.verify(policy)?;
        if !matches!(verified.level, Level::Included { .. }) {
            return Err(SealError::NotIncluded);
        }
        let is_applied = (verified.entry.kind(), verified.entry.outcome()) == (KIND_BUCKET_CONFIGURE, OUTCOME_APPLIED);
        let readable = receipt.side.as_ref().and_then(|side| side.readable()).filter(|_| is_applied);
        Ok((readable.and_then(Self::stated_in).ok_or(SealError::NotASeal)?, verified))
    }

    fn stated_in(readable: &[u8]) -> Option<Self> {
        let Readable { bucket, detail } = decode_all(readable).ok()?;
        let statement = detail.configuration?;
        let (position, rest) = statement.strip_prefix(SEAL_DOMAIN)?.split_first_chunk::<28>()?;
        let (count, rest) = rest.split_first_chunk::<8>()?;
        let (root, name) = rest.split_first_chunk::<32>()?;
        let name = str::from_utf8(name).ok()?.to_string();
        Some(Self { bucket, name, position: *position, count: u64::from_be_bytes(*count), root: *root })
    }
}

/// Checks the lines of a manifest against a seal, in constant memory.
pub struct Manifest<'a> {
    seal: &'a Seal,
    tree: Tree,
    last_key: String,
}

impl<'a> Manifest<'a> {
    /// Expects the first line after the header.
    #[must_use]
    pub fn new(seal: &'a Seal) -> Self {
        Self { seal, tree: Tree::default(), last_key: String::new() }
    }

    /// Adds the next line, without its newline.
    pub fn push(&mut self, line: &[u8]) -> Result<Leaf, ManifestError> {
        if self.tree.count == self.seal.count {
            return Err(ManifestError::Count(self.seal.count));
        }
        self.tree.push(line);
        let leaf = Leaf::parse(line).ok_or(ManifestError::Malformed(self.tree.count))?;
        if leaf.key <= self.last_key {
            return Err(ManifestError::Order(self.tree.count));
        }
        self.last_key.clone_from(&leaf.key);
        Ok(leaf)
    }

    /// Checks that the lines were all the sealed ones.
    pub fn finish(self) -> Result<(), ManifestError> {
        if self.tree.count != self.seal.count {
            return Err(ManifestError::Count(self.seal.count));
        }
        if self.tree.root() == self.seal.root { Ok(()) } else { Err(ManifestError::Root) }
    }
}

/// An RFC 6962 tree that keeps only the roots of its complete subtrees.
#[derive(Clone, Debug, Default)]
pub struct Tree {
    count: u64,
    /// The largest subtree first.
    peaks: Vec<Hash>,
}

impl Tree {
    /// Appends a leaf.
    pub fn push(&mut self, line: &[u8]) {
        let kept = self.peaks.len() - self.count.trailing_ones() as usize;
        let merged = self.peaks.drain(kept..).rfold(leaf_hash(line), |right, left| node_hash(&left, &right));
        self.peaks.push(merged);
        self.count += 1;
    }

    /// The number of leaves.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.count
    }

    /// The root.
    #[must_use]
    pub fn root(&self) -> Hash {
        let root = self.peaks.iter().rev().copied().reduce(|right, left| node_hash(&left, &right));
        root.unwrap_or_else(|| Sha256::digest(b"").into())
    }
}
