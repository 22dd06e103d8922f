//! How long a member takes to respond durably (`docs/internals/consensus.md`, "Slow members").
//!
//! The time has three parts: the link's round trip, the lag of probes beyond that, and the flush time that the member
//! reports. The last two include work that has not finished, so a member that hangs does not keep its last good value.

pub(crate) mod flushes;
pub(crate) mod outliers;
pub(crate) mod pauses;
pub(crate) mod probes;

/// How well a member responds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Condition {
    /// It is not known to be slower than the others, or the group cannot do without it.
    #[default]
    Healthy,
    /// It is much slower than the members that form a quorum without it.
    Slow,
    /// Its disk does not complete writes.
    Stalled,
}

/// How long a member takes to respond durably.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Measure {
    /// The conclusion, which does not flap.
    pub condition: Condition,
    /// The round trip plus the delay, if the round trip is known. For this replica itself, the flush time.
    pub response_ns: Option<u64>,
    /// The flush time plus the lag from lost packets, a starved core or unanswered probes.
    pub delay_ns: u64,
    /// The member's typical journal flush, or the age of its oldest unfinished one if that is more.
    pub flush_ns: u64,
    /// The value to order members by: the response time without the delay that all share, and higher for a slow member.
    pub rank_ns: Option<u64>,
}

impl Measure {
    /// Whether the member is slow or stalled.
    #[must_use]
    pub fn is_slow(&self) -> bool {
        self.condition != Condition::Healthy
    }

    /// Whether the member is stalled.
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        self.condition == Condition::Stalled
    }
}
