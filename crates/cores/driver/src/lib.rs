//! The driver of one replica: everything between the consensus core and the outside world that needs no IO.
//!
//! [`Driver`] takes time, frames, link events, completed disk writes and client requests through its `handle_*` methods,
//! and returns [`Effect`]s through [`Driver::poll_effect`]. It reads no clock, owns no socket, disk or thread, and knows
//! nothing of the state machine. The node's runtime performs the effects on real resources, and the simulator performs
//! them on simulated ones, so both run the same decisions.
//!
//! # Contract
//!
//! - After each input, call [`Driver::poll_effect`] until it returns `None`. Several writes may be handed over first.
//! - Perform each effect before polling the next. For example, [`Effect::ReadReady`] is only true of the state that
//!   holds exactly the [`Effect::Execute`]s before it.
//! - Call [`Driver::handle_tick`] after each batch of inputs, and no later than [`Driver::deadline`].
//!
//! Two parts run beside the driver, on other threads: a [`Feed`] streams a journal's [`Tail`] to one peer, and
//! [`leases::Leases`] answers reads under a lease without a lock.

mod activity;
pub mod admission;
pub mod batching;
mod bootstrap;
mod clock_watch;
mod clocks;
mod config;
mod context;
mod driver;
mod echo;
mod effect;
mod feed;
mod frame;
mod health;
mod heartbeats;
mod holder;
mod journals;
mod lag;
mod lease_pause;
pub mod leases;
mod measure;
mod meter;
mod mutant;
pub mod pacing;
mod peers;
mod preference;
mod readiness;
mod reads;
mod replay;
mod retention;
mod sessions;
mod snapshots;
mod spacing;
mod startup;
mod streams;
mod tail;
mod tuning;
mod writes;

pub use self::clocks::{ClockFault, ClockReport, PeerClock};
pub use self::config::{Config, Timers};
pub use self::driver::{Driver, ReconfigRefused};
pub use self::echo::{CommitPath, commit_path, nearest_echo_quorum};
pub use self::effect::{Effect, Observation, Proposer, Rejection, Stop};
pub use self::feed::{Feed, FeedBehind, FeedStep, Start};
pub use self::frame::{
    ClockReply, Frame, FrameError, JournalProgress, Piece, Probe, Receipt, Resume, Seal, SignedHead,
    VERSION as PROTOCOL_VERSION,
};
pub use self::lag::{Lag, LagMutant, Rates};
pub use self::measure::{Condition, Measure};
pub use self::mutant::CatchUpMutant;
pub use self::peers::PeerHealth;
pub use self::readiness::{Availability, Readiness};
pub use self::reads::{Read, ReadPath};
pub use self::retention::Retention;
pub use self::tail::{Heartbeat, Tail, len_of};
pub use self::tuning::TuningLimits;
pub use self::writes::{submission, submission_with};
