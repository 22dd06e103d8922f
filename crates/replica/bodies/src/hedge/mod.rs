//! Hedging: a transfer that is late by the history of its member or vault gets a second candidate.
//!
//! | file | purpose |
//! | --- | --- |
//! | `history.rs` | how long transfers usually take, and whether a member or vault lags |
//! | `budget.rs` | the limit on hedges, which keeps them from feeding an overload |
//! | `plan.rs` | which holder gets which piece; no IO |
//! | `read.rs`, `write.rs`, `granted.rs` | run the transfers of one chunk |

mod budget;
mod granted;
mod history;
mod plan;
mod read;
#[cfg(test)]
mod tests;
mod write;

use std::time::Duration;

pub use budget::{Budget, HedgeCounts};
pub(crate) use granted::all_unless_late;
pub use history::History;
pub use plan::{Piece, Plan, Tolerance};
pub use read::{Source, first_of, hedged, unless_late};
pub use write::{Availability, Holder, Put, Write, Written};

/// No transfer is late before this time. Shorter delays are common on healthy disks and links.
pub const LATE_MIN: Duration = Duration::from_millis(200);
/// Between two checks of the running transfers.
const TICK: Duration = Duration::from_millis(20);
