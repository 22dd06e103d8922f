//! One consensus group on this node. Each module may import only those below it; `cargo xtask tidy` enforces the
//! order.
//!
//! | layer | purpose |
//! | --- | --- |
//! | `raft` | the Raft engine, a baseline for benchmarks |
//! | `runtime` | recovery, the DACE loop, journal writers and the sealer thread |
//! | `reconfig` | membership changes |
//! | `handle` | `Group`, which assembles the parts below |
//! | `watch` | change feeds |
//! | `write` | the write path |
//! | `cluster` | the other groups: ownership, the map, calls and confirmations |
//! | `read` | the read path |
//! | `autopilot` | request counters, and the plan of lease holders and homes |
//! | `inbox` | the messages to the engine's loop |
//! | `transfer` | serving and fetching snapshots |
//! | `ledger` | signed heads, proofs, receipts, handovers and witnesses |
//! | `duty` | which member runs the group's jobs |
//! | `members` | the current epoch, suspects and the node directory |
//! | `readiness` | whether the replica serves requests |
//! | `state` | the stored state with its overlay |
//! | `identity` | the group's ID, genesis and first epoch |

pub(crate) mod autopilot;
pub(crate) mod cluster;
pub(crate) mod duty;
pub(crate) mod handle;
pub(crate) mod identity;
pub(crate) mod inbox;
pub(crate) mod ledger;
pub(crate) mod members;
#[cfg(feature = "raft")]
pub(crate) mod raft;
pub(crate) mod read;
pub(crate) mod readiness;
pub(crate) mod reconfig;
pub(crate) mod repair;
pub(crate) mod runtime;
pub(crate) mod state;
pub(crate) mod transfer;
pub mod watch;
pub(crate) mod write;
