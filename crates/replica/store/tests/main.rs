//! Integration tests of the on-disk stores: journal, state, vault and ledger files.
#![allow(clippy::unwrap_used)]

// Test support.
mod support;

// Tests.
mod disks;
mod external;
mod holdings;
mod journal;
mod journal_crash;
mod journal_damage;
mod log;
mod retention;
mod state;
mod state_faults;
mod vault;
mod writer;
