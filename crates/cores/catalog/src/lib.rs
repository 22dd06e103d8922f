//! The replicated state machine of a group: buckets, objects, versions, uploads, access keys, and the retry
//! window. What a command does is a function of the state, the command, its timestamp and its id, and of
//! nothing else, so every replica comes to the same state, outcomes and facts.
//!
//! No IO, no clock, no randomness, no order of hash maps. Every row is *per key*, touched only through the
//! key's slot, or *shared*, changed only by commands that touch every slot (`docs/internals/determinism.md`).
//! [`StateMachine`] is the only way to change the state, [`query`] the way to read it. `ARCHITECTURE.md` lists the layers.

pub mod autopilot;
mod check;
mod condition;
mod content;
mod context;
pub mod digest;
mod draft;
mod empty_ranges;
mod execute;
#[doc(hidden)]
pub mod fuzz;
pub mod groups;
pub mod history;
pub mod import;
pub mod lifecycle;
mod lock;
mod logic;
pub mod notify;
mod ops;
pub mod query;
pub mod replication;
mod retry;
pub mod rows;
#[doc(hidden)]
pub mod testing;
pub mod usage;
pub mod zone;

pub use check::is_bucket_name;
pub use condition::may_copy;
pub use execute::{CheckedCommand, Execution, StateMachine, execute};
pub use logic::{logic_needed, logic_told};
pub use retry::{
    expiry as retry_expiry, is_expired as retry_is_expired, with_unlisted_keys as retry_with_unlisted_keys,
};
pub use types::versions::*;
