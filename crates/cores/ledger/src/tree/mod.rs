//! RFC 6962 Merkle trees with SHA-256: hashes of leaves and nodes, roots, growth, proofs.
//!
//! What is kept of a tree is what `tlog-tiles` keeps: of each level `L` the roots of all complete subtrees of
//! `256^L` leaves. Everything between is recomputed.

mod frontier;
mod prove;
mod small;

pub use frontier::{Frontier, FrontierError, PEAKS_MAX, StoredHash};
pub use prove::{HashReadError, HashReader, ProveError, consistency_proof, inclusion_proof, root_at};
pub use small::SmallTree;

pub use ::verify::tree::{
    Hash, PROOF_LEN_MAX, ProofError, hashes_from_bytes, leaf_hash, node_hash, root_from_inclusion, verify_consistency,
    verify_inclusion,
};
use sha2::{Digest as _, Sha256};

/// Levels of the binary tree that one level of tiles spans.
pub const TILE_HEIGHT: u32 = 8;
/// Hashes of a full tile.
pub const TILE_WIDTH: usize = 1 << TILE_HEIGHT;

/// The root of the tree without leaves: SHA-256 of nothing.
#[must_use]
pub fn empty_root() -> Hash {
    Sha256::digest([]).into()
}

/// The root over the given leaves, hashed here.
#[must_use]
pub fn root_of<I>(leaves: I) -> Hash
where
    I: IntoIterator,
    I::Item: AsRef<[u8]>,
{
    root_of_hashes(leaves.into_iter().map(|leaf| leaf_hash(leaf.as_ref())))
}

/// The root over leaves of which the hashes are given.
#[must_use]
pub fn root_of_hashes(leaves: impl IntoIterator<Item = Hash>) -> Hash {
    let mut frontier = Frontier::new();
    for leaf in leaves {
        frontier.append(leaf);
    }
    frontier.root()
}
