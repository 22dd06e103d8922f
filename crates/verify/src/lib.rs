//! The verifier of Entangle: whether a receipt, a checkpoint, a proof or a [`snapshot`] holds, given nothing but a policy.
//!
//! Whoever does not want to trust the rest of Entangle reads this crate: it does without `std`, without `unsafe`, without any
//! other crate of the workspace, and builds for wasm. It reads no file and no clock. No input makes it panic. What it checks is
//! described, byte for byte, in `docs/internals/formats/ledger.md` and `docs/internals/formats/receipt.md`; `tests/ledger/verify.py` is a second verifier, which
//! has to agree.
//!
//! ```
//! # fn check(policy: &[u8], receipt: &[u8]) -> Result<(), Box<dyn core::error::Error>> {
//! let policy = verify::Policy::from_bytes(policy)?;
//! let verified = verify::Receipt::from_bytes(receipt)?.verify(&policy)?;
//! # Ok(()) }
//! ```
#![no_std]

extern crate alloc;

pub mod checkpoint;
pub mod commit;
pub mod cosignature;
pub mod entry;
pub mod note;
pub mod policy;
pub mod proof;
pub mod receipt;
pub mod side;
pub mod snapshot;
pub mod tree;

pub use checkpoint::Checkpoint;
pub use commit::CommitReceipt;
pub use entry::Entry;
pub use policy::Policy;
pub use proof::TlogProof;
pub use receipt::{Receipt, Verified};
pub use side::SideRecord;
pub use tree::Hash;
