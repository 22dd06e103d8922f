//! The autopilot chooses lease holders and homes from the load that the members observe. No IO.
//!
//! Once a second, one member, the [`Pilot`], collects a [`Report`] from every member's [`Observer`]. It groups the
//! traffic into key ranges, scores every [`Choice`] for each range, records its decisions in the ledger, and sends the
//! resulting [`Plan`] to each member's [`Follower`].
//!
//! A plan affects only latency. Consensus is safe for any lease holders and homes, also if members follow different
//! plans, so nothing here needs to be agreed on or to be deterministic.
//!
//! | module | purpose |
//! | --- | --- |
//! | `observer` | counts requests by prefix, without locks |
//! | `ranges`, `record` | the tracked prefixes, and the requests that each has had |
//! | `contention` | how often requests meet on a key |
//! | `latency`, `candidates` | predict the latency of each choice |
//! | `selection` | which prefixes get a choice of their own |
//! | `learner` | chooses for one of them: the best fixed choice, or a forecast's while that pays |
//! | `guard` | suspends the forecasts if deciding takes too long |
//! | `health` | which members respond, and their delays |
//! | `decisions` | turns the learners' choices into changes of the plan |
//! | `pilot` | one round, from reports to decisions |
//! | `plan` | what members are told, and how they follow it |
//! | `explain`, `trace` | what operators see, record and replay |

mod candidates;
mod contention;
mod decisions;
mod explain;
mod guard;
mod health;
mod latency;
mod learner;
mod observer;
mod pilot;
mod plan;
mod ranges;
mod record;
mod selection;
mod trace;

use types::command::AutopilotMode;

pub use self::candidates::DECISION_MS;
pub use self::decisions::Change;
pub use self::explain::{
    Alternative, Avoided, Explanation, LastChange, Learning, MemberLoad, RangeSummary, Scope, Weight,
};
pub use self::latency::{Choice, Cost, Load, Member, Network, Position, SWITCH_LAG};
pub use self::learner::{LESSONS_MAX, Lesson, learner_hash};
pub use self::observer::{Access, Counts, Observer, Report, Response, Timed};
pub use self::pilot::{Pilot, Round, Statistics};
pub use self::plan::{Follower, Placement, Plan};
pub use self::trace::{Frame, FrameError, Policy, RangeLoad, Replay};

/// The mode that a new cluster starts with.
pub const DEFAULT_MODE: AutopilotMode = AutopilotMode::Learned;
/// The time between two rounds, in milliseconds. All durations in rounds assume it.
pub const ROUND_MS: u64 = 1000;
