//! The cluster's time and the members' clock offsets, as the engine published them last.

use driver::{ClockFault, ClockReport};
use parking_lot::Mutex;
use serde::Serialize;
use types::Timestamp;

use super::clock;
use crate::error::WriteError;

const NS_PER_MS: i64 = 1_000_000;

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
pub(crate) struct ClusterClock(Mutex<ClockReport>);

impl ClusterClock {
    /// Called by the engine only.
    pub(crate) fn publish(&self, report: &ClockReport) {
        self.0.lock().clone_from(report);
    }

    /// About the timestamp that a command would get now. A time that the catalog compares with timestamps must come from
    /// here: after the wall clock was set back, the two differ for hours.
    pub(crate) fn now(&self) -> Timestamp {
        let (time, now) = (self.0.lock().time, clock::now());
        time.map_or(Timestamp(now.wall_ns), |(reading, at_ns)| reading.plus_ns(now.mono_ns.saturating_sub(at_ns)))
    }

    /// Fails while the clock keeps this node from serving writes.
    pub(crate) fn check(&self) -> Result<(), WriteError> {
        let report = self.0.lock();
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
        Some(-median_ns(&self.0.lock())? / NS_PER_MS)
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
