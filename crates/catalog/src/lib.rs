//! The replicated state machine of a group: buckets, objects, versions, uploads, access keys, and the retry
//! window. What a command does is a function of the state, the command, its timestamp and its id, and of
//! nothing else, so every replica comes to the same state, outcomes and facts.
//!
//! No IO, no clock, no randomness, no order of hash maps. Every row is *per key*, touched only through the
//! key's slot, or *shared*, changed only by commands that touch every slot (`docs/determinism.md`).
//! [`StateMachine`] is the only way to change the state, [`query`] the way to read it. `ARCHITECTURE.md` lists the layers.

pub mod autopilot;
mod check;
mod condition;
mod content;
mod context;
pub mod digest;
mod draft;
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
mod retry;
pub mod rows;
#[doc(hidden)]
pub mod testing;
pub mod usage;
pub mod zone;

pub use check::is_bucket_name;
pub use condition::may_copy;
pub use execute::{CheckedCommand, Execution, StateMachine, execute};
pub use logic::{
    LOGIC_VERSION, LOGIC_WITH_ACCESS, LOGIC_WITH_ARCHIVE, LOGIC_WITH_BARRIERS, LOGIC_WITH_BATCHES,
    LOGIC_WITH_COSIGNATURES, LOGIC_WITH_DISKS, LOGIC_WITH_DRAINS, LOGIC_WITH_ERASURE, LOGIC_WITH_EVENTS_AND_WEBSITES,
    LOGIC_WITH_EXTENDED_S3, LOGIC_WITH_FORWARD_IDS, LOGIC_WITH_GROUPS, LOGIC_WITH_HISTORY, LOGIC_WITH_IDENTITIES,
    LOGIC_WITH_KEY_STATE, LOGIC_WITH_LEDGER_GAPS, LOGIC_WITH_MEMBER_CODES, LOGIC_WITH_MORE_CHECKSUMS, LOGIC_WITH_MOVES,
    LOGIC_WITH_PACKED_ROWS, LOGIC_WITH_RANGE_SETS, LOGIC_WITH_REUSED_NAMES, LOGIC_WITH_ROUTE_CHOICE,
    LOGIC_WITH_SEEN_TAGS, LOGIC_WITH_SOURCE_READS, LOGIC_WITH_STORED_USAGE, LOGIC_WITH_TOKENS,
    LOGIC_WITH_VAULT_REPORTS, LOGIC_WITH_VAULTS, LOGIC_WITH_ZONES, logic_needed, logic_told,
};
pub use retry::{
    expiry as retry_expiry, is_expired as retry_is_expired, with_unlisted_keys as retry_with_unlisted_keys,
};
