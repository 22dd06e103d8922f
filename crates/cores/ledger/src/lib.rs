//! The ledger: entries, the Merkle tree over them, tiles, signed checkpoints, receipts, and the verification
//! of all of these.
//!
//! Standard formats wherever there is one: RFC 6962 trees with SHA-256 and C2SP `tlog-tiles`, `signed-note`,
//! `tlog-checkpoint`, `tlog-cosignature`, `tlog-policy`, `tlog-proof`. What is Entangle's own (the 128-byte
//! entry, the side record, the receipt, the evidence) is described byte for byte in `docs/internals/formats/ledger.md`,
//! `docs/internals/formats/receipt.md` and `docs/internals/formats/evidence.md`. Whatever is only read and checked stands in the crate `verify`, small enough to be audited alone;
//! here is what forms and signs it, with the types of the rest of Entangle.
//!
//! This crate does no IO, reads no clock, draws no random number and holds no private key: signing goes through
//! [`types::sign::Signer`], and reading of stored hashes through [`tree::HashReader`]. No input makes it panic.

pub mod block;
pub mod checkpoint;
pub mod cosignature;
pub mod encoder;
pub mod entry;
pub mod evidence;
pub mod founding;
#[doc(hidden)]
pub mod fuzz;
pub mod handover;
pub mod history;
pub mod note;
pub mod origin;
pub mod place;
pub mod policy;
pub mod position;
pub mod proof;
pub mod receipt;
mod sections;
pub mod side;
pub mod tile;
pub mod tree;
pub mod verify;
pub mod witness;

use types::limits::{NOTE_LEN_MAX, RECEIPT_LEN_MAX, SIDE_LEN_MAX};

// The verifier knows no other crate of the workspace, and names its limits itself.
const _: () = assert!(
    NOTE_LEN_MAX == ::verify::note::NOTE_LEN_MAX
        && RECEIPT_LEN_MAX == ::verify::receipt::RECEIPT_LEN_MAX
        && SIDE_LEN_MAX == ::verify::side::SIDE_LEN_MAX
);

pub use ::verify::snapshot;
pub use block::{Block, Cut};
pub use checkpoint::{Checkpoint, SignedCheckpoint};
pub use entry::Entry;
pub use evidence::Evidence;
pub use handover::Handover;
pub use history::HistoryFile;
pub use place::PlaceFile;
pub use policy::Policy;
pub use position::{Position, Tokens};
pub use proof::TlogProof;
pub use receipt::{Receipt, ReceiptFile};
pub use side::SideRecord;
pub use tree::{Frontier, Hash};
