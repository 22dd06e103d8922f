//! The cluster's time and the members' clock offsets, as the engine published them last.

use std::sync::atomic::{AtomicU64, Ordering};

use driver::{ClockFault, ClockReport, Timers};
use parking_lot::Mutex;
use serde::Serialize;
use types::limits::{OVERTAKE_NS_MAX, WRITE_DEADLINE_NS};
use types::{Now, Timestamp};

use super::clock;
use crate::error::WriteError;

const NS_PER_MS: i64 = 1_000_000;
/// How long a process takes after a pause to read the requests that have waited in its sockets.
const BACKLOG_NS: u64 = 2_000_000_000;
/// After a shorter pause, it takes at most the length of the pause divided by this.
const BACKLOG_DIVISOR: u64 = WRITE_DEADLINE_NS / BACKLOG_NS;

/// The clock of a node (`docs/health.md#monitoring`).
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
    last_pause: Mutex<Pause>,
}

/// A time of more than [`OVERTAKE_NS_MAX`] in which the engine did not run.
#[derive(Clone, Copy, Default)]
struct Pause {
    began: Timestamp,
    /// The monotonic time until which requests may be from before its end.
    backlog_until_ns: u64,
}

impl Pause {
    /// The pause from the last publication until `now_ns`, if it is long enough to matter.
    fn since(published: &ClockReport, now_ns: u64) -> Option<Self> {
        let (published, at_ns) = published.time?;
        // The engine ran on until its next publication at the latest. What it executed until then is not newer.
        let began = published.plus_ns(Timers::DEFAULT.preference_ns);
        let len_ns = now_ns.checked_sub(at_ns).filter(|len_ns| *len_ns > OVERTAKE_NS_MAX)?;
        Some(Self { began, backlog_until_ns: now_ns + BACKLOG_NS.min(len_ns / BACKLOG_DIVISOR) })
    }
}

impl ClusterClock {
    /// Called by the engine only.
    pub(crate) fn publish(&self, report: &ClockReport) {
        let mut published = self.report.lock();
        if let Some((_, now_ns)) = report.time.filter(|(_, now_ns)| is_after_pause(&published, *now_ns)) {
            self.backlog_until_ns.store(now_ns + BACKLOG_NS, Ordering::Relaxed);
        }
        if let Some(pause) = report.time.and_then(|(_, now_ns)| Pause::since(&published, now_ns)) {
            *self.last_pause.lock() = pause;
        }
        published.clone_from(report);
    }

    /// The [time of acceptance](types::Command::accepted) of a request that is read now. It is not before `executed`, the
    /// newest timestamp of this member's state, which a clock that is ahead may have given.
    pub(crate) fn arrival(&self, executed: Timestamp) -> Timestamp {
        self.arrival_at(clock::now(), executed)
    }

    /// A request that is read just after a pause may have arrived at its start.
    fn arrival_at(&self, now: Now, executed: Timestamp) -> Timestamp {
        let report = self.report.lock();
        let pause = Pause::since(&report, now.mono_ns).unwrap_or_else(|| *self.last_pause.lock());
        if now.mono_ns < pause.backlog_until_ns { pause.began } else { reading(report.time, now).max(executed) }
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
        let time = self.report.lock().time;
        reading(time, clock::now())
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

/// The published time, advanced by the monotonic clock.
fn reading(published: Option<(Timestamp, u64)>, now: Now) -> Timestamp {
    published.map_or(Timestamp(now.wall_ns), |(reading, at_ns)| reading.plus_ns(now.mono_ns.saturating_sub(at_ns)))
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

    #[test]
    fn writes_that_may_have_waited_through_a_short_pause_date_from_its_start() {
        const MS: u64 = 1_000_000;
        let cluster_clock = ClusterClock::default();
        let publish = |ms: u64| {
            cluster_clock.publish(&ClockReport { time: Some((Timestamp(ms * MS), ms * MS)), ..ClockReport::default() });
        };
        let arrival_ms =
            |ms: u64| cluster_clock.arrival_at(Now { mono_ns: ms * MS, wall_ns: 0 }, Timestamp(5200 * MS)).unix_ms();
        publish(5000);
        assert_eq!(arrival_ms(5100), 5200, "a write that has been executed here is not newer");
        assert_eq!(arrival_ms(5900), 5900);
        assert_eq!(arrival_ms(8000), 5100, "a request can be read before the engine runs");
        publish(8000);
        publish(8200);
        assert_eq!(arrival_ms(8599), 5100);
        assert_eq!(arrival_ms(8600), 8600);
    }
}
