//! Admission by bytes (`docs/internals/consensus.md`, "Admission").
//!
//! A write that is in the journal must be sent, however long that takes. So a coordinator proposes only what its links
//! deliver soon. The other writes wait in a queue, where they can still be reordered or rejected.
//!
//! | file | purpose |
//! | --- | --- |
//! | `window.rs` | how many bytes may be in flight on one link |
//! | `queue.rs` | the order in which waiting writes are admitted |
//! | `delivery.rs` | what each member has received of this replica's proposals |
//! | `intake.rs` | the path of a write through the queue into a batch |
//!
//! The node uses [`Window`] and [`FairQueue`] for the chunks of large bodies, too.

mod delivery;
mod intake;
mod queue;
mod window;

pub(crate) use delivery::Deliveries;
pub(crate) use intake::Intake;
pub use intake::Ticket;
pub use queue::{FairQueue, Flow};
pub use window::{Sample, Window};

/// Members that are nearer than this are on one local network. Their delays come from CPUs and disks, not from the link.
pub const LOCAL_ROUND_TRIP_NS: u64 = 2_000_000;
