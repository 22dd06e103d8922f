//! Notices when the wall clock jumps against the monotonic clock.
//!
//! The monotonic clock of a virtual machine stands still while the machine is frozen, so an expired lease would still
//! look valid afterwards. The only sign is that the wall clock is corrected, and a jump therefore ends all leases.

use types::Now;

/// A larger difference between the two clocks' progress is a jump. Slewing moves both clocks alike.
const TOLERANCE_NS: u64 = 50_000_000;

/// The wall clock minus the monotonic clock, modulo 2^64.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ClockOffset(pub(crate) u64);

impl ClockOffset {
    pub(crate) fn of(now: Now) -> Self {
        Self(now.wall_ns.wrapping_sub(now.mono_ns))
    }

    /// Whether the clocks have kept this offset.
    pub(crate) fn holds_at(self, now: Now) -> bool {
        self.distance_ns(Self::of(now)) <= TOLERANCE_NS
    }

    pub(crate) fn distance_ns(self, other: Self) -> u64 {
        self.0.wrapping_sub(other.0).cast_signed().unsigned_abs()
    }
}
