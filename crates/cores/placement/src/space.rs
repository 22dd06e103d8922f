//! Which writes the free space of a volume allows.

use minicbor::{Decode, Encode};

/// Why space is needed. As a volume fills, each class stops earlier than the one before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
#[cbor(index_only)]
pub enum Class {
    /// Deletions and compactions, which return space.
    #[n(0)]
    Freeing,
    /// The writes of clients.
    #[n(1)]
    Client,
    /// Copies and shards that restore redundancy.
    #[n(2)]
    Repair,
    /// Recoding, rebalancing, moves and rollbacks.
    #[n(3)]
    Move,
}
