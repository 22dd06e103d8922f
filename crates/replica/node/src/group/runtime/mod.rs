//! Recovers a group and runs it with the DACE engine.
//!
//! There are three kinds of threads. The *loop* owns the [`driver::Driver`], feeds it from the inbox and performs its
//! effects; the decisions are all the driver's. A *writer* per journal flushes what the loop appends. The *sealer* turns
//! blocks into ledger entries and stored state, after the responses were sent. Local reads use none of them.
//!
//! The Raft engine replaces only the loop: it shares the inbox, the sealer and most of the start-up code.

mod batch;
pub(crate) mod damage;
mod effects;
mod following;
mod install;
mod journals;
pub(crate) mod recover;
mod report;
mod retention;
mod run;
mod salvage;
pub(crate) mod sealing;
mod spare_hashes;
pub(crate) mod start;
pub(crate) mod threads;
mod transport;
mod waiting;
