//! S3 event notifications, made from a node's change feed. `docs/notifications.md` is the manual.
//!
//! The ledger is the queue. One member reads it for each target, sends the events that the rules of buckets select, and records in the
//! replicated state how far the target has confirmed them. Another member continues from that record.
//!
//! | module | purpose |
//! | --- | --- |
//! | `targets` | adding, testing and removing targets, and their status |
//! | `dispatch` | runs a sender for each target, while this member is the one that sends |
//! | `sender` | selects events, sends them in order, and records the progress |
//! | `sink` | the two protocols: webhooks and NATS JetStream |
//! | `record` | the JSON of an event |
//! | `name` | the names of events, and the patterns that select them |

mod dispatch;
mod name;
mod record;
mod sender;
mod sink;
pub mod targets;

pub use dispatch::dispatch;
pub use name::{Dialect, Kind, Support, support};
pub use record::{Event, Source, is_changed_version};
