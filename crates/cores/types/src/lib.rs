//! The vocabulary of Entangle: ids, hybrid timestamps, commands and their outcomes, ledger facts, the
//! fixed layouts of the journal, and the named limits.
//!
//! This crate does no IO, reads no clock and draws no random number. What is encoded here is described,
//! byte for byte, in `docs/internals/formats.md`.

pub mod archive;
pub mod arena;
pub mod attributes;
pub mod backups;
pub mod command;
pub mod error;
pub mod fact;
pub mod groups;
pub mod history;
pub mod identity;
pub mod ids;
pub mod import;
pub mod journal;
pub mod kms;
pub mod lifecycle;
pub mod limits;
pub mod notify;
pub mod object;
pub mod order;
pub mod outcome;
pub mod replication;
pub mod shared_bytes;
pub mod sign;
pub mod slot;
pub mod state;
pub mod storage;
pub mod takeover;
pub mod time;
pub mod transaction;
pub mod versions;

pub use command::{Command, Op};
pub use ids::{ClusterId, CommandId, Epoch, GroupId, Incarnation, ReplicaId};
pub use order::OrderKey;
pub use outcome::{Outcome, Refusal};
pub use slot::{Slot, SlotSet};
pub use time::{Now, Timestamp};
