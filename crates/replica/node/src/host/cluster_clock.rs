//! The cluster's time and the members' clock offsets, as the engine published them last.

use std::sync::atomic::{AtomicU64, Ordering};

use driver::{ClockFault, ClockReport};
use parking_lot::Mutex;
use serde::Serialize;
use types::Timestamp;
use types::limits::WRITE_DEADLINE_NS;

use super::clock;
use crate::error::WriteError;

const NS_PER_MS: i64 = 1_000_000;
/// How long a process takes after a pause to read the requests that have waited in its sockets.
const BACKLOG_NS: u64 = 2_000_000_000;

/// The clock of a node (`docs/monitoring.md`).
#[derive(Clone, Debug, Serialize)]
pub struct ClockStatus {
    /// This node's wall clock minus the median of the members' wall clocks. Absent while no other member's is known.
    pub offset_ms: Option<i64>,
    /// The time that writes are stamped with, minus this node's wall clock.
    pub cluster_time_offset_ms: i64,
    /// Whether the clock keeps this node from serving writes.
    pub wrong: bool,
}

#[derive(Default)]
pub(crate) struct ClusterClock {
    report: Mutex<ClockReport>,
    /// The monotonic time until which requests may be from before a long pause.
    backlog_until_ns: AtomicU64,
}

impl ClusterClock {
    /// Called by the engine only.
    pub(crate) fn publish(&self, report: &ClockReport) {
        let mut published = self.report.lock();
        if let Some((_, now_ns)) = report.time.filter(|(_, now_ns)| is_after_pause(&published, *now_ns)) {
            self.backlog_until_ns.store(now_ns + BACKLOG_NS, Ordering::Relaxed);
        }
        published.clone_from(report);
    }

    /// The [deadline](types::Command::deadline) of a write that is accepted now.
    pub(crate) fn deadline(&self) -> Timestamp {
        self.deadline_at(clock::now().mono_ns)
    }

    /// A request that is read just after a long pause may have arrived at its start, so its deadline has passed.
    fn deadline_at(&self, now_ns: u64) -> Timestamp {
        let is_paused = is_after_pause(&self.report.lock(), now_ns);
        if is_paused || now_ns < self.backlog_until_ns.load(Ordering::Relaxed) {
            return Timestamp::ZERO;
        }
        self.now().plus_ns(WRITE_DEADLINE_NS)
    }

    /// About the timestamp that a command would get now. A time that the catalog compares with timestamps must come from
    /// here: after the wall clock was set back, the two differ for hours.
    pub(crate) fn now(&self) -> Timestamp {
        let (time, now) = (self.report.lock().time, clock::now());
        time.map_or(Timestamp(now.wall_ns), |(reading, at_ns)| reading.plus_ns(now.mono_ns.saturating_sub(at_ns)))
    }

    /// Fails while the clock keeps this node from serving writes.
    pub(crate) fn check(&self) -> Result<(), WriteError> {
        let report = self.report.lock();
        let Some(fault) = report.fault else { return Ok(()) };
        let how = match (fault, median_ns(&report).map(|median_ns| -median_ns / NS_PER_MS)) {
            (_, Some(ms)) if ms > 0 => format!("{}.{} s ahead of", ms / 1000, ms % 1000 / 100),
            (ClockFault::Skewed, Some(ms)) => format!("{} s behind", -ms / 1000),
            _ => "too far ahead of".to_owned(),
        };
        Err(WriteError::NotReady(format!("its clock is {how} the other members' clocks (check NTP)")))
    }

    /// This node's wall clock minus the median of the members' wall clocks.
    pub(crate) fn offset_ms(&self) -> Option<i64> {
        Some(-median_ns(&self.report.lock())? / NS_PER_MS)
    }

    pub(crate) fn status(&self) -> ClockStatus {
        ClockStatus {
            offset_ms: self.offset_ms(),
            cluster_time_offset_ms: self.now().0.wrapping_sub(clock::now().wall_ns).cast_signed() / NS_PER_MS,
            wrong: self.check().is_err(),
        }
    }
}

/// The median of the known wall clocks minus the local one. Of two middle values it takes the earlier, because the
/// member with the later clock is the one that refuses writes.
fn median_ns(report: &ClockReport) -> Option<i64> {
    let mut offsets: Vec<i64> = report.peers.iter().map(|peer| peer.offset_ns.max(-i64::MAX)).chain([0]).collect();
    offsets.sort_unstable();
    (offsets.len() > 1).then(|| offsets[(offsets.len() - 1) / 2])
}

/// The engine publishes several times a second while the process runs.
fn is_after_pause(published: &ClockReport, now_ns: u64) -> bool {
    published.time.is_some_and(|(_, at_ns)| now_ns.saturating_sub(at_ns) > WRITE_DEADLINE_NS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_that_may_have_waited_through_a_long_pause_are_late() {
        let cluster_clock = ClusterClock::default();
        let publish = |at_ns| {
            cluster_clock.publish(&ClockReport { time: Some((Timestamp(1), at_ns)), ..ClockReport::default() });
        };
        let is_late = |now_ns| cluster_clock.deadline_at(now_ns) == Timestamp::ZERO;
        let resumed_ns = 2 * WRITE_DEADLINE_NS;
        publish(1);
        assert!(!is_late(WRITE_DEADLINE_NS));
        assert!(is_late(resumed_ns), "a request can be read before the engine runs");
        publish(resumed_ns);
        assert!(is_late(resumed_ns + 1));
        assert!(!is_late(resumed_ns + BACKLOG_NS));
    }
}
