//! Keeps plain copies of buckets in other S3 stores. `docs/replication.md` is the manual.
//!
//! The ledger says which keys have changed. For each of them, the member on duty makes the copy equal to the key's present state.
//! That can be repeated at any time, so the only stored state is a position in the ledger, and the few keys that have failed.
//!
//! | module | purpose |
//! | --- | --- |
//! | `targets` | adding and testing targets |
//! | `status` | the state of the copies, from the recorded progress |
//! | `check` | compares a bucket with its copy, and changes nothing |
//! | `dispatch` | runs a sender for each bucket and target, while this member is on duty |
//! | `sender` | decides which key is next, and records the progress |
//! | `walk` | lists the keys of both sides, for a comparison |
//! | `sync` | makes the copy of one key equal to its source |
//! | `compare`, `upload` | find out whether an object differs, and send it |
//! | `store` | the requests to the other store, and their pacing |
//! | `source` | reads the bucket, and confirms that this member may still send it |
//! | `headers`, `parts`, `failure` | an object's headers and parts in the copy, and what an error means |

pub mod check;
mod compare;
mod dispatch;
mod failure;
mod headers;
mod parts;
mod sender;
mod source;
pub mod status;
mod store;
mod sync;
pub mod targets;
mod upload;
mod walk;

pub use dispatch::dispatch;
