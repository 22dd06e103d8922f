//! The timer of probes.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior};

/// Ticks at once, and then at multiples of `interval` from a start that the whole process shares. So an idle node wakes
/// once per interval, and not once per link.
pub(in crate::links) fn ticks(interval: Duration) -> Interval {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    let mut ticks = tokio::time::interval_at(*START, interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}
