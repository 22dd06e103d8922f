//! S3 event notifications, made from a node's change feed. `docs/notifications.md` is the manual.
//!
//! | module | purpose |
//! | --- | --- |
//! | `name` | the names of events, and the patterns that select them |
//! | `record` | the JSON of an event |

mod name;
mod record;

pub use name::{Dialect, Kind, Support, support};
pub use record::{Event, Source};
