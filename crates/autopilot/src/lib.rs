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
//! | `ranges` | the tracked prefixes, and which of them are decided as a whole |
//! | `forecast` | moving averages of a range's load |
//! | `latency` | predicts the latency of a choice |
//! | `optimizer` | scores all choices, with hysteresis |
//! | `learner` | the learned policy: online forecasts, corrections from measured latencies, and when to switch |
//! | `guard` | takes control from the learned policy if it is slow or does worse than the optimizer |
//! | `health` | which members respond, and their delays |
//! | `policies` | runs both policies on a range |
//! | `pilot` | one round, from reports to decisions |
//! | `plan` | what members are told, and how they follow it |
//! | `explain`, `trace` | what operators see, record and replay |

mod explain;
mod forecast;
mod guard;
mod health;
mod latency;
mod learner;
mod observer;
mod optimizer;
mod pilot;
mod plan;
mod policies;
mod ranges;
mod trace;

use types::command::AutopilotMode;

pub use self::explain::{Alternative, Explanation, LastChange, Learning, MemberLoad, RangeSummary, Scope, Weight};
pub use self::guard::Fallback;
pub use self::latency::{Choice, Cost, Load, Member, Network, Position, SWITCH_LAG};
pub use self::learner::{LESSONS_MAX, Lesson, learner_hash};
pub use self::observer::{Access, Counts, Observer, Report, Timed};
pub use self::optimizer::DECISION_MS;
pub use self::pilot::{Change, Pilot, Round, Statistics};
pub use self::plan::{Follower, Placement, Plan};
pub use self::trace::{Frame, FrameError, Policy, RangeLoad, Replay};

/// The mode that a new cluster starts with. `train/README.md` states the rule that selects it.
pub const DEFAULT_MODE: AutopilotMode = AutopilotMode::Shadow;
/// The time between two rounds, in milliseconds. All durations in rounds assume it.
pub const ROUND_MS: u64 = 1000;
