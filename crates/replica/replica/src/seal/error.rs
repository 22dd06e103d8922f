//! Errors of sealing.

use ledger::block;
use store::log::LogError;
use store::state::StateError;
use types::state::ReadError;
use types::{OrderKey, Timestamp};

/// Why a block could not be sealed, or sealing not be resumed. The replica stops.
#[derive(Debug, thiserror::Error)]
pub enum SealError {
    /// The state could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The state could not be written.
    #[error(transparent)]
    State(#[from] StateError),
    /// The log's files could not be read or written.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The facts do not make a block: a defect of this program.
    #[error("the block at {0} cannot be formed: {1}")]
    Block(Timestamp, block::BlockError),
    /// The marker of the state cannot be used.
    #[error("the seal marker of the state cannot be used: {0}; restore a backup into a new directory")]
    Marker(String),
    /// The ledger was turned off for a benchmark here, or is to be turned off where there is one.
    #[error(
        "a data directory is written either with a ledger or, for a benchmark, without: this one {0}; give --data a \
         new directory"
    )]
    Mixed(&'static str),
    /// The log's files hold less than the marker says, and no rows stand in for the rest.
    #[error(
        "the ledger files hold {files} entries and the state {rows_from}: entries are missing; mount or put back the \
         directory `ledger`; if it is lost, run `entangle ledger rebuild --data DIR` on a single node, replace a member, or \
         restore a backup into a new directory"
    )]
    Missing {
        /// Entries in the files.
        files: u64,
        /// Entries that the marker says are durable there.
        rows_from: u64,
    },
    /// The tree of the log's files is not the one that the state was sealed with.
    #[error(
        "the ledger files do not match the root that was sealed at size {size}; restore a backup into a new directory"
    )]
    Root {
        /// The size.
        size: u64,
    },
    /// This node has signed another log than the one that is here.
    #[error(
        "at size {0} the ledger does not have the root that this node signed before; keep the directory for \
         examination, and replace this node or restore a backup into a new directory"
    )]
    Head(u64),
    /// This node has executed something that is not in the log that is here.
    #[error(
        "the ledger of the other members differs from what this node executed at order key {}; keep the directory \
         for examination and replace this node", .0.to_hex()
    )]
    Answer(OrderKey),
    /// Entries of the log could not be read.
    #[error("the ledger could not be read: {0}")]
    Entries(String),
}
