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
mod journal_reuse;
mod log;
mod retention;
mod state;
mod state_costs;
mod state_faults;
mod state_packs;
mod vault;
mod writer;
